"""Checkers find what is wrong with one region and return an operator that repairs it, or why there is none.

They run in the order of ``CHECKERS``. A change that has begun must end first. Any other repair that has to wait
leaves the region to the next checker.
"""

from flaredb.pd.cluster.region_tree import RegionRecord
from flaredb.pd.schedule.checkers import joint_state, learner, merge, oversized, replica, room
from flaredb.pd.schedule.checkers.finding import Checker, Finding, first_actionable
from flaredb.pd.schedule.view import View

FINISHERS: tuple[Checker, ...] = (joint_state.check, learner.finish)
"""These finish or undo what an operator has begun. So they also run while scheduling is halted or at its limit."""


def _check_for_new_work(view: View, record: RegionRecord) -> Finding | None:
    return first_actionable(each.check(view, record) for each in (oversized, replica, room, merge))


CHECKERS: tuple[Checker, ...] = (joint_state.check, learner.check, _check_for_new_work)


def check_region(view: View, record: RegionRecord, checkers: tuple[Checker, ...] = CHECKERS) -> Finding | None:
    """Return the first problem of a region, or None. Pre: no operator runs for it."""
    if record.leader is None or not record.is_reported:
        return Finding(None, "its leader has not reported since PD started")
    for check in checkers:
        finding = check(view, record)
        if finding is not None:
            return finding
    return None
