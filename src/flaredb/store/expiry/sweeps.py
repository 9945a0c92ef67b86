"""Deletes expired rows from the disk, through the log of their region. Reads have not shown them since they expired.

At intervals of StoreConfig.sweep_interval_ms a store looks for replicas with rows that may expire. Of the regions that
it leads it reads the family ``expiry``, a slice per step, and proposes the deletion of what has expired. A write that
meanwhile gives such a key a new value comes earlier in the log, so the deletion does nothing (writes/rows.py). After a
region was read, the store leaves it alone for about a hundred times as long as it took to read the rows that stay.

A watch hears of an expiry by its deletion. So the store looks ten times as often for watched regions in which a row has
expired (RegionStats.next_expiry_ms), and reads them first. All of them together get about a tenth of its time.

So that deletions keep up with any rate of writes, a slice is larger by the keys written to the region since the last.
"""

from __future__ import annotations

from collections import deque
from itertools import islice

from flaredb.engine.base import CF_EXPIRY, Engine, TooManyDeleted
from flaredb.model.commands import DROP_EXPIRED, Request, Write
from flaredb.model.ids import RegionId
from flaredb.store.admission import take_request
from flaredb.store.expiry.rows import decode_expiry, encode_expiry
from flaredb.store.hibernation.hibernated import Hibernated
from flaredb.store.messages import PurgeRange
from flaredb.store.reads.moment import DELETED_MAX
from flaredb.store.replicas.peer import Peer
from flaredb.store.state import StoreState

SLICE_ROWS = 256
SLICE_ROWS_MAX = 8_192
ROWS_PER_PAUSE_MS = 10
"""A region rests for one millisecond per so many rows that stay, of which each takes about a microsecond to read."""

WATCHED_HASTE = 10
"""So many times shorter are the interval and the pauses for watched regions."""


class Sweeps:
    """The regions to be read, one at a time."""

    __slots__ = (
        "_count",
        "_cursor",
        "_engine",
        "_expired",
        "_is_held",
        "_next_watched_look_ms",
        "_queue",
        "_rests_until_ms",
        "_written",
        "next_look_ms",
    )

    def __init__(self, engine: Engine, next_look_ms: int) -> None:
        self._engine = engine
        self.next_look_ms = next_look_ms
        self._next_watched_look_ms = 0
        self._queue: deque[RegionId] = deque()
        self._rests_until_ms: dict[RegionId, int] = {}
        self._cursor = b""
        """Keys of the first region in the queue below this one have been read."""
        self._count = 0
        """Rows that have been read of that region."""
        self._expired = 0
        """Those of them that had expired."""
        self._written: int | None = None
        """The region's count of written keys at the last slice, if most of that had expired."""
        self._is_held = False
        """The region has too many writes to be applied for more deletions."""

    def has_work(self) -> bool:
        """True if the next step could go on."""
        return bool(self._queue) and not self._is_held

    def run(self, store: StoreState) -> None:
        """Look for regions if it is time, and read one slice."""
        if store.now_ms >= self.next_look_ms:
            self._look(store)
        if store.now_ms >= self._next_watched_look_ms:
            self._look_for_watched(store)
        if not self._queue:
            return
        peer = store.peers.get(self._queue[0])
        if peer is None or not peer.stats.has_expiring or (isinstance(peer, Peer) and peer.install is not None):
            self._finish(store)
        elif not peer.is_leader:
            peer.stats.note_expiry(0)  # it may have led when the sweep began
            self._read(store, peer, 1)
            self._finish(store)
        else:
            self._is_held = is_behind(store, peer)
            if not self._is_held:
                self._read_slice(store, peer)

    def _read_slice(self, store: StoreState, peer: Peer | Hibernated) -> None:
        written, expired = peer.stats.traffic.keys_written, self._expired
        since = 0 if self._written is None else max(written - self._written, 0)
        limit = min(SLICE_ROWS + 2 * since, SLICE_ROWS_MAX)
        if not self._cursor:
            peer.stats.sweep_begun()
        count = self._read(store, peer, limit)
        self._written = written if 2 * (self._expired - expired) > count else None
        if count < limit:
            if peer.history is not None:
                pause_ms = (self._count - self._expired) // (ROWS_PER_PAUSE_MS * WATCHED_HASTE)
                self._next_watched_look_ms = max(self._next_watched_look_ms, store.now_ms) + pause_ms
            self._finish(store)

    def _look(self, store: StoreState) -> None:
        self.next_look_ms = store.now_ms + store.config.sweep_interval_ms
        self._rests_until_ms = {at: until for at, until in self._rests_until_ms.items() if until > store.now_ms}
        known = {*self._rests_until_ms, *self._queue}
        self._queue += [at for at, peer in store.peers.items() if peer.stats.has_expiring and at not in known]

    def _look_for_watched(self, store: StoreState) -> None:
        self._next_watched_look_ms = store.now_ms + store.config.sweep_interval_ms // WATCHED_HASTE
        due = dict.fromkeys(
            at
            for at, peer in store.peers.items()
            if peer.history is not None
            and peer.is_leader
            and peer.stats.has_expiring
            and peer.stats.next_expiry_ms <= store.wall_ms
        )
        if due and store.time.is_known:
            # Watched regions that wait already keep their turn.
            waiting = [at for at in self._queue if at in due]
            self._queue = deque(dict.fromkeys((*islice(self._queue, 1), *waiting, *due, *self._queue)))

    def _finish(self, store: StoreState) -> None:
        region_id = self._queue.popleft()
        self._rests_until_ms[region_id] = store.now_ms + (self._count - self._expired) // ROWS_PER_PAUSE_MS
        self._cursor, self._count, self._is_held = b"", 0, False
        self._expired, self._written = 0, None

    def _read(self, store: StoreState, peer: Peer | Hibernated, limit: int) -> int:
        """Read up to ``limit`` rows and propose to delete the expired ones. Returns the number of rows."""
        region = peer.region
        start, end = max(self._cursor, region.start_key), region.end_key or None
        try:
            rows = list(self._engine.scan(CF_EXPIRY, start, end, limit=limit, deleted_max=DELETED_MAX))
        except TooManyDeleted as error:
            peer.stats.note_expiry(0)
            store.emit(PurgeRange(region.id, CF_EXPIRY, region.start_key, end, error.place))
            return 0
        if not rows:
            if not self._count:
                peer.stats.nothing_expires()
            return 0
        self._count += len(rows)
        self._cursor = rows[-1][0] + b"\0"
        peer.stats.note_expiry(decode_expiry(min([expiry for _, expiry in rows])))
        if peer.is_leader and store.time.is_known:
            now = encode_expiry(store.wall_ms)
            keys = [key for key, expiry in rows if expiry <= now]
            self._expired += len(keys)
            _drop(store, peer, keys)
        return len(rows)


def is_behind(store: StoreState, peer: Peer | Hibernated) -> bool:
    """True if the region or its store has much to do, so that deletions should wait."""
    if store.is_busy:
        return True
    limit_bytes = store.config.raftstore.region_max_waiting_writes_size_bytes
    return isinstance(peer, Peer) and 2 * (peer.writes.size_bytes + peer.proposals.size_bytes) > limit_bytes


def _drop(store: StoreState, peer: Peer | Hibernated, keys: list[bytes]) -> None:
    if keys:
        command = Write([(DROP_EXPIRED, 0, key) for key in keys], sum(map(len, keys)))
        region = peer.region
        take_request(store, Request(None, command, region.id, region.epoch.version, peer.meta.id, store.store_id))
