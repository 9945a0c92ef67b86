"""Known bugs of transactions, inserted as mutant.py does it. The names are those of the promise that they break."""

from contextlib import suppress
from dataclasses import replace
from typing import Any

from msgspec.structs import replace as with_fields

from flaredb.sim.options import SimOptions, Workload
from flaredb.sim.system.network import Weather
from flaredb.sim.workloads import meetings
from flaredb.txn.commands import BatchRollback, CheckTxnStatus, Cleanup, ResolveLock

from .mutant import Mutant, Patches
from .shapes import Shape, lean, with_clients, with_faults, with_late_syncs


def _few_accounts(faults: Shape, **workload: Any) -> Shape:
    """The faults, with clients whose transactions meet each other all the time."""

    def shape(options: SimOptions) -> SimOptions:
        load = Workload(writers=1, once=0, pinned=0, think_ms=20, transactional=10, accounts=3)
        return replace(faults(options), workload=replace(load, **workload))

    return shape


CALM = _few_accounts(with_faults())
READERS = _few_accounts(with_faults(), transactional=24, think_ms=5)
DEATHS = _few_accounts(with_faults(crash_ms=4_000, partition_ms=4_000), client_deaths=0.15)
ELECTIONS = lean(_few_accounts(with_late_syncs(with_faults(order_ms=50, power_cut_ms=4_000))), regions_max=1)
FAST_CLOCKS = _few_accounts(with_faults(), transactional=4, fast_clocks=2)
MEETINGS = lean(with_clients(with_faults(order_ms=0), meetings=16), 2, regions_max=2)
MOVING_MEETINGS = lean(with_clients(with_faults(order_ms=50, crash_ms=3_000), meetings=16), 2, regions_max=2)


def LOST_ANSWERS(options: SimOptions) -> SimOptions:
    """Connections break often, so clients repeat requests that have had their effect."""
    return replace(DEATHS(options), weather=Weather(loss=0.3))


HASTY_CALLERS = lean(_few_accounts(with_faults(order_ms=0), accounts=20, operation_ms=150), weather=Weather(loss=0.1))
EARLY_DEATHS = lean(_few_accounts(with_faults(order_ms=0, split_ms=100), accounts=40, client_deaths=0.5))


def _no_conflicts() -> Patches:
    from flaredb.txn import prewriting

    true = prewriting._Prewriting._check_unlocked

    def check(self: Any, mutation: Any, encoded: Any, latest: Any, action: Any) -> Any:
        return true(self, mutation, encoded, latest._replace(newest_ts=0), action)

    return [(prewriting._Prewriting, "_check_unlocked", check)]


def _locks_not_seen() -> Patches:
    from flaredb.txn import reads

    return [(reads, "_through_lock", lambda *_: None)]


def _no_rollback_records() -> Patches:
    from flaredb.txn import finishing, status
    from flaredb.txn.effects import remove_lock

    def roll_back(encoded: bytes, lock: Any, _start_ts: int) -> list[Any]:
        return [] if lock is None else [remove_lock(encoded)]

    return [(finishing, "roll_back", roll_back), (status, "roll_back", roll_back)]


def _reads_not_noted() -> Patches:
    from flaredb.store.txn.read_times import ReadTimes

    return [(ReadTimes, "note", lambda *_: None)]


def _reads_ahead_believed() -> Patches:
    """The client with the fast clock only reads, so that the checks of the others must notice."""
    from flaredb.sim.workloads.fast_clocks import FastClock
    from flaredb.store.txn import read_times

    return [(read_times, "verify", lambda signed, _: int.from_bytes(signed[:8])), (FastClock, "write", FastClock.read)]


def _writes_ahead_believed() -> Patches:
    from flaredb.sim.workloads.fast_clocks import FastClock
    from flaredb.store.txn.read_times import ReadTimes

    def is_issued(self: Any, ts: int, _signed_ts: bytes) -> bool:
        self.issued_ts = max(self.issued_ts, ts)
        return True

    return [(ReadTimes, "is_issued", is_issued), (FastClock, "read", FastClock.write)]


