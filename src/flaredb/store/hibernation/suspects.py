"""The stores that were suspected lately, here or elsewhere, and which of them the partners are still to be told of."""

from __future__ import annotations

from flaredb.model.ids import StoreId

SUSPECTS_MAX = 4_096


class Suspects:
    """A store is news once in ``memory_ticks``. That ends the gossip, and limits what an unsteady store costs."""

    __slots__ = ("_known_until", "_memory_ticks", "_told_tick", "untold")

    def __init__(self, memory_ticks: int) -> None:
        self._memory_ticks = memory_ticks
        self._known_until: dict[StoreId, int] = {}
        self._told_tick = -1
        self.untold: dict[StoreId, int] = {}
        """The tick since which each has been missed."""

    def is_known(self, store_id: StoreId) -> bool:
        """True if the store was suspected lately."""
        return store_id in self._known_until

    def add(self, store_id: StoreId, tick: int, missed_ticks: int) -> None:
        """Note a suspect, unless it is known."""
        if store_id not in self._known_until and len(self._known_until) < SUSPECTS_MAX:
            self._known_until[store_id] = tick + self._memory_ticks
            self.untold[store_id] = tick - missed_ticks

    def expire(self, tick: int) -> None:
        """Forget the old ones."""
        if self._known_until:
            self._known_until = {store_id: until for store_id, until in self._known_until.items() if until > tick}

    def take_untold(self, tick: int) -> dict[StoreId, int]:
        """The new suspects, with the ticks that they have been missed. Once per tick, however many stores fail."""
        if tick == self._told_tick or not self.untold:
            return {}
        untold, self.untold, self._told_tick = self.untold, {}, tick
        return {store_id: tick - since for store_id, since in untold.items()}
