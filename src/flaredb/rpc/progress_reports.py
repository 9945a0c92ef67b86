"""Tells each store how the transactions that it has admitted go on at all stores (docs/internals/admission.md)."""

from collections import Counter
from collections.abc import Set
from typing import Protocol

from flaredb.wire.load_notes import Progress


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
        self._running = Counter[int]()

    def take(self, running: Set[Admitted | None], behind: Set[int]) -> dict[int, Progress]:
        """The notes by store. One that is ``behind`` is told of its running transactions, and of their end."""
        self.is_wanted = bool(behind)
        before, lost, self.lost = self._running, self.lost, Counter()
        self._running = Counter(each.store_id for each in running if each and each.store_id in behind)
        return {
            store_id: Progress(self._running[store_id], lost[store_id]) for store_id in before + self._running + lost
        }
