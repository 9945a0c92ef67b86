"""Known bugs of range locks and range tombstones, inserted as mutant.py does it."""

from dataclasses import replace

from msgspec import structs

from flaredb.client.core.steps import Wait
from flaredb.sim.options import Workload
from flaredb.sim.workloads import backups, meetings, range_clients
from flaredb.store import applier
from flaredb.store.snapshots import outgoing
from flaredb.store.watches import applying
from flaredb.store.watches.feeds import RegionFeeds
from flaredb.txn import doubts, range_changes, range_garbage, range_locking, range_records, range_view, ranges
from flaredb.txn.feed import Feed
from flaredb.txn.range_records import RangeRecord, RangeRecords
from flaredb.txn.range_view import RangeView

from .mutant import Mutant
from .shapes import lean, with_faults


def _shape(faults=None, **workload):
    def shape(options):
        load = Workload(**{"writers": 0, "once": 0, "pinned": 0, "think_ms": 60, "ranges": 6} | workload)
        pd = replace(options.pd, schedule=structs.replace(options.pd.schedule, gc_life_time_ms=500))
        calm = replace(options, weather=type(options.weather)(), disk=type(options.disk)(), pd=pd, workload=load)
        store = options.store.changed(region_split_size_bytes=0, region_max_size_bytes=0)
        small = replace(calm, store=store, pd_members=1, splits_min=0, moves_min=0)
        return with_faults(**faults or {})(small)

    return shape


RANGES = _shape()
CALM = lean(_shape({"order_ms": 0}, think_ms=30), step_delay_us=50, regions_max=1)
MOVED = _shape({"merge_ms": 100, "order_ms": 200})
COLLECTED = _shape(collects_garbage=True, think_ms=100)
WATCHED = _shape(collects_garbage=True, think_ms=100, database_watchers=2)
EVERYTHING = lean(
    _shape(
        {"merge_ms": 200, "order_ms": 300, "admin_ms": 150, "crash_ms": 3_000},
        collects_garbage=True,
        client_deaths=0.05,
    ),
    step_delay_us=50,
)
MET = _shape(ranges=0, meetings=8, think_ms=200)


def _split_drops_left_part():
    true = applying.note_split
    return [(applier, "note_split", lambda parent, _created, *rest: true(parent, [], *rest))]


def _split_does_not_cut():
    return [(RangeRecords, "part", lambda self, _start, _end: self)]


def _merge_drops_records():
    return [
        (applying, "merged", lambda target, source: range_changes.merged(target, source).changed(source.all()[:1], ()))
    ]


def _snapshot_without_records():
    return [(outgoing, "range_records_key", outgoing.gaps_key)]


def _not_stored():
    return [(applying, "stage_range_records", lambda _region_id, _before, new, _batch: new)]


def _written_not_noted():
    return [(RangeRecord, "with_written", lambda self, _keys: self)]


def _no_fence():
    true = range_changes._committed

    def committed(*arguments):
        new = true(*arguments)
        return new.changed(list(new.fences), ())

    return [(range_changes, "_committed", committed)]


def _key_locks_ignored():
    return [(range_locking, "_locks_of_others", lambda *_: [])]


def _writers_pass():
    return [(range_locking._LockersView, "_range_lock", lambda *_: None)]


def _readers_pass():
    return [(range_view, "lock_for_readers", lambda _range_records, _encoded, lock_row, _latest: lock_row)]


def _hidden_row_lost():
    return [(range_locking, "_uncovering", lambda *_: [])]


def _watch_not_held():
    return [(Feed, "_below_range_locks", lambda _self, command, *_: command.max_version)]


def _watch_not_told():
    return [(RegionFeeds, "note_range_records", lambda *_: None)]


def _collected_early():
    true = range_garbage.next_range
    return [
        (ranges, "next_range", lambda view, safe_point: true(view, safe_point + (5_000 << 18))),
        (applying, "marked_safe_point", lambda _: 0),  # or the stores would refuse the reads that it affects
    ]


def _hidden_rows_stay():
    return [(range_garbage, "as_key_rows", lambda *_: []), (range_records, "WRITTEN_MAX", 1)]


def _never_collected():
    return [(ranges, "next_range", lambda *_: None)]


def _rollbacks_trusted():
    return [(doubts, "PrewrittenView", RangeView)]


def _backup_of_stored_rows():
    return [
        (backups, "open_rows", lambda engine, region: engine.range_reader(region.start_key, region.end_key or None))
    ]


def _scan_late(_clients, txn, record):
    """Read a snapshot whose rows others have deleted and written again meanwhile."""
    yield from txn.get(range_clients.END_KEY)
    yield Wait(300)
    yield from range_clients._scan(txn, record, (range_clients.FIRST_KEY, range_clients.END_KEY))


SETUPS = {
    bug: ((meetings, "WHO", who), (meetings, "PAUSE_MS_MAX", 50))
    for bug, who in ((_readers_pass, ("reader",)), (_rollbacks_trusted, ("cleanup", "status", "rollback")))
}
SETUPS[_hidden_row_lost] = ((range_clients.RangeClients, "_mix", _scan_late),)
FIRST_SEEDS = {_key_locks_ignored: 7, _readers_pass: 4}
RANGE_MUTANTS = tuple(
    Mutant(
        name, patches, 20, told, shape, seconds=3, first_seed=FIRST_SEEDS.get(patches, 0), setup=SETUPS.get(patches, ())
    )
    for name, patches, told, shape in [
        ("a split that drops the range records of the left part", _split_drops_left_part, "ranges: ", RANGES),
        ("a split that does not cut range records", _split_does_not_cut, "lies outside", RANGES),
        ("a merge that drops a range record", _merge_drops_records, "ranges: ", MOVED),
        ("a snapshot without range records", _snapshot_without_records, "range records", MOVED),
        ("range records that are not stored", _not_stored, "on disk", RANGES),
        ("writes that a tombstone does not note", _written_not_noted, "ranges: ", RANGES),
        ("a range delete without a fence", _no_fence, "ranges: ", RANGES),
        ("a range delete that ignores locks on keys", _key_locks_ignored, "ranges: ", RANGES),
        ("writers that ignore range locks", _writers_pass, "ranges: ", RANGES),
        ("readers that ignore a prewritten range delete", _readers_pass, "is torn", MET),
        ("a write that loses the row under a tombstone", _hidden_row_lost, "ranges: ", CALM),
        ("a watch that a range lock does not hold", _watch_not_held, "the watch of", WATCHED),
        ("a watch that misses a range delete", _watch_not_told, "the watch of", WATCHED),
        ("a tombstone that is collected too early", _collected_early, "has safe point", WATCHED),
        ("a tombstone that is collected without its rows", _hidden_rows_stay, "ranges: ", COLLECTED),
        ("a tombstone that is never collected", _never_collected, "stays for", COLLECTED),
        ("a range delete that any client can roll back", _rollbacks_trusted, "is torn", lean(MET, 2)),
        ("a backup that overlooks range records", _backup_of_stored_rows, "a restore gives", RANGES),
    ]
)
