"""Removes old versions of transactional data, through the log of their region, once PD's GC safe point has risen.

A store reads the history of each region that it leads in slices. It deletes what no read at the safe point or
above needs. The deletions are ordinary commands, so they take turns with transactions on the same keys, and replicas
stay equal. A region without old versions is not read again until it is written to, because its long values are rows of
the history, too.
"""

from __future__ import annotations

from typing import NamedTuple

from flaredb.engine.base import Engine
from flaredb.model.commands import TXN_HISTORY, Request, TxnWrite
from flaredb.model.ids import RegionId
from flaredb.store.admission import take_request
from flaredb.store.hibernation.hibernated import Hibernated
from flaredb.store.replicas.peer import Peer
from flaredb.store.scan_queue import Scan
from flaredb.store.scans import RegionJob, Work
from flaredb.store.state import StoreState
from flaredb.txn.commands import CollectGarbage
from flaredb.txn.ranges import next_slice
from flaredb.txn.span_view import with_spans
from flaredb.txn.times import physical_ms

WAIT_MS_MAX = 10_000
"""A deletion that was not decided within this time is given up."""

UNDECIDED_MAX = 16
"""Deletions that may wait for their decision. With only one, they could not keep up with many writers."""

_State = tuple[RegionId, int, int]
"""A region, its version and its applied index."""


def _state_of(peer: Peer | Hibernated) -> _State:
    return peer.region.id, peer.region.epoch.version, peer.applied_index if isinstance(peer, Peer) else peer.last_index


class Progress(NamedTuple):
    """How far the regions were read for a safe point. They are read in the order of their ids."""

    safe_point: int = 0
    region_id: int = 0
    """The region that is being read; 0: all were."""

    cursor: bytes | None = None


class _Collection(Scan):
    def __init__(self, start: bytes = b"", unchanged: _State | None = None) -> None:
        super().__init__([(start, b"")])
        self.unchanged = unchanged
        """The region before the first slice; None once a slice was not clean."""
        self.commands: list[tuple[TxnWrite, int]] = []
        """The deletions that may not be decided yet, and when each is given up."""
        self.reads_again = False
        """The next slice begins where the last one did, so it finds the same until that deletion is applied."""


class GarbageCollection(RegionJob[_Collection]):
    """The job that removes old versions."""

    grows_with = TXN_HISTORY

    def __init__(self, engine: Engine) -> None:
        super().__init__(engine, 0)
        self._safe_point = 0
        self._queued: set[tuple[RegionId, int]] = set()
        """Regions, with their versions, that were read for this safe point or are about to be."""
        self._clean: set[_State] = set()
        """Regions in which nothing can become garbage as long as they stay as they were."""
        self._expiry_ts = 0
        """When the next of the values that were read expires; 0: none does."""

    @property
    def progress(self) -> Progress:
        """The place from which ``resume`` would go on."""
        if not self.queue:
            return Progress(self._safe_point)
        region_id, scan = self.queue.first()
        return Progress(self._safe_point, region_id, scan.ranges[-1][0] or None)

    def resume(self, store: StoreState, progress: Progress) -> None:
        """Go on with the pass of an earlier process. Pre: its safe point is not above PD's; this store leads all."""
        states = {_state_of(peer) for peer in store.peers.values()}
        self._safe_point, self._queued = progress.safe_point, {state[:2] for state in states}
        self.queue.clear()
        for state in sorted(states):
            if state[0] == progress.region_id and progress.cursor:
                self.queue[state[0]] = _Collection(progress.cursor)
            elif 0 < progress.region_id <= state[0]:
                self.queue[state[0]] = _Collection(unchanged=state)

    def poll(self, store: StoreState) -> bool:
        """See Job."""
        if store.read_times.safe_point > self._safe_point:
            self._next_look_ms = 0
        return bool(self.queue) or RegionJob.poll(self, store)

    def is_blocked(self, store: StoreState) -> bool:
        """See Job."""
        region_id, scan = self.queue.first()
        peer = store.peers.get(region_id)
        if peer is not None and peer.is_leader:
            # A decided command is parked if Raft has dropped its entry, as during a transfer of the leadership.
            parked = {id(request.command) for request in peer.parked} if isinstance(peer, Peer) else set()
            scan.commands = [
                (command, until_ms)
                for command, until_ms in scan.commands
                if store.now_ms < until_ms and (command.answer is None or id(command) in parked)
            ]
            if len(scan.commands) >= (1 if scan.reads_again else UNDECIDED_MAX):
                return True
        return super().is_blocked(store) or self._is_congested(store)

    def _look(self, store: StoreState) -> None:
        """Queue the regions led here: all for a new safe point, else those that an election, split or merge brought.

        A pass is never begun again before its end, or the last regions of a large store would not get their turn.
        """
        if store.read_times.safe_point > self._safe_point:
            self._safe_point, self._queued = store.read_times.safe_point, set()
        if self._safe_point:
            states = {_state_of(peer) for peer in store.peers.values() if peer.is_leader}
            self._clean &= states
            due = sorted(state for state in states - self._clean if state[:2] not in self._queued)
            self.queue.update((state[0], _Collection(unchanged=state)) for state in due)
            self._queued = {state[:2] for state in states}
        if self._expiry_ts:
            self._announce_expiry(store)

    def _announce_expiry(self, store: StoreState) -> None:
        """Take a timestamp once a value has expired: PD raises the safe point only up to the last one that it gave."""
        if store.read_times.max_ts > self._expiry_ts:
            self._expiry_ts = 0
        elif max(store.wall_ms, store.read_times.estimate_ms(store.now_ms)) > physical_ms(self._expiry_ts):
            store.pd_time.request()

    def _read(self, store: StoreState, peer: Peer | Hibernated, scan: _Collection, start: bytes, end: bytes) -> Work:
        if not peer.is_leader:
            scan.ranges.clear()
            return Work()
        part = next_slice(CollectGarbage(self._safe_point), with_spans(self._view, peer.spans), start, end)
        if part.command is not None:
            command, region = TxnWrite(part.command, sum(map(len, part.command.keys))), peer.region
            scan.commands.append((command, store.now_ms + WAIT_MS_MAX))
            take_request(store, Request(None, command, region.id, region.epoch.version, peer.meta.id, store.store_id))
        if part.expiry_ts:
            self._expiry_ts = min(self._expiry_ts or part.expiry_ts, part.expiry_ts)
        if not part.is_clean:
            scan.unchanged = None
        scan.reads_again = part.next_start == start
        scan.advance(part.next_start)
        if not scan.ranges and scan.unchanged is not None:
            self._clean.add(scan.unchanged)
        return Work(part.rows, part.size_bytes, part.old_rows)
