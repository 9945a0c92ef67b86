"""Known bugs of serializable transactions, inserted as mutant.py does it."""

from dataclasses import replace

from msgspec import structs

from flaredb.client.core.txn import operations
from flaredb.client.core.txn.commit import protocol, stages, validation
from flaredb.client.core.txn.locking import keepalive
from flaredb.client.core.txn.state.read_set import ReadRange, ReadSet
from flaredb.sim.options import Workload
from flaredb.txn import reads

from .mutant import Mutant
from .shapes import lean, with_clients, with_faults, with_late_syncs

DATABASE = lean(with_clients(with_faults(), think_ms=20, serializable=8), 2)
SLOW_COMMITS = with_late_syncs(DATABASE)


def LONG_LIVED(options):
    load = Workload(writers=0, once=0, pinned=0, database_watchers=2, long_lived=True, collects_garbage=True)
    pd = replace(options.pd, schedule=structs.replace(options.pd.schedule, gc_life_time_ms=4_000))
    return replace(lean(with_faults(order_ms=0), 2)(replace(options, pd=pd)), workload=load)


def _only_first_looked_after():
    true = keepalive.beat

    def beat(core, txn, ttl_ms):
        is_first = txn is next(iter(core.kept.values()), txn)
        return true(core, txn, ttl_ms) if is_first else (step for step in ())

    return [(keepalive, "beat", beat)]


def _barrier_at_the_newest():
    return [(keepalive, "_oldest_needed", lambda core: max((txn.start_ts for txn in core.kept.values()), default=0))]


def _validated_before_the_locks():
    true = validation.validate
    return [(protocol, "validate", lambda core, txn, locked, _, due: true(core, txn, locked, txn.start_ts + 1, due))]


def _locks_passed_over():
    true = reads._through_lock

    def through_lock(command, *more):
        return None if command.resolved_locks else true(command, *more)

    return [(reads, "_through_lock", through_lock)]


def _ends_of_scans_forgotten():
    true = ReadSet.note_page

    def note_page(self, scan: ReadRange, rows, is_last):
        if rows:
            true(self, scan, rows, False)

    return [(ReadSet, "note_page", note_page)]


def _cache_outlives_its_transaction():
    true = operations.TxnOperations.__init__

    def begin(self, core, *more, **named):
        true(self, core, *more, **named)
        if self.txn.cache is not None:
            self.txn.cache = vars(core).setdefault("first_cache", self.txn.cache)

    return [(operations.TxnOperations, "__init__", begin)]


def _extra_key_read_too_early():
    true = reads._extra_value
    return [(reads, "_extra_value", lambda scan, *more: true(replace(scan, version=scan.version - (200 << 18)), *more))]


DATABASE_MUTANTS = tuple(
    Mutant(name, patches, 20, "not serializable|was reported as done, and its keys", DATABASE, seconds=4)
    for name, patches in {
        "write skew": lambda: [(protocol, "needs_validation", lambda *_: False)],
        "a phantom behind the last row of a scan": _ends_of_scans_forgotten,
        "reads validated below the commit timestamp": _validated_before_the_locks,
        "a stale read of a scan's extra key": _extra_key_read_too_early,
        "a reader that trusts its lapsed locks": lambda: [(stages, "validate_locked_reads", lambda *_: iter(()))],
    }.items()
) + tuple(
    Mutant(name, patches, 6, told, LONG_LIVED, seconds=20)
    for name, patches, told in [
        ("heartbeats for the first transaction only", _only_first_looked_after, "no heartbeat"),
        ("a barrier that follows the newest snapshot", _barrier_at_the_newest, "were not kept"),
    ]
)
DATABASE_MUTANTS += (
    Mutant(
        "a stale read from the cache of an earlier transaction",
        _cache_outlives_its_transaction,
        20,
        "not serializable|was reported as",
        DATABASE,
        seconds=8,
    ),
)
DATABASE_MUTANTS += (
    Mutant("a validation that passes over locks", _locks_passed_over, 20, "not serializable", SLOW_COMMITS, seconds=15),
)
