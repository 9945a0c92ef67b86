"""Keeps a raw write back while an abandoned one of the same keys has no response (ADR 80).

A raw call that is given up sends nothing more. But what it has sent could be overtaken, on another stream or store.
"""

from __future__ import annotations

from flaredb.client.core.retry import Core
from flaredb.client.core.txn.key_ranges import WriteSet
from flaredb.client.plan_driver import PlanRun
from flaredb.model.commands import DELETE_RANGE, Write
from flaredb.model.outcomes import Cause, NotSent
from flaredb.rpc.kv import KvLinks

KEPT_BACK = NotSent("an earlier write of this key, which this client has given up, has no response", Cause.STORE_SLOW)


class AbandonedRequests:
    """Those on the connections of one driver."""

    def __init__(self, core: Core, links: KvLinks) -> None:
        self._core, self._links = core, links
        self._seen = core.last_given_up
        self._writes: dict[PlanRun, tuple[int, WriteSet]] = {}

    def overlap(self, write: Write) -> bool:
        """True if one of them shares a key with this write."""
        if self._seen is not (last := self._core.last_given_up):
            self._seen = last
            for run in (call for link in self._links.all() for call in link.sent() if call not in self._writes):
                if isinstance(run, PlanRun) and type(run.step.command) is Write and run.is_given_up():
                    self._writes[run] = _written(run.step.command)
        if not self._writes:
            return False
        cf, wanted = _written(write)
        return any(other == cf and each.shared_key(wanted) is not None for other, each in self._writes.values())

    def forget(self, run: PlanRun) -> None:
        """Note that a request has got its outcome."""
        self._writes.pop(run, None)


def _written(write: Write) -> tuple[int, WriteSet]:
    """Its column family, and its keys there."""
    first = write.operations[0]
    if first[0] == DELETE_RANGE:
        return first[1], WriteSet((), [(first[2], first[3])])
    return first[1], WriteSet(each[2] for each in write.operations)
