"""What builds, rewrites and checks of tables report."""

from __future__ import annotations

from dataclasses import dataclass


@dataclass(frozen=True)
class Progress:
    """How far the build of an index or a rewrite is."""

    name: str
    """Of the index or the rewrite."""

    rows: int
    """The rows that are done, also by earlier calls and other programs."""

    total: int
    """An estimate, since the table may change. In the last report it equals ``rows``."""

    def __str__(self) -> str:
        return f"{self.name}: {self.rows:,} of {self.total:,} rows"


@dataclass(frozen=True)
class TableCheck:
    """The result of comparing a table with its indexes at one moment; true if they agree."""

    rows: int
    entries: dict[str, int]
    """The number of entries of each complete index."""

    unfinished: list[str]
    """The builds and rewrites that are under way, or were interrupted. An index is compared once it is complete."""

    problems: list[str]
    """What is wrong, as text; at most 100."""

    def __bool__(self) -> bool:
        return not self.problems
