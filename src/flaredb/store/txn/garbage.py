"""Removes old versions of transactional data, through the log of their region, once PD's GC safe point has risen.

A store takes the keys that have changed up to the safe point from its index. In the regions that it leads,
it deletes what no read at the safe point or above needs. The deletions are ordinary commands, so they take turns with
transactions on the same keys, and replicas stay equal.

A replica is *tracked* while the index leads to all of its garbage. Whatever may leave garbage without an index row must
end that: a restart, a deletion that fails, or a follower that drops a row without knowing what its leader has
collected. A leader that is not tracked reads the region's whole history once, and is then tracked again.

A *pass* is the work for one safe point. It has two parts:

1. Read the led regions that are not tracked. Of the others, read only the range tombstones, which have no index rows.
2. Read the index in batches: gather keys (``_keys``), divide them into deletions (``_due``), propose these
   (``_deletions``), and drop the batch's index rows once all are decided. The index is sorted by *period*, which is
   about a second of timestamps (txn/change_index.py).

See docs/design/mvcc.md#index.
"""

from typing import NamedTuple

from flaredb.engine.base import CF_META, BadBlock, Engine, TooManyDeleted
from flaredb.model.commands import TXN_HISTORY, TXN_LATEST, Request, TxnWrite
from flaredb.model.ids import RegionId
from flaredb.model.keys import CHANGES_PREFIX, EXPIRIES_PREFIX
from flaredb.store.hibernation.hibernated import Hibernated
from flaredb.store.intake import take_request
from flaredb.store.replicas.peer import Peer
from flaredb.store.scan_queue import Scan
from flaredb.store.scans import RegionJob, Work, is_congested
from flaredb.store.state import StoreState
from flaredb.txn.answers import GarbageAnswer
from flaredb.txn.change_index import last_ts_of, next_period, parse_row_key, period_key
from flaredb.txn.commands import CollectGarbage, CollectRange, CollectScattered
from flaredb.txn.range_view import with_ranges
from flaredb.txn.ranges import next_slice
from flaredb.txn.rows import decode_keys
from flaredb.txn.times import physical_ms

WAIT_MS_MAX = 10_000
"""A deletion that was not decided within this time is given up."""

UNDECIDED_MAX = 16
"""Deletions that may wait for their decision. With only one, they could not keep up with many writers."""

INDEX_ROWS = 512
"""Rows in a slice of the index."""

COMMAND_KEYS = 64
"""Keys from the index in one deletion. Each needs a seek."""

KEY_LOOKUPS = 5
"""How many lookups that seek and the get of the newest version count for."""

BATCH_KEYS = 4_096
BATCH_BYTES_MAX = 8 * 1024 * 1024
"""Keys that are gathered before their deletions begin; more if the store leads so many regions that each gets few."""

ALL_REGIONS = (1 << 63) - 1

_State = tuple[RegionId, int, int, bytes, bytes]
"""A region's id, version, term and bounds. Work is planned for one state, so a split, merge or election voids it."""


def _state_of(peer: Peer | Hibernated) -> _State:
    return peer.region.id, peer.region.epoch.version, peer.term, peer.region.start_key, peer.region.end_key


def _leader_in(store: StoreState, state: _State) -> Peer | Hibernated | None:
    peer = store.peers.get(state[0])
    return peer if peer is not None and peer.is_leader and _state_of(peer) == state else None


class Progress(NamedTuple):
    """How far a pass has come. It reads regions in the order of their ids, and then the index."""

    safe_point: int = 0
    region_id: int = 0
    """The region that is being read; ALL_REGIONS: the index; 0: the pass has ended."""

    cursor: bytes | None = None


class _Collection(Scan):
    def __init__(self, state: _State, is_whole: bool, start: bytes = b"") -> None:
        super().__init__([(start, b"")])
        self.state = state
        self.is_whole = is_whole
        """False: it ends with the region's range tombstones."""
        self.has_failed = False
        self.reads_again = False
        """The next slice begins where the last one did, so it finds the same until that deletion is applied."""


