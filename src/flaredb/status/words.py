"""Formats numbers, lists and times for sentences."""

from collections.abc import Collection, Iterable, Sequence
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from flaredb.status.facts import RegionFacts

NAMED_MAX = 3


def count(number: int, noun: str) -> str:
    """A number with its noun: "1 region", "2,000 regions", "no region"."""
    if not number:
        return f"no {noun}"
    return f"{number:,} {noun}{'' if number == 1 else 's'}"


def listed(words: Sequence[str], conjunction: str = "and") -> str:
    """A list in words: "a", "a and b", "a, b and c"."""
    return words[0] if len(words) == 1 else f"{', '.join(words[:-1])} {conjunction} {words[-1]}"


def named(noun: str, ids: Iterable[int]) -> str:
    """Ids with their noun: "store 3", "stores 2 and 3", "8 stores (1, 2, 3 ...)"."""
    found = sorted(ids)
    if len(found) == 1:
        return f"{noun} {found[0]}"
    if len(found) > NAMED_MAX + 1:
        return f"{len(found):,} {noun}s ({', '.join(map(str, found[:NAMED_MAX]))} ...)"
    return f"{noun}s {listed([str(item) for item in found])}"


def about(seconds: float) -> str:
    """An estimated duration, rounded: "5 s", "40 s", "3 min", "2.5 h"."""
    if seconds < 10:
        return f"{max(1, round(seconds))} s"
    if seconds < 90:
        return f"{round(seconds / 5) * 5} s"
    if seconds < 90 * 60:
        return f"{round(seconds / 60)} min"
    return f"{seconds / 3600:.1f} h"


def ago(seconds: float) -> str:
    """A measured duration, rounded down: "7 s", "4 min", "3 h", "2 days"."""
    if seconds < 90:
        return f"{int(seconds)} s"
    if seconds < 90 * 60:
        return f"{int(seconds / 60)} min"
    if seconds < 48 * 3600:
        return f"{int(seconds / 3600)} h"
    return f"{int(seconds / 86_400)} days"


def some_regions(ids: Collection[int]) -> str:
    """As in "region 4" or "7 regions (such as 4)"."""
    return _regions(len(ids), min(ids))


def named_regions(groups: Collection[RegionFacts]) -> str:
    """The same for groups of regions."""
    return _regions(sum(group.count for group in groups), min(group.id for group in groups))


def _regions(number: int, lowest_id: int) -> str:
    return f"region {lowest_id}" if number == 1 else f"{number:,} regions (such as {lowest_id})"
