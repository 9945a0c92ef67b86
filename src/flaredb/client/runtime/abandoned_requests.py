"""Keeps a raw write back while an abandoned one of the same keys has no response (docs/design/txn.md#attempts).

A raw call that is given up sends nothing more. But what it has sent could be overtaken, on another stream or store.
The same holds for a call whose thread makes other calls meanwhile, as a signal handler does.
"""

from flaredb.client.core.retry import Core
from flaredb.client.core.txn.state.callers import OVERTAKEN, Caller
from flaredb.client.core.txn.state.key_ranges import PendingWrites, WriteSet
from flaredb.client.runtime.plan_driver import PlanRun
from flaredb.model.commands import DELETE_RANGE, Write
from flaredb.model.outcomes import Cause, NotSent
from flaredb.rpc.kv import KvLinks

KEPT_BACK = NotSent("an earlier write of this key, which this client has given up, has no response", Cause.STORE_SLOW)


class AbandonedRequests:
    """One driver's raw writes that were sent, then abandoned, and have no response yet."""

    def __init__(self, core: Core, links: KvLinks) -> None:
        self._core, self._links = core, links
        self._seen = core.last_given_up
        self.pending: PendingWrites[PlanRun] = PendingWrites()

    def keep_back(self, write: Write, caller: Caller | None) -> NotSent | None:
        """The outcome of a write that must not be sent now."""
        if caller is not None and (caller.outer is not None or caller.later_writes):
            caller.note_write(written := _written(write))
            if caller.is_overtaken(written):
                return NotSent(OVERTAKEN, Cause.STORE_SLOW)
        return KEPT_BACK if self._overlap(write) else None

    def _overlap(self, write: Write) -> bool:
        """True if one of them shares a key with this write."""
        if self._seen is not (last := self._core.last_given_up):
            self._seen = last
            calls = [(call, True) for link in self._links.all() for call in link.sent()]
            calls += [(call, False) for link in self._links.all() for call in link.unsent()]
            for run, is_sent in (each for each in calls if each[0] not in self.pending.writes):
                if isinstance(run, PlanRun) and type(run.step.command) is Write and _has_left(run, is_sent):
                    run.is_followed = True
                    self.pending.add(run, _written(run.step.command))
        waiting = self.pending.writes
        return bool(waiting) and any(run in waiting for run, _ in self.pending.index.overlapping(_written(write)))

    def discard(self, run: PlanRun) -> None:
        """Note that one of them has its outcome."""
        run.is_followed = False
        self.pending.discard(run)


def _has_left(run: PlanRun, is_sent: bool) -> bool:
    """A request that is given up while it waits in its link is dropped there."""
    if run.is_given_up():
        return is_sent
    return (caller := run.caller()) is not None and caller.later_writes is not None


def _written(write: Write) -> WriteSet:
    """The keys of a write, each behind a byte for its column family."""
    first = write.operations[0]
    cf = bytes([first[1]])
    if first[0] == DELETE_RANGE:
        return WriteSet((), [(cf + first[2], cf + first[3] if first[3] else bytes([first[1] + 1]))])
    return WriteSet(cf + each[2] for each in write.operations)