class _Deletion(NamedTuple):
    state: _State
    part: CollectGarbage
    command: TxnWrite
    until_ms: int
    """When it is given up."""


class GarbageCollection(RegionJob[_Collection]):
    """The job that removes old versions."""

    def __init__(self, engine: Engine) -> None:
        super().__init__(engine, 0)
        self._safe_point = 0
        self._queued: set[_State] = set()
        """Regions that were read for this safe point or are about to be."""
        self._unapplied: dict[_State, int] = {}
        """The last log entries that may have deletions. A split or an election can still void them."""
        self._deletions: list[_Deletion] = []
        """Those that may not be decided yet."""
        self._kept_from = CHANGES_PREFIX
        """Where the index begins: the rows before this key were dropped."""
        self._cursor: bytes | None = None
        """How far this pass has read the index; None: the pass has ended."""
        self._keys: dict[_State, set[bytes]] = {}
        """The encoded keys that were gathered from the index and are yet to be collected."""
        self._due: list[tuple[_State, list[bytes]]] = []
        """The same, once they are divided into deletions. The last one comes next."""
        self._gathered_bytes = 0
        self._is_resumed = self._has_skipped = False
        """Whether ``resume`` was called, and whether this pass has left garbage behind. If both, the pass drops no more
        index rows: the next process will resume too, and ``Progress`` does not say which regions are untracked."""
        self._expiry_ts = 0
        """When the next value may have expired; 0: none will."""

    @property
    def progress(self) -> Progress:
        """The place from which ``resume`` would go on."""
        if not self.queue:
            return Progress(self._safe_point, ALL_REGIONS if self._cursor is not None or self._due else 0)
        region_id, scan = self.queue.first()
        return Progress(self._safe_point, region_id, scan.ranges[-1][0] or None)

    def resume(self, store: StoreState, progress: Progress) -> None:
        """Go on with the pass of an earlier process. Pre: its safe point is not above PD's; this store leads all.

        Only a directory's servers do this, because they may never run for a whole pass (local/directory_upkeep.py).
        The regions that were read count as tracked despite the restart, unless the index still lacks rows of theirs.
        """
        states = {_state_of(peer) for peer in store.peers.values()} if progress.safe_point else set()
        self._safe_point, self._queued = progress.safe_point, states
        for state in states:  # a process may have ended before the index was backfilled
            is_read = not 0 < progress.region_id <= state[0]
            store.peers[state[0]].stats.set_tracked(is_read and not store.index.missing_in(*state[3:]))
        self._is_resumed = True
        store.index.raise_floor(progress.safe_point)
        self._cursor = self._kept_from if progress.region_id else None
        self.queue.clear()
        for state in sorted(states):
            if 0 < progress.region_id <= state[0]:
                cursor = progress.cursor if state[0] == progress.region_id else None
                self.queue[state[0]] = _Collection(state, True, cursor or b"")
                self.queue[state[0]].has_failed = bool(store.index.missing_in(*state[3:]))

    def poll(self, store: StoreState) -> bool:
        """See Job."""
        if self._unapplied:
            self._follow_entries(store)
        if store.read_times.pd_safe_point > self._safe_point:
            self._next_poll_ms = 0
        if not self._is_running():
            RegionJob.poll(self, store)
        self.grows_with = TXN_HISTORY if self.queue else TXN_LATEST
        return self._is_running()

    def _follow_entries(self, store: StoreState) -> None:
        for state, index in list(self._unapplied.items()):
            if (peer := _leader_in(store, state)) is None:
                self._lose_track(store, *state[3:])
            if peer is None or peer.applied_index >= index:
                del self._unapplied[state]

    def _lose_track(self, store: StoreState, start: bytes = b"", end: bytes = b"") -> None:
        """Note that garbage stays in a range, whichever regions have it by now."""
        self._has_skipped = True
        for region in store.region_map.overlapping(start, end):
            store.peers[region.id].stats.set_tracked(False)
            if region.id in self.queue:
                self.queue[region.id].has_failed = True

    def _is_running(self) -> bool:
        return bool(self.queue or self._due or self._deletions) or self._cursor is not None

    def is_blocked(self, store: StoreState) -> bool:
        """See Job."""
        self._deletions = [each for each in self._deletions if self._is_undecided(store, each)]
        if self.queue:
            region_id, scan = self.queue.first()
            room = 1 if scan.reads_again else UNDECIDED_MAX
        elif self._due:
            region_id, room = self._due[-1][0][0], UNDECIDED_MAX
        else:
            return bool(self._deletions)
        return len(self._deletions) >= room or super().is_blocked(store) or is_congested(store, [region_id])

    def _is_undecided(self, store: StoreState, deletion: _Deletion) -> bool:
        """Also notes what a deletion has left."""
        state, part, command, until_ms = deletion
        peer = _leader_in(store, state)
        if peer is None or store.now_ms >= until_ms:
            self._lose_track(store, *state[3:])
            return False
        # A decided command is parked if Raft has dropped its entry, as during a transfer of the leadership.
        parked = store.parked.queues.get(peer.region.id, ())
        if command.answer is None or any(each.request.command is command for each in parked):
            return True
        self._unapplied[state] = peer.last_index
        if isinstance(command.answer, GarbageAnswer) and command.answer.has_more:
            self._add_due(state, part.keys)
        return False

    def _queue_due(self, store: StoreState) -> None:
        """Begin a pass for a new safe point, and queue the regions that an election, split or merge has brought.

        A pass is never begun again before its end, or the last regions of a large store would not get their turn.
        """
        if store.read_times.pd_safe_point > self._safe_point:
            self._safe_point, self._queued, self._cursor = store.read_times.pd_safe_point, set(), self._kept_from
            self._has_skipped = False
            store.index.raise_floor(self._safe_point)
        if self._safe_point:
            states = {_state_of(peer) for peer in store.peers.values() if peer.is_leader}
            for state in sorted(states - self._queued):
                peer = store.peers[state[0]]
                is_whole = not peer.stats.is_tracked
                if is_whole or peer.range_records is not None:
                    self.queue[state[0]] = _Collection(state, is_whole)
                if not is_whole:  # a new leader may have index rows that came after the pass had read that far
                    self._cursor = self._kept_from
            self._queued = states
        if self._expiry_ts and self._queued:
            self._announce_expiry(store)

    def _announce_expiry(self, store: StoreState) -> None:
        """Take a timestamp once a value has expired: PD raises the safe point only up to the last one that it gave."""
        if store.read_times.max_ts > self._expiry_ts:
            self._expiry_ts = 0
        elif max(store.wall_ms, store.read_times.estimate_ms(store.now_ms)) > physical_ms(self._expiry_ts):
            store.pd_time.request()

    def run_slice(self, store: StoreState) -> Work:
        """See Job."""
        if self.queue:
            return super().run_slice(store)
        if self._due:
            return self._collect_keys(store, *self._due.pop())
        try:
            return Work() if self._cursor is None else self._read_index(store, self._cursor)
        except BadBlock:  # the next pass reads the regions instead
            self._lose_track(store)
            raise

    def give_up(self) -> None:
        """See Job."""
        self._cursor, self._keys, self._has_skipped = None, {}, True

    def _propose(self, store: StoreState, peer: Peer | Hibernated, part: CollectGarbage) -> None:
        command, region = TxnWrite(part, sum(map(len, part.keys))), peer.region
        self._deletions.append(_Deletion(_state_of(peer), part, command, store.now_ms + WAIT_MS_MAX))
        take_request(store, Request(None, command, region.id, region.epoch.version, peer.meta.id, store.store_id))

    # ------------------------------------------------ regions

    def _read(self, store: StoreState, peer: Peer | Hibernated, scan: _Collection, start: bytes, end: bytes) -> Work:
        if _leader_in(store, scan.state) is None:
            scan.ranges.clear()
            return Work()
        part = next_slice(CollectGarbage(self._safe_point), with_ranges(self._view, peer.range_records), start, end)
        if isinstance(part.command, CollectGarbage):
            self._propose(store, peer, part.command)
        scan.reads_again = part.next_start == start
        scan.advance(part.next_start if scan.is_whole or isinstance(part.command, CollectRange) else None)
        return Work(part.rows, part.size_bytes, part.old_rows)

    def _finish(self, store: StoreState, _region_id: RegionId, scan: _Collection) -> None:
        if scan.ranges:
            self._lose_track(store, *scan.state[3:])
        elif scan.is_whole and not scan.has_failed and (peer := _leader_in(store, scan.state)) is not None:
            peer.stats.set_tracked(True)

    # ------------------------------------------------ the index

    def _read_index(self, store: StoreState, cursor: bytes) -> Work:
        """Gather keys. Pre: those of the last batch are collected."""
        end = period_key(self._safe_point, later=1)
        if not self._keys and not (self._is_resumed and self._has_skipped):
            self._drop_index(store, cursor)
        rows = list(store.engine.scan(CF_META, cursor, end, limit=INDEX_ROWS if self._queued else 1))
        if rows and not self._queued:  # a store that leads nothing spares itself the reading
            self._lose_track(store)
            rows = []
        region = keys = None
        before = sum(map(len, self._keys.values()))
        for encoded, ts, _ in [parse_row_key(row_key) for row_key, has_garbage in rows if has_garbage]:
            if ts > self._safe_point:
                continue
            if region is None or not region.contains(encoded):
                region, keys = store.region_map.find(encoded), None
                if region is not None and (peer := store.peers[region.id]).stats.is_tracked:
                    peer.stats.set_tracked(peer.is_leader)  # a follower will drop this row without collecting
                    keys = self._keys.setdefault(_state_of(peer), set()) if peer.is_leader else None
            if keys is None:
                self._has_skipped = True
            else:
                keys.add(encoded)
                self._gathered_bytes += len(encoded)
        self._cursor = rows[-1][0] + b"\x00" if len(rows) == INDEX_ROWS else end
        count = sum(map(len, self._keys.values()))
        is_full = count >= max(BATCH_KEYS, COMMAND_KEYS * len(self._keys))
        if is_full or self._gathered_bytes >= BATCH_BYTES_MAX or self._cursor == end:
            for state, found in self._keys.items():
                self._add_due(state, decode_keys(sorted(found)))
            self._keys, self._gathered_bytes = {}, 0
        if cursor == end:
            self._end_pass()
        # Gathered keys are charged to the budget in _collect_keys, not here. Otherwise a job that is behind would
        # propose many deletions at once.
        return Work(len(rows) - (count - before))

    def _add_due(self, state: _State, keys: list[bytes]) -> None:
        self._due += [(state, keys[at : at + COMMAND_KEYS]) for at in reversed(range(0, len(keys), COMMAND_KEYS))]

    def _collect_keys(self, store: StoreState, state: _State, keys: list[bytes]) -> Work:
        if (peer := _leader_in(store, state)) is None:
            self._lose_track(store, *state[3:])
            return Work()
        self._propose(store, peer, CollectScattered(self._safe_point, keys))
        return Work(len(keys), 0, len(keys), len(peer.region.peers) > 1, KEY_LOOKUPS * len(keys))

    def _drop_index(self, store: StoreState, end: bytes) -> None:
        """The period of the safe point stays: watches may need it, and new rows of older changes go there."""
        end = min(end, period_key(self._safe_point))
        if end > self._kept_from and next_period(store.engine, self._kept_from, end):
            batch = store.engine.batch()
            batch.delete_range(CF_META, self._kept_from, end)
            store.engine.write(batch)
        self._kept_from = max(self._kept_from, end)

    def _end_pass(self) -> None:
        self._cursor = None
        try:
            period = next_period(self._view, period_key(self._safe_point), EXPIRIES_PREFIX)
        except TooManyDeleted:
            period = period_key(self._safe_point)
        self._expiry_ts = last_ts_of(period) if period else 0