def _newest_version_read() -> Patches:
    from flaredb.txn import reads

    return [(reads, "version_row", lambda _view, _encoded, latest, _version: latest)]


def _decided_too_early() -> Patches:
    from flaredb.store.txn import deciding

    return [(deciding, "can_decide", lambda peer: peer.is_leader)]


def _commits_not_awaited() -> Patches:
    from flaredb.store.txn.region_txns import RegionTxns

    return [(RegionTxns, "bars", lambda *_: False)]


def _pushes_forgotten() -> Patches:
    """Reads that wait in the store seldom push a transaction. Here they all do, and commits are slow."""
    from flaredb.client.core.steps import Wait
    from flaredb.client.core.txn.commit import protocol
    from flaredb.store.txn import waiting
    from flaredb.txn import finishing

    true, timestamp = finishing.decode_lock, protocol._commit_timestamp

    def commit_timestamp(*arguments: Any) -> Any:
        ts = yield from timestamp(*arguments)
        yield Wait(100)
        return ts

    return [
        (protocol, "_commit_timestamp", commit_timestamp),
        (finishing, "decode_lock", lambda row: with_fields(true(row), min_commit_ts=0)),
        (waiting, "READ_WAIT_MS", 0),
    ]


def _own_commit_not_recognised() -> Patches:
    from flaredb.txn import finishing, prewriting
    from flaredb.txn.versions import UNKNOWN

    return [(finishing, "outcome", lambda *_: UNKNOWN), (prewriting, "outcome", lambda *_: UNKNOWN)]


def _lost_answers_are_failures() -> Patches:
    from flaredb.client.core.txn.commit import protocol

    return [(protocol, "MAYBE_DONE", ())]


def _primary_alone_decides() -> Patches:
    from flaredb.client.core.txn.resolving import locks

    true = locks._decide_async

    def decide(core: Any, primary: Any, deadline_ms: int) -> Any:
        return true(core, replace(primary, secondaries=[]), deadline_ms)

    return [(locks, "_decide_async", decide)]


def _newer_commits_locked_over() -> Patches:
    from flaredb.txn import locking

    true = locking.decode_version
    return [(locking, "decode_version", lambda row: true(row)._replace(newest_ts=0))]


def _unchecked(kind: type) -> Patches:
    from flaredb.store.txn import referring

    true = referring.doubted_locks
    return [(referring, "doubted_locks", lambda asked, *rows: [] if isinstance(asked, kind) else true(asked, *rows))]


def _cleanup_ignores_async_commit() -> Patches:
    from flaredb.txn import finishing

    true = finishing.lock_on

    def lock_on(view: Any, encoded: bytes) -> Any:
        lock = true(view, encoded)
        return lock and with_fields(lock, use_async_commit=False)

    return [*_unchecked(Cleanup), (finishing, "lock_on", lock_on)]


def _judged_by_first_lock() -> Patches:
    from flaredb.client.core.txn.resolving import locks, old_locks

    def finish_all(core: Any, held: Any, deadline_ms: int) -> Any:
        for alike in locks.by_txn(held):
            status = yield from locks.status_of(core, replace(held[0], ttl=0), 0, deadline_ms)
            yield from locks.finish(core, alike, status.commit_ts, deadline_ms)

    return [(old_locks, "finish_all", finish_all)]


def _lost_answer_forgotten_after_split() -> Patches:
    from flaredb.client.core.txn.commit import protocol

    true = protocol._prewrite

    def prewrite(core: Any, job: Any, items: Any) -> Any:
        try:
            yield from true(core, job, items)
        except protocol.Moved:
            job.attempt.is_unanswered = False
            job.attempt.prewritten.difference_update(item[0] for item in items)
            raise

    return [(protocol, "_prewrite", prewrite)]


