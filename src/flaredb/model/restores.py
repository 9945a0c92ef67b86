"""What PD records of a restore, from before its first change until its end (docs/design/backups.md), and afterwards."""

from typing import NamedTuple

from flaredb.model.notation import readable_range

ANCESTORS_MAX = 100
"""Earlier ones than the parent matter only once the backups between have been deleted."""

UNFINISHED = 2**63 - 1
"""Above all timestamps."""


class Restore(NamedTuple):
    """These users' keys may have only a part of a backup."""

    start_key: str
    end_key: str
    """Both in lower-case hexadecimal, which sorts as the keys do. Empty: no bound."""

    has_raw: bool = True
    """False: it concerns only the database."""

    source: str = ""
    """What is restored, for people."""

    marker: str = ""
    """Identifies its markers in the backup location."""

    @property
    def shown_range(self) -> str:
        """Its keys, for people."""
        start, end = bytes.fromhex(self.start_key), bytes.fromhex(self.end_key)
        return readable_range(start, end) if start or end else "all keys"

    def covers(self, other: Restore) -> bool:
        """True if it replaces everything that the other may have changed."""
        reaches = not self.end_key or "" < other.end_key <= self.end_key
        return self.start_key <= other.start_key and reaches and self.has_raw >= other.has_raw

    def overlaps(self, start: bytes, end: bytes) -> bool:
        """True if it concerns any of the users' keys [start, end)."""
        return (not end or self.start_key < end.hex()) and (not self.end_key or start.hex() < self.end_key)


class HalfRestored(NamedTuple):
    """At the timestamps between ``since`` and ``until``, both excluded, a range had only a part of a restore."""

    restore: Restore
    since: int
    """0: not known, because a PD of 0.11 has recorded the restore."""

    until: int = UNFINISHED


class Ancestor(NamedTuple):
    """The part of a history of backups that a cluster continues, because it was restored from there.

    See docs/design/backups.md#branches.
    """

    cluster_id: int
    branch: int
    until: int
    """The timestamp that was restored."""

    backup_id: str
    start_key: str
    end_key: str
    """The range of that backup."""
