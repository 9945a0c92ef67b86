"""How far a leader is on its way into hibernation (sleep.py)."""

from flaredb.support.lazy_dataclasses import dataclass

_NOBODY: frozenset[int] = frozenset()


@dataclass(slots=True)
class Idleness:
    """All of it ends when the region has something to do."""

    ticks: int = 0
    """Since the region last had something to do."""

    wants_hibernate: bool = False
    """The leader asks the others to hibernate."""

    accepted_by: frozenset[int] = _NOBODY
    """Members that hibernate already."""

    def end(self) -> None:
        """The region is active again."""
        self.ticks = 0
        self.wants_hibernate = False
        self.accepted_by = _NOBODY
