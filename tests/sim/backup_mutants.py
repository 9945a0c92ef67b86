"""Known bugs of restores, inserted as mutant.py does it."""

from dataclasses import replace

from msgspec import structs

from flaredb.backup import follower, outcomes, plan, replay, selection, windows
from flaredb.sim.options import Workload
from flaredb.sim.system.disk import DiskSpeed
from flaredb.sim.system.network import Weather
from flaredb.sim.workloads import continuous_backup
from flaredb.sim.workloads.range_clients import RangeClients

from .mutant import Mutant
from .shapes import lean, with_clients, with_faults


def LEFT_LOCKS(options):
    """Commits in several regions take long, and old versions are soon removed."""
    shaped = with_faults(split_ms=300)(options)
    load = Workload(
        writers=1,
        once=0,
        pinned=0,
        think_ms=20,
        transactional=8,
        accounts=16,
        client_deaths=0.005,
        collects_garbage=True,
    )
    schedule = structs.replace(shaped.pd.schedule, gc_life_time_ms=2_000)
    return replace(
        shaped,
        workload=load,
        pd=replace(shaped.pd, schedule=schedule),
        regions_max=20,
        disk=DiskSpeed(sync_us_min=5_000, sync_us_max=20_000),
        weather=Weather(),
    )


def CONTINUOUS(options):
    """The same with a continuous backup, and values that expire."""
    shaped = LEFT_LOCKS(options)
    load = replace(shaped.workload, continuous_backup=True, database_watchers=1, collects_garbage=False)
    return replace(shaped, workload=load)


CONTINUOUS_RANGES = lean(with_clients(with_faults(order_ms=0), ranges=2, continuous_backup=True), regions_max=2)


def _delete_and_fill(clients, txn, record):
    yield from clients._delete(txn, record)
    yield from clients._fill(txn, record)


def _log_read_from_the_backups_own_timestamp():
    def base_of(manifest, true=windows.base_of):
        return true(structs.replace(manifest, log_since=0))

    return [(windows, "base_of", base_of), (plan, "base_of", base_of)]


def _expiry_not_replayed():
    return [(replay, "_rows_of", lambda change, now_ts, true=replay._rows_of: true((*change[:4], 0), now_ts))]


def _segment_without_its_last_commit():
    return [
        (follower._Pending, "cut", lambda self, until, true=follower._Pending.cut: _without_last(*true(self, until)))
    ]


def _without_last(count, pieces, changes, ranges):
    return count, pieces, [each for each in changes if each[0] < changes[-1][0]], ranges


def _ranges_delete_their_own_puts():
    def encoded(ranges, true=replay._encoded):
        return true((commit_ts + 1, *rest) for commit_ts, *rest in ranges)

    return [(replay, "_encoded", encoded)]


def _locks_restored():
    return [(selection, "_settled", lambda rows, _outcomes: rows)]


def _locks_dropped():
    return [(outcomes.Inquiry, "_see", lambda *_: None)]


BACKUP_MUTANTS = (
    Mutant("a range restored with its locks", _locks_restored, 6, "a restore", LEFT_LOCKS, seconds=10),
    Mutant("a restore that rolls back all locks", _locks_dropped, 6, "a restore lacks", LEFT_LOCKS, seconds=10),
    *(
        Mutant(name, patches, seeds, "the continuous backup restores", CONTINUOUS, seconds=10, is_slow=is_slow)
        for name, patches, seeds, is_slow in (
            ("a replay without expiry times", _expiry_not_replayed, 4, True),
            ("a segment without its last commit", _segment_without_its_last_commit, 4, False),
            ("a log read from its base's own timestamp", _log_read_from_the_backups_own_timestamp, 20, False),
        )
    ),
    Mutant(
        "a replayed range delete that deletes the puts of its transaction",
        _ranges_delete_their_own_puts,
        8,
        "the continuous backup restores",
        CONTINUOUS_RANGES,
        seconds=10,
        setup=(
            (RangeClients, "_mix", _delete_and_fill),
            (continuous_backup, "SNAPSHOT_MS_MAX", 200),
            (continuous_backup, "BASE_MS_MAX", 1_000),
        ),
    ),
)
