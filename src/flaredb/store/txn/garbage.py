"""Removes old versions of transactional data, through the log of their region, once PD's GC safe point has risen.

A store reads the history of each region that it leads, a slice per step. It deletes what no read at the safe point or
above needs. The deletions are ordinary commands, so they take turns with transactions on the same keys, and replicas
stay equal. A region without old versions is not read again until it is written to, because its long values are rows of
the history, too.
"""

from __future__ import annotations

from collections import deque
from typing import NamedTuple

from flaredb.engine.base import TooManyDeleted
from flaredb.model.commands import Request, TxnWrite
from flaredb.model.ids import RegionId
from flaredb.store.admission import take_request
from flaredb.store.expiry.sweeps import is_behind
from flaredb.store.hibernation.hibernated import Hibernated
from flaredb.store.messages import PurgeRange
from flaredb.store.reads.moment import DELETED_MAX, Moment
from flaredb.store.replicas.peer import Peer
from flaredb.store.state import StoreState
from flaredb.txn.commands import CollectGarbage
from flaredb.txn.ranges import next_slice
from flaredb.txn.span_view import with_spans
from flaredb.txn.times import physical_ms

WAIT_MS_MAX = 10_000
"""A deletion that was not decided within this time is given up."""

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


class GarbageCollection:
    """The regions to be read, one at a time."""

    __slots__ = (
        "_clean",
        "_command",
        "_cursor",
        "_expiry_ts",
        "_is_held",
        "_next_look_ms",
        "_queue",
        "_queued",
        "_reads_again",
        "_safe_point",
        "_unchanged",
        "_waits_until_ms",
    )

    def __init__(self) -> None:
        self._safe_point = 0
        self._queue: deque[RegionId] = deque()
        self._queued: set[tuple[RegionId, int]] = set()
        """Regions, with their versions, that were read for this safe point or are about to be."""
        self._clean: set[_State] = set()
        """Regions in which nothing can become garbage as long as they stay as they were."""
        self._unchanged: _State | None = None
        """The first region of the queue at its first slice; None once a slice was not clean."""
        self._next_look_ms = 0
        self._expiry_ts = 0
        """When the next of the values that were read expires; 0: none does."""
        self._cursor: bytes | None = None
        """Where to go on in the first region of the queue; None: at its start."""
        self._command: TxnWrite | None = None
        """The last deletion, which is to be decided before more is read."""
        self._reads_again = False
        """The next slice begins where the last one did, so it finds the same until that deletion is applied."""
        self._waits_until_ms = 0
        self._is_held = False
        """True while the region is busy, or the last deletion is not decided yet."""

    def has_work(self) -> bool:
        """True if the next step could go on."""
        return bool(self._queue) and not self._is_held

    @property
    def progress(self) -> Progress:
        """The place from which ``resume`` would go on."""
        return Progress(self._safe_point, self._queue[0] if self._queue else 0, self._cursor)

    def resume(self, store: StoreState, progress: Progress) -> None:
        """Go on with the pass of an earlier process. Pre: its safe point is not above PD's; this store leads all."""
        states = {_state_of(peer) for peer in store.peers.values()}
        self._safe_point, self._queued = progress.safe_point, {state[:2] for state in states}
        self._queue = deque(sorted(state[0] for state in states if 0 < progress.region_id <= state[0]))
        self._cursor = progress.cursor if self._queue and self._queue[0] == progress.region_id else None
        self._command = self._unchanged = None
        self._is_held = False

    def run(self, store: StoreState) -> None:
        """Read one slice of the first region. Pre: the step's batch is written."""
        if not self._queue:
            if store.read_times.safe_point > self._safe_point or store.now_ms >= self._next_look_ms:
                self._look(store)
            return
        peer = store.peers.get(self._queue[0])
        if peer is None or not peer.is_leader or (isinstance(peer, Peer) and peer.install is not None):
            self._finish()
            return
        is_decided = self._command is None or self._command.answer is not None
        if self._reads_again and isinstance(peer, Peer) and any(each.command is self._command for each in peer.parked):
            is_decided = False  # Raft has dropped its entry, as during a transfer of the leadership
        self._is_held = is_behind(store, peer) or not (is_decided or store.now_ms >= self._waits_until_ms)
        if not self._is_held:
            self._read(store, peer)

    def _look(self, store: StoreState) -> None:
        """Queue the regions led here: all for a new safe point, else those that an election, split or merge brought.

        A pass is never begun again before its end, or the last regions of a large store would not get their turn.
        """
        self._next_look_ms = store.now_ms + store.config.sweep_interval_ms
        if store.read_times.safe_point > self._safe_point:
            self._safe_point, self._queued = store.read_times.safe_point, set()
        if self._safe_point:
            states = {_state_of(peer) for peer in store.peers.values() if peer.is_leader}
            self._clean &= states
            self._queue += sorted(state[0] for state in states - self._clean if state[:2] not in self._queued)
            self._queued = {state[:2] for state in states}
        if self._expiry_ts:
            self._announce_expiry(store)

    def _announce_expiry(self, store: StoreState) -> None:
        """Take a timestamp once a value has expired: PD raises the safe point only up to the last one that it gave."""
        if store.read_times.max_ts > self._expiry_ts:
            self._expiry_ts = 0
        elif max(store.wall_ms, store.read_times.estimate_ms(store.now_ms)) > physical_ms(self._expiry_ts):
            store.pd_time.request()

    def _finish(self) -> None:
        self._queue.popleft()
        self._cursor = self._command = None
        self._is_held = False

    def _read(self, store: StoreState, peer: Peer | Hibernated) -> None:
        region = peer.region
        view = Moment(store.engine, DELETED_MAX)
        start = region.start_key if self._cursor is None else max(self._cursor, region.start_key)
        try:
            part = next_slice(CollectGarbage(self._safe_point), with_spans(view, peer.spans), start, region.end_key)
        except TooManyDeleted as error:
            store.emit(PurgeRange(region.id, view.scanned_cf, region.start_key, region.end_key or None, error.place))
            self._finish()  # the next safe point comes soon enough
            return
        if part.command is not None:
            self._command = command = TxnWrite(part.command, sum(map(len, part.command.keys)))
            self._waits_until_ms = store.now_ms + WAIT_MS_MAX
            version = region.epoch.version
            take_request(store, Request(None, command, region.id, version, peer.meta.id, store.store_id))
        if part.expiry_ts:
            self._expiry_ts = min(self._expiry_ts or part.expiry_ts, part.expiry_ts)
        if self._cursor is None:
            self._unchanged = _state_of(peer)
        if not part.is_clean:
            self._unchanged = None
        self._cursor, self._reads_again = part.next_start, part.next_start == start
        if part.next_start is None:
            if self._unchanged is not None:
                self._clean.add(self._unchanged)
            self._finish()
