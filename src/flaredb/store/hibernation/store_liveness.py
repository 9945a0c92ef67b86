"""Which other stores are alive, as seen from here.

Replicas that hibernate send nothing, so none would notice that their leader is gone. Therefore each store sends a
heartbeat of its own (a Beat of region 0) to every store that it shares a region with, once per heartbeat interval,
whatever the number of regions. Any other message from a store shows that it is alive, too. Silence is counted in
the ticks of this store, like election timeouts: after a pause of this process, waiting messages are read before any
store is taken for dead.

A store may get heartbeats from one that it shares no region with as far as it knows, because its replica has not been
created yet. It answers for a while, so that neither it nor its connection is taken for dead.

A heartbeat contains a random number that the sender drew at its start. A new number means that the store has
restarted: its replicas are awake and know no leader, even if it was never silent for long.

Heartbeats also contain clock readings, by which the receiver judges whether the sender's clock runs faster than leases
allow (clock_watch.py): the sender's time now, the receiver's time in the last heartbeat from it, and the sender's time
when that came.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import field

from flaredb.lazy_dataclasses import dataclass
from flaredb.model.ids import PeerId, RegionId, StoreId
from flaredb.store.reads.clock_watch import ClockWatch, Sample
from flaredb.wire.envelopes import Beat

STRANGERS_MAX = 256
"""Stores answered at most that share no region with this one."""

NO_REGION = RegionId(0)
"""Marks a store's own heartbeats."""


@dataclass(slots=True)
class _Partner:
    silent_ticks: int = 0
    start_id: int = 0
    """0: not known yet."""

    beat_ms: int = 0
    """The other store's time in its last heartbeat; 0: none came since it started."""

    beat_came_ms: int = 0
    echo_ms: int = 0
    watch: ClockWatch = field(default_factory=ClockWatch)


class StoreLiveness:
    """The stores that share a region with this one, and since when they are silent.

    Invariant: ``_known`` holds exactly the partners of the last ``set_partners``.
    """

    __slots__ = ("_changes", "_known", "_patience_ticks", "_start_id", "_started_ms", "_strangers")

    def __init__(self, patience_ticks: int, start_id: int, now_ms: int) -> None:
        """``patience_ticks``: a store is silent after so many without a message. ``start_id``: random, above 0."""
        self._patience_ticks = patience_ticks
        self._start_id = start_id
        self._started_ms = now_ms
        self._known: dict[StoreId, _Partner] = {}
        self._strangers: dict[StoreId, _Partner] = {}
        """Other stores that sent a heartbeat. They are answered until they are silent."""
        self._changes: list[StoreId] = []

    def set_partners(self, store_ids: Iterable[StoreId]) -> None:
        """Set the stores that share a region with this one."""
        known = self._known
        self._known = {store_id: known.get(store_id) or _Partner() for store_id in sorted(store_ids)}

    def heard(self, store_id: StoreId) -> None:
        """Note that a message came from a store."""
        partner = self._known.get(store_id)
        if partner is not None:
            if partner.silent_ticks >= self._patience_ticks:
                self._changes.append(store_id)
            partner.silent_ticks = 0

    def came_back(self, store_id: StoreId) -> None:
        """Note that a store works again which was never silent."""
        self._changes.append(store_id)

    def heard_beat(self, beat: Beat, now_ms: int) -> bool:
        """Take a store's own heartbeat. True if its clock is now judged differently."""
        self.heard(beat.from_store)
        partner = self._known.get(beat.from_store)
        if partner is None and len(self._strangers) < STRANGERS_MAX:
            self._strangers[beat.from_store] = _Partner(beat_ms=beat.index, beat_came_ms=now_ms)
        if partner is not None and partner.start_id != beat.term:
            if partner.start_id:
                self._changes.append(beat.from_store)
            partner.start_id = beat.term
            partner.beat_ms = 0
            partner.watch.restart()
        return partner is not None and self._compare_clocks(partner, beat, now_ms)

    def _compare_clocks(self, partner: _Partner, beat: Beat, now_ms: int) -> bool:
        shown_ms, sent_ms, noted_ms = beat.index, beat.commit, beat.version
        if shown_ms <= partner.beat_ms:
            return False  # a later one came first
        partner.beat_ms, partner.beat_came_ms, partner.echo_ms = shown_ms, now_ms, sent_ms
        if not self._started_ms <= sent_ms <= now_ms:
            return False  # it has not had a heartbeat since this store started
        return partner.watch.take(Sample(sent_ms, noted_ms, shown_ms, now_ms))

    def tick(self) -> None:
        """Count one tick of silence for every store."""
        for store_id, partner in self._known.items():
            partner.silent_ticks += 1
            if partner.silent_ticks == self._patience_ticks:
                self._changes.append(store_id)
        for store_id, stranger in list(self._strangers.items()):
            stranger.silent_ticks += 1
            if stranger.silent_ticks >= self._patience_ticks:
                del self._strangers[store_id]

    @property
    def has_changes(self) -> bool:
        """True if ``take_changes`` would return any store."""
        return bool(self._changes)

    def take_changes(self) -> list[StoreId]:
        """The stores that became silent, came back or restarted since the last call."""
        changes, self._changes = self._changes, []
        return changes

    def silent_ticks(self, store_id: StoreId | None) -> int:
        """How many ticks ago the last message came from a store; 0 for one that shares no region with this one."""
        partner = self._known.get(store_id) if store_id is not None else None
        return partner.silent_ticks if partner is not None else 0

    def echo_ms(self, store_id: StoreId) -> int | None:
        """When the last heartbeat was sent that a store has confirmed; None if it shares no region with this one."""
        partner = self._known.get(store_id)
        return partner.echo_ms if partner is not None else None

    def silent_for(self, ticks: int) -> tuple[StoreId, ...]:
        """The stores that have sent nothing for so many ticks."""
        return tuple(store_id for store_id, partner in self._known.items() if partner.silent_ticks >= ticks)

    def is_silent(self, store_id: StoreId | None) -> bool:
        """True for a store that is probably down or cut off."""
        return self.silent_ticks(store_id) >= self._patience_ticks

    @property
    def is_cut_off(self) -> bool:
        """True if this store shares regions with others, and all of them are silent."""
        return bool(self._known) and all(map(self.is_silent, self._known))

    def fast_stores(self) -> list[StoreId]:
        """Stores whose clocks run faster than leases allow, compared with this one's. Silent stores grant no leases."""
        return [
            store_id
            for store_id, partner in self._known.items()
            if partner.watch.is_fast and partner.silent_ticks < self._patience_ticks
        ]

    def beats(self, own_id: StoreId, now_ms: int) -> list[Beat]:
        """This store's own heartbeats, one for each store that expects one."""
        return [self._beat(own_id, store_id, now_ms) for store_id in dict.fromkeys((*self._known, *self._strangers))]

    def _beat(self, own_id: StoreId, store_id: StoreId, now_ms: int) -> Beat:
        partner = self._known.get(store_id) or self._strangers[store_id]
        theirs_ms, came_ms = partner.beat_ms, partner.beat_came_ms
        nobody = PeerId(0)
        return Beat(NO_REGION, nobody, own_id, nobody, store_id, 0, came_ms, False, self._start_id, now_ms, theirs_ms)
