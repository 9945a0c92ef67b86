"""What builds, rewrites and checks of tables report."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field

from flaredb.errors import ClientError


@dataclass(frozen=True)
class Progress:
    """The progress of an index build or a rewrite."""

    name: str
    """The name of the index or the rewrite."""

    rows: int
    """The number of rows that are done, including those of earlier calls and other programs."""

    total: int
    """The estimated number of all rows; the table may change meanwhile. In the last report it equals ``rows``."""

    def __str__(self) -> str:
        return f"{self.name}: {self.rows:,} of {self.total:,} rows"


@dataclass(frozen=True)
class TableCheck:
    """The result of ``check`` or ``check_upgrade``, at one moment; true if there are no problems."""

    rows: int
    entries: dict[str, int]
    """The number of entries of each complete index; for ``check_upgrade``, of each that would be built."""

    unfinished: list[str]
    """The builds and rewrites that are in progress or were interrupted. An index is compared once it is complete."""

    problems: list[str]
    """Descriptions of what is wrong, at most 100."""

    old_rows: dict[int, int] = field(default_factory=dict, compare=False)
    """The number of rows of each earlier version. Once this is empty, the program needs no upgrades."""

    def __bool__(self) -> bool:
        return not self.problems


@contextmanager
def noting_stop(note: Callable[[], str]) -> Iterator[None]:
    """Let an error say how far a call in batches has come."""
    try:
        yield
    except ClientError as error:
        error.args = (f"{error}; {note()}",)
        raise
    except BaseException as error:
        error.add_note(note())
        raise
