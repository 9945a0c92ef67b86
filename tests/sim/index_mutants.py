"""Known bugs of a store's safe point, index of changes and byte samples, inserted as mutant.py does it."""

from dataclasses import replace

from msgspec import structs

from flaredb.model.commands import TXN_HISTORY
from flaredb.sim.options import Workload
from flaredb.store import intake
from flaredb.store.index import cleanup
from flaredb.store.replicas.byte_sample import ByteSample
from flaredb.store.snapshots import install
from flaredb.store.watches import applying
from flaredb.txn.change_index import CopiedVersions, rows_of_stored
from flaredb.txn.rows import records_of

from .mutant import Mutant
from .shapes import lean, with_faults


def COLLECTED(options):
    load = Workload(writers=0, once=0, pinned=0, transactional=1, long_ttls=True, collects_garbage=True)
    pd = replace(options.pd, schedule=structs.replace(options.pd.schedule, gc_life_time_ms=500))
    calm = replace(options, weather=type(options.weather)(), disk=type(options.disk)(), pd=pd, workload=load)
    store = options.store.changed(sweep_interval_ms=100, region_split_size_bytes=0, region_max_size_bytes=0)
    small = replace(calm, store=store, sizes=dict.fromkeys(options.sizes, 2), pd_members=1, splits_min=0)
    return with_faults(order_ms=200, crash_ms=3_000)(replace(small, stores=4, store_heartbeat_ms=2_000))


def MOVED(options):
    """One region that keeps moving, so that no other tells its new store the safe point."""
    return lean(with_faults(order_ms=50), regions_max=1)(COLLECTED(options))


def KEPT(options):
    """The same without garbage collection, and with a watch, which needs the index."""
    moved = MOVED(options)
    pd = replace(moved.pd, schedule=structs.replace(moved.pd.schedule, gc_life_time_ms=600_000))
    return replace(moved, pd=pd, workload=replace(moved.workload, collects_garbage=False, database_watchers=1))


def _safe_point_only_in_memory():
    return [(intake, "stage_safe_point", lambda times, safe_point, _: times.raise_safe_point(safe_point))]


def _snapshot_indexes_history(rows_of_history):
    true = CopiedVersions.rows_of

    def rows_of(self, cf, rows, floor_ts):
        if cf == TXN_HISTORY:
            return list(rows_of_history(cf, records_of(rows), floor_ts))
        return true(self, cf, rows, floor_ts)

    return lambda: [(CopiedVersions, "rows_of", rows_of)]


def _returning(owner, name, result):
    return lambda: [(owner, name, lambda *_: result)]


INDEX_MUTANTS = tuple(
    Mutant(name, patches, 8, told, shape, seconds=8)
    for name, patches, told, shape in (
        ("a safe point that is only in memory", _safe_point_only_in_memory, "lacks|has safe point", COLLECTED),
        ("a log entry without its safe point", _returning(applying, "marked_safe_point", 0), "has safe", COLLECTED),
        ("a snapshot without its safe point", _returning(install, "decode_snapshot_safe_point", 0), "has safe", MOVED),
        (
            "a snapshot whose old versions are not indexed",
            _snapshot_indexes_history(lambda *_: ()),
            "lacks|lead to",
            KEPT,
        ),
        ("a snapshot whose garbage is not marked", _snapshot_indexes_history(rows_of_stored), "lead to", KEPT),
        ("a snapshot whose sample is not stored", _returning(ByteSample, "stage", None), "the sample", MOVED),
        ("a sample that keeps deleted rows", _returning(ByteSample, "delete", None), "the sample", COLLECTED),
        ("pruning that keeps deleted keys", _returning(cleanup, "_is_stale", False), "keeps an expiry", COLLECTED),
        ("pruning that removes live keys", _returning(cleanup, "_is_stale", True), "lacks", COLLECTED),
    )
)
