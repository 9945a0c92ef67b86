"""Tells each store how the transactions that it has admitted go on at all stores (docs/internals/admission.md)."""

from collections import Counter
from collections.abc import Set
from typing import Protocol

from flaredb.model.overload import MEMORY_MS
from flaredb.wire.load_notes import Progress

REPEAT_MS = MEMORY_MS // 2
"""A store forgets a report after twice this time."""


class Admitted(Protocol):
    """A transaction, and the store that has admitted it."""

    store_id: int


class ProgressReports:
    """What one client has yet to tell the stores."""

    def __init__(self) -> None:
        self.is_wanted = False
        """Some store is behind, so transactions note who admits them. Otherwise they are spared the cost."""
        self.lost = Counter[int]()
        """By the admitting store: the requests that have ended in vain."""
        self.wanted_by: set[int] = set()
        """The stores that limit their running transactions."""
        self._told: dict[int, tuple[int, int]] = {}
        """The last number of running transactions that each has got, unless that was 0, and when."""

    def take(self, running: Set[Admitted | None], now_ms: int) -> dict[int, Progress]:
        """The notes that are due, by store. Each costs its store a frame, so only news is sent at once."""
        counts = Counter(each.store_id for each in running if each and each.store_id in self.wanted_by)
        lost, self.lost, notes = self.lost, Counter(), {}
        for store_id in sorted({*counts, *lost, *self._told}):
            told, told_ms = self._told.get(store_id, (0, now_ms))
            if lost[store_id] or counts[store_id] != told or now_ms >= told_ms + REPEAT_MS:
                notes[store_id] = Progress(counts[store_id], lost[store_id])
                self._told[store_id] = counts[store_id], now_ms
            if not counts[store_id]:
                del self._told[store_id]
        return notes
