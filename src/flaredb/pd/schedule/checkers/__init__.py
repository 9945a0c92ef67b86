"""Checkers find what is wrong with one region and return an operator that repairs it, or why there is none.

They run in the order of ``CHECKERS``. The first one that finds a problem decides, even if it cannot repair it now.
"""

from __future__ import annotations

from flaredb.pd.cluster.region_tree import RegionRecord
from flaredb.pd.schedule.checkers import joint_state, learner, merge, oversized, replica, room
from flaredb.pd.schedule.checkers.finding import Checker, Finding
from flaredb.pd.schedule.view import View

FINISHERS: tuple[Checker, ...] = (joint_state.check, learner.finish)
"""These finish or undo what an operator has begun. So they also run while scheduling is halted or at its limit."""

CHECKERS: tuple[Checker, ...] = (
    joint_state.check,
    learner.check,
    oversized.check,
    replica.check,
    room.check,
    merge.check,
)


def check_region(view: View, record: RegionRecord, checkers: tuple[Checker, ...] = CHECKERS) -> Finding | None:
    """Return the first problem of a region, or None. Pre: no operator runs for it."""
    if record.leader is None or not record.is_reported:
        return Finding(None, "its leader has not reported since PD started")
    for check in checkers:
        finding = check(view, record)
        if finding is not None:
            return finding
    return None
