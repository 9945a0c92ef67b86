"""A store's lock resolver: what it does as a client of its own cluster, for requests that concern several regions.

It finishes the locks that a request is in doubt about, and destroys ranges (docs/design/txn.md#outcomes).
"""

from collections.abc import Callable
from dataclasses import replace

from flaredb.client.core.batches import REGIONS_ASKED_FOR
from flaredb.client.core.errors import TimeoutError
from flaredb.client.core.history import History
from flaredb.client.core.steps import Plan, Together, Wait
from flaredb.client.core.txn.cluster.regions import ask_region
from flaredb.client.core.txn.resolving.locks import LARGE_TXN_KEYS, by_txn, finish, status_of
from flaredb.client.core.txn.resolving.old_locks import finish_all, walk_locks
from flaredb.client.core.txn.shared.txn_core import TxnCore
from flaredb.model.commands import TxnDelete, TxnWrite
from flaredb.model.region import Region
from flaredb.model.timestamps import LOGICAL_BITS
from flaredb.txn.answers import Action, LockInfo, TxnStatusAnswer
from flaredb.txn.commands import MAX_TS, BatchRollback, DeleteRange, Op, ResolveLock
from flaredb.txn.doubts import InDoubt
from flaredb.txn.evidence_keys import EvidenceKey
from flaredb.txn.rows import encode_key
from flaredb.txn.status_rule import deciding_keys

RESOLVING_MS = 5_000
"""What it may take to finish the locks of one request, or to list those of one region."""

DESTROY_MS = 15_000
"""What it may take to delete a range in one region, elections included."""

DESTROYED_AT_ONCE = 64
POLL_MS = 5


class LockResolver:
    """The plans of a store's lock resolver. All raise ClientError if a region that they need is unavailable."""

    def __init__(self, core: TxnCore) -> None:
        self._core = core
        self._searches = 0
        self._is_searching = False
        self._found: tuple[int, set[EvidenceKey]] = (0, set())
        """The number of the last search that succeeded, and its result."""

    def resolve(self, doubt: InDoubt) -> Plan[None]:
        """Do what the store needs before it can decide the request."""
        core, locks, asked = self._core, doubt.locks, doubt.request.command
        deadline_ms = core.now_ms() + RESOLVING_MS
        command = asked.command if isinstance(asked, TxnWrite) else None
        if isinstance(command, BatchRollback) and core.local.outcomes.of(command.start_ts) is None:
            give_up = BatchRollback([locks[0].primary], command.start_ts)
            answer = yield from ask_region(core, [(locks[0].primary,)], lambda: give_up, deadline_ms)
            if answer.error is None:
                core.local.outcomes.note(command.start_ts, 0)
        elif isinstance(command, ResolveLock) and not command.keys:
            locks = [replace(alike[0], txn_size=LARGE_TXN_KEYS) for alike in by_txn(locks)]  # the whole region
        yield from finish_all(core, locks, deadline_ms)
        if isinstance(asked, TxnDelete) and asked.evidence_search is not None:
            asked.evidence_search.add((yield from self._search()))

    def status(self, lock: LockInfo, caller_start_ts: int) -> Plan[TxnStatusAnswer]:
        """Ask for a client what became of a transaction whose primary it may not write. Only PD's time ends it."""
        core = self._core
        deadline_ms = core.now_ms() + RESOLVING_MS
        now_ts = yield from core.timestamp(deadline_ms)
        if now_ts < caller_start_ts < MAX_TS:
            caller_start_ts = 0
        core.local.outcomes.forget(lock.start_ts)  # it may be that of a client which has used the same start_ts
        status = yield from status_of(core, lock, caller_start_ts, deadline_ms)
        if status.ttl_ms:
            age_ms = max((now_ts >> LOGICAL_BITS) - (lock.start_ts >> LOGICAL_BITS), 0)
            action = Action.MIN_COMMIT_TS_PUSHED if status.is_pushed else Action.NO_ACTION
            return TxnStatusAnswer(min(age_ms + status.ttl_ms, MAX_TS), action=action)
        is_open = lock.op == Op.PESSIMISTIC_LOCK and not status.commit_ts  # it may go on with another primary
        return TxnStatusAnswer(0, status.commit_ts, Action.LOCK_NOT_EXIST_DO_NOTHING if is_open else Action.NO_ACTION)

    def finish_ended(self, locks: list[LockInfo], caller_start_ts: int) -> Plan[TxnStatusAnswer | None]:
        """Finish locks whose transactions have ended. Result: the status of the first one that has not, if any."""
        for alike in by_txn(locks):
            status = yield from self.status(alike[0], caller_start_ts)
            if status.lock_ttl:
                return status
            named = [replace(lock, txn_size=0) for lock in alike]
            yield from finish(self._core, named, status.commit_version, self._core.now_ms() + RESOLVING_MS)
        return None

    def _search(self) -> Plan[set[EvidenceKey]]:
        """Result: the keys that the cluster's locks name. Callers share a search that begins after their calls."""
        core, wanted = self._core, self._searches + 1
        while self._is_searching and self._searches <= wanted:
            yield Wait(POLL_MS)
        if self._searches >= wanted:
            if self._found[0] < wanted:
                raise TimeoutError("the locks of some region cannot be listed")
            return self._found[1]
        found: set[EvidenceKey] = set()

        def take(locks: list[LockInfo], _deadline_ms: int) -> None:
            found.update((encode_key(key), lock.start_ts) for lock in locks for key in deciding_keys(lock))
            # The primary that will name such a lock may not be locked yet.
            found.update((encode_key(lock.key), lock.start_ts) for lock in locks if lock.use_async_commit)

        self._searches, self._is_searching = wanted, True
        try:
            yield from walk_locks(core, (yield from core.timestamp(core.now_ms() + RESOLVING_MS)), RESOLVING_MS, take)
        finally:
            self._is_searching = False
        self._found = wanted, found
        return found

    def destroy(self, start: bytes, end: bytes, is_given_up: Callable[[], bool] = lambda: False) -> Plan[None]:
        """Delete the users' keys of [start, end) in all regions, wherever their leaders are; empty bounds are open.

        Nothing is sent once ``is_given_up``: the caller may have repeated the call, and written to the range since.
        """
        core = self._core
        plans: list[Plan[object]] = []
        while True:
            now_ms = core.now_ms()
            route = core.cache.find(start, now_ms) or (
                yield from core.locate(start, now_ms + DESTROY_MS, History(now_ms), count=REGIONS_ASKED_FOR)
            )
            bound = _lower(end, route.end_key)
            plans.append(self._destroy_part(start, bound, is_given_up))
            if bound == end or len(plans) == DESTROYED_AT_ONCE:
                for error in filter(None, (yield Together(plans, len(plans)))):
                    raise error
                plans = []
            if bound == end:
                return
            start = bound

    def _destroy_part(self, start: bytes, end: bytes, is_given_up: Callable[[], bool]) -> Plan[None]:
        """Delete a range that was in one region, and may be in several by now."""
        core, bound = self._core, end

        def make(region: Region) -> DeleteRange:
            nonlocal bound
            if is_given_up():
                raise TimeoutError("the caller waits no more")
            bound = _lower(end, region.end_key)
            return DeleteRange(start, bound)

        # Patient, because an attempt that is given up could still delete what is written after the response.
        yield from core.call_with_retry(start, make, core.now_ms() + DESTROY_MS, patient=True)
        if bound != end:
            yield from self.destroy(bound, end, is_given_up)


def _lower(end: bytes, other: bytes) -> bytes:
    """The lower of two ends; an empty one is no bound."""
    return min(end, other) if end and other else end or other
