"""Reading the commits of a range in their order, for watches: the commands, their answer, and positions.

See docs/design/mvcc.md#watches.
"""

from dataclasses import field

from flaredb.support.lazy_dataclasses import dataclass
from flaredb.txn.answers import LockInfo
from flaredb.txn.commands import MAX_TS, ScanLock

Position = tuple[int, int, bytes]
"""(commit_ts, start_ts, key) of a change. Several transactions can have one commit_ts. An expiry has the first
timestamp at which the value is gone, and start_ts 0."""

Change = tuple[Position, bytes | None, bytes | None, bool, int]
"""(position, new value, old value, whether it is an expiry, Unix milliseconds at which the new value expires or 0)."""

DeletedRange = tuple[int, int, bytes, bytes]
"""(commit_ts, start_ts, start, end) of a range delete, or of a part of one. It deletes every key of [start, end) whose
newest version has a lower commit_ts. An empty end is no bound. Its position is (commit_ts, start_ts, b"")."""


def behind(ts: int) -> Position:
    """The position behind all that a read at ``ts`` sees."""
    return ts, MAX_TS, b""


def needed_from(after: Position) -> int:
    """The oldest timestamp whose versions the changes behind a position are computed from."""
    return after[0] if after[1] == MAX_TS else max(after[0] - 1, 0)


@dataclass(slots=True)
class ReadCommits(ScanLock):
    """The changes of [start_key, end_key), which lies in one region, from ``after`` up to ``max_version``.

    Like any ScanLock it is a read at that timestamp: what is locked later commits above it. Answer: Commits.
    """

    after: Position = (0, 0, b"")
    with_old: bool = False
    size_bytes_max: int = 1 << 20
    """The answer ends with the change that exceeds this size."""

    pushed: dict[int, int] = field(default_factory=dict)
    """By start_ts: a timestamp above which that transaction commits, as its primary has promised."""

    with_ranges: bool = False
    """Range deletes come in ``Commits.deleted``, and their keys need not be listed. Some may be all the same."""


@dataclass(slots=True)
class AwaitCommits(ScanLock):
    """Wait until a ReadCommits of the range may find more than the one that returned ``stamp``. Answer: Commits,
    without content."""

    stamp: int = 0
    wait_ms: int = 0
    turn_ms: int = 0
    """Not 0: any one of the watches that set this can act on the news, so they take turns (store/watches/turns.py).
    This one may then wait so long, despite news and ``wait_ms``. A store of 0.11 ignores it."""


@dataclass(slots=True)
class Commits:
    """Changes in the order of their positions."""

    changes: list[Change] = field(default_factory=list)
    reached: Position = (0, 0, b"")
    """No other change up to here exists, or ever will."""

    next_ts: int = 0
    """When the next change is, as far as known; 0: none is."""

    stamp: int = 0
    is_held: bool = False
    """It ends below the timestamp asked for, because a locked key may still commit there."""

    locks: list[LockInfo] = field(default_factory=list)
    """Those of such locks that have been there for a while."""

    lost: str = ""
    """Why changes up to ``reached`` are missing. Empty: none is."""

    deleted: list[DeletedRange] = field(default_factory=list)
    """If asked for: the range deletes whose positions are behind ``after`` and up to ``reached``, in any order."""
