"""The result of a checker."""

from collections.abc import Callable, Iterable

from flaredb.pd.cluster.region_tree import RegionRecord
from flaredb.pd.schedule.operator import Operator
from flaredb.pd.schedule.view import View
from flaredb.support.lazy_dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class Finding:
    """A problem of a region. ``reason`` names it in a clause; if ``operator`` is None, also why it is not repaired."""

    operator: Operator | None
    reason: str


Checker = Callable[[View, RegionRecord], Finding | None]


def first_actionable(findings: Iterable[Finding | None]) -> Finding | None:
    """The first finding with an operator, or else the first that waits. Later ones are not asked for."""
    waiting = None
    for finding in filter(None, findings):
        if finding.operator is not None:
            return finding
        waiting = waiting or finding
    return waiting