def _evidence_keys_deleted() -> Patches:
    from flaredb.store.txn import deciding

    return [(deciding, "rows_to_keep", lambda *_: [])]


def _destroyed_by_leaders_only() -> Patches:
    from flaredb.client.core.txn.resolving.store_resolver import LockResolver
    from flaredb.model.outcomes import Cause

    true = LockResolver._destroy_part

    def destroy_part(*arguments: Any) -> Any:
        plan, outcome = true(*arguments), None
        with suppress(StopIteration):
            while getattr(outcome, "cause", None) not in (Cause.NOT_LEADER, Cause.STORE_UNREACHABLE):
                outcome = yield plan.send(outcome)

    return [(LockResolver, "_destroy_part", destroy_part)]


def _met(
    name: str, patches: Any, who: str, told: str = "met by", first_seed: int = 0, shape: Shape = MEETINGS
) -> Mutant:
    """A bug that shows when ``who`` meets a transaction. Nobody else does in its runs, which finds it sooner."""
    return Mutant(name, patches, 8, told, shape, 8, first_seed=first_seed, setup=((meetings, "WHO", (who,)),))


MEETING_MUTANTS = (
    _met("KvCleanup rolls back an async commit", _cleanup_ignores_async_commit, "cleanup"),
    # In seed 0 the same bug first rolls back a secondary, which a stale lock names as its primary.
    _met("an abandoned async commit blocks readers", lambda: _unchecked(CheckTxnStatus), "status", "stays blocked", 1),
    _met("ResolveLock is believed", lambda: _unchecked(ResolveLock), "status"),
    _met("a rollback after the primary's commit", lambda: _unchecked(BatchRollback), "rollback"),
    _met("a rollback without a record", _no_rollback_records, "gc"),
    _met("GC judges all locks by the first", _judged_by_first_lock, "gc"),
    _met("a split makes a commit forget its lost answer", _lost_answer_forgotten_after_split, "reader", "as failed"),
    _met("a range delete takes a primary's record along", _evidence_keys_deleted, "destroy"),
    _met(
        "a range without a leader counts as destroyed",
        _destroyed_by_leaders_only,
        "destroy",
        "as destroyed",
        shape=MOVING_MEETINGS,
    ),
)

TXN_MUTANTS = (
    *MEETING_MUTANTS,
    Mutant("a prewrite over a newer commit", _no_conflicts, 3, "", CALM, seconds=10),
    Mutant("a read that does not see locks", _locks_not_seen, 3, "", CALM, seconds=10),
    Mutant("a commit below a read", _reads_not_noted, 10, "", READERS, seconds=10),
    Mutant(
        "a read ahead of PD with a false signature",
        _reads_ahead_believed,
        5,
        "began after",
        FAST_CLOCKS,
        seconds=5,
        first_seed=11,
    ),
    Mutant("a commit ahead of PD", _writes_ahead_believed, 3, "is hidden", FAST_CLOCKS, seconds=5),
    Mutant("a read of a version newer than its snapshot", _newest_version_read, 5, "", CALM, seconds=10),
    Mutant("a decision on rows that are not there yet", _decided_too_early, 20, "", ELECTIONS, seconds=10),
    Mutant("a read beside the commit that it should see", _commits_not_awaited, 5, "", CALM, seconds=10),
    Mutant("a commit below a read that pushed it", _pushes_forgotten, 20, "", READERS, seconds=10),
    Mutant(
        "a repeated request that does not know its own commit",
        _own_commit_not_recognised,
        20,
        "",
        LOST_ANSWERS,
        seconds=10,
    ),
    Mutant("a lost answer taken for a failure", _lost_answers_are_failures, 10, "", HASTY_CALLERS, seconds=4),
    Mutant("an asynchronous commit decided by its primary", _primary_alone_decides, 10, "", EARLY_DEATHS, seconds=6),
    Mutant("a lock over a newer commit", _newer_commits_locked_over, 3, "", CALM, seconds=10),
)
