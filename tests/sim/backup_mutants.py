"""Known bugs of restores, inserted as mutants.py does it."""

from dataclasses import replace

from msgspec import structs

from flaredb.backup import outcomes, selection
from flaredb.sim.disk import DiskSpeed
from flaredb.sim.network import Weather
from flaredb.sim.options import Workload

from .mutants import Mutant
from .shapes import with_faults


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


def _locks_restored():
    return [(selection, "_settled", lambda rows, _outcomes: rows)]


def _locks_dropped():
    return [(outcomes.Inquiry, "_see", lambda *_: None)]


BACKUP_MUTANTS = (
    Mutant("a range restored with its locks", _locks_restored, 6, "a restore", LEFT_LOCKS, seconds=10),
    Mutant("a restore that rolls back all locks", _locks_dropped, 6, "a restore lacks", LEFT_LOCKS, seconds=10),
)
