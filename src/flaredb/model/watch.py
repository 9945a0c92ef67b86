"""Watching a range: the command, its result, and positions in the sequence of changes."""

from dataclasses import field
from typing import ClassVar

from flaredb.model.region import FORCED_CONF_VER_STEP, RegionEpoch
from flaredb.support.lazy_dataclasses import dataclass

Position = tuple[int, int, int]
"""(version of the region's epoch, log index, number within the log entry) of the next change to be seen.

The positions of the changes of one key only grow: within a region the index does, and splits and merges give the
resulting regions a higher version. So a position stays valid for every part of its range, whatever becomes of it.
"""

_RECOVERY_SHIFT = 40


def position_at(epoch: RegionEpoch, index: int) -> Position:
    """The position of the log entry ``index`` of a region at this epoch.

    The first number also grows when a region that has lost its majority goes on from one replica: that may have lost
    entries which a watch has seen, and gives their indexes to others.
    """
    return epoch.conf_ver // FORCED_CONF_VER_STEP << _RECOVERY_SHIFT | epoch.version, index, 0


def is_after_recovery(position: Position, now: Position) -> bool:
    """True if such a recovery lies between the two."""
    return position[0] >> _RECOVERY_SHIFT != now[0] >> _RECOVERY_SHIFT


WAS_PUT = 0
WAS_DELETED = 1
WAS_EXPIRED = 2
NOT_RECORDED = 3
"""Too many keys of the range [key, value) were deleted at once to name each."""

Item = tuple[int, int, bytes, bytes | None, bytes | None]
"""One change: (number within its log entry, kind, key, new value, old value). None: no value, or it is not recorded."""

Entry = tuple[int, int, list[Item]]
"""Changes of one log entry: (version, index, items). A version and an index identify an entry of a region."""


@dataclass(slots=True)
class Watch:
    """Wait for changes in [start, end) of a region, column family default.

    The result comes as soon as there are changes after ``after``, and without any after ``wait_ms``.
    """

    RESULT: ClassVar[Changes]
    start: bytes
    end: bytes
    """Empty: no bound but the region's."""

    after: Position | None = None
    """Where the last result ended. None: begin now; the result has no changes, only the position."""

    with_old: bool = False
    """The changes must have the old values."""

    size_bytes_max: int = 1 << 20
    """The result ends with the change that exceeds this size."""

    wait_ms: int = 0


@dataclass(slots=True)
class Changes:
    """Changes of a range in the order of the region's log, and the position behind them."""

    entries: list[Entry]
    next: Position
    lost: str = ""
    """Why changes before ``next`` are missing. Empty: none is."""

    encoded: bytes = field(default=b"", compare=False)
    """The encoded response, once it was made: many watches may get the same result."""
