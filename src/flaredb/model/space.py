"""The space on a server's disk, and the reserve that writes of users must leave free (docs/design/disks.md#full-disks).

The rule: as a disk fills, what needs space stops before what frees it. It passes the thresholds in this order, whose
sizes engine/rocks_space.py computes:

1. ``available_bytes`` below twice ``reserve_bytes``: the disk is short, and space is freed in a hurry.
2. ``available_bytes`` below ``reserve_bytes``: the disk is full, and writes that make data grow are refused.
3. ``room_bytes`` below ``floor_bytes``: a follower stays behind, if its region can do without it.
4. ``room_bytes`` below ``last_bytes``: no transaction may begin to delete, but those that have begun may end.
"""

from flaredb.support.lazy_dataclasses import dataclass

TOO_FULL = "is too full for a snapshot"
"""Part of a refusal that may be repeated every second for days, and so is logged rarely."""


@dataclass(frozen=True, slots=True)
class DiskSpace:
    """What an engine has found on its disk, in bytes. The default stands for a disk of unknown size."""

    capacity_bytes: int = 0
    available_bytes: int = 0
    """Free space, with that of the ballast."""

    reserve_bytes: int = 0
    """With less available, data must not grow: the rest is for flushes, compactions, deletes and the next start."""

    room_bytes: int = 1 << 62
    """What can be written at all, if memtables are still to be flushed and the process is to start again."""

    floor_bytes: int = 0
    """With less room, a follower stays behind if its region can do without it."""

    last_bytes: int = 0
    """With less room, no transaction may begin to delete: the rest is for ending them, and for garbage collection."""

    path: str = ""
    """The data directory, for messages."""

    surplus_bytes: int = 0
    """Ballast that is not needed yet, on a disk that is not short. Writes may use it up without a poll of the disk."""

    @property
    def is_short(self) -> bool:
        """True if the disk is full or nearly so. Space is then freed in a hurry."""
        return self.spare_bytes < self.reserve_bytes

    @property
    def spare_bytes(self) -> int:
        """How much data may still grow; negative on a full disk."""
        return self.available_bytes - self.reserve_bytes if self.capacity_bytes else self.room_bytes
