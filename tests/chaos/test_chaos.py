"""Each fault once in `make thorough`; for FLAREDB_SOAK_SECONDS, shared among the faults, in `make soak`."""

import os
import time
from pathlib import Path

import pytest

from flaredb.local.processes import ChildFailed
from tests.chaos import disks, needs, pd_soak, syncs
from tests.chaos.arena import WORKLOADS, Arena
from tests.chaos.faults import FAULTS, Fault, cut_power_of_lying_disks
from tests.chaos.history import Outcome
from tests.chaos.soak import Soak
from tests.marks import nightly_after

pytestmark = pytest.mark.process

Capture = pytest.CaptureFixture[str]
NAMES = [fault.name for fault in FAULTS]
QUICK = [fault for fault in FAULTS if fault.in_smoke]
ON_LINKS = [fault for fault in QUICK if fault.on_links]
ON_DISKS = [fault for fault in QUICK if fault.on_disks]
HARSH = {"kill": 3, "kill PD": 2, "partition from clients": 2, "power cut": 2, "two at once": 1}
SMOKE = [ON_LINKS, ON_DISKS, [fault for fault in QUICK if fault not in ON_LINKS + ON_DISKS]]


@pytest.mark.parametrize("faults", SMOKE, ids=["links", "disks", "processes and clocks"])
def test_nothing_is_lost_by_one_of_each(faults: list[Fault], tmp_path: Path, capsys: Capture) -> None:
    """One cluster for several faults, because starting one takes longer than most of them."""
    needs.skip_without()
    chosen = [fault for fault in faults if not needs.lacks(fault.needs)]
    if not chosen:
        pytest.skip(needs.lacks(faults[0].needs))
    with _arena(tmp_path, chosen, seed=1, pace_s=0.1, database_pace_s=0.6) as arena:
        for fault in chosen:
            arena.play(fault.play)
        figures = arena.finish()
    with capsys.disabled():
        print(f"\n  {', '.join(fault.name for fault in chosen)}: {figures}")
        for fault in faults:
            if fault not in chosen:
                print(f"  left out: {fault.name}, {needs.lacks(fault.needs)}")


@pytest.mark.soak
@pytest.mark.timeout(0)
@pytest.mark.parametrize("fault", FAULTS, ids=NAMES)
def test_nothing_is_lost_for_long(fault: Fault, tmp_path: Path, capsys: Capture) -> None:
    """One fault after the other on one cluster of three to five stores until the time is up."""
    needs.skip_without(*fault.needs)
    seed = time.time_ns() // 1_000_000
    stores = 3 + seed % 3
    seconds = float(os.environ.get("FLAREDB_SOAK_SECONDS", "60")) / len(FAULTS)
    began_s = time.monotonic()
    played = 0
    with _arena(tmp_path, [fault], seed=seed, stores=stores) as arena:
        while not played or time.monotonic() < began_s + seconds:
            arena.play(fault.play)
            played += 1
        figures = arena.finish()
    with capsys.disabled():
        print(f"\n  {fault.name}, {stores} stores: {played} times in {time.monotonic() - began_s:.0f} s, {figures}")


@pytest.mark.thorough
@pytest.mark.parametrize("faults", nightly_after(1, [dict.fromkeys(HARSH, 1), HARSH]), ids=["once", "repeated"])
def test_a_database_keeps_its_promises(faults: dict[str, int], tmp_path: Path, capsys: Capture) -> None:
    """The soak with more of the faults that leave outcomes unknown."""
    needs.skip_without()
    playable = [fault.name for fault in FAULTS if not needs.lacks(fault.needs)]
    wanted = {name: times for name, times in faults.items() if name in playable}
    soak = Soak(wanted, 2, tmp_path)
    assert soak.run(), soak.table()
    assert all(soak.totals.counts[name] >= 1 for name in wanted)
    assert all(soak.totals.database[kind, Outcome.DONE] for workload in WORKLOADS for kind in workload.KINDS)
    with capsys.disabled():
        print(f"\n{soak.table()}")


def test_a_disk_that_forgets_is_noticed(tmp_path: Path) -> None:
    """The means can see a loss: with syncs that do nothing, a power cut of all stores loses what was promised.

    PD notices it first if a store told it of a generation that is gone, too, and a store does if its mark of
    synced writes has reached the disk.
    """
    needs.skip_without(*disks.NEEDS, *syncs.NEEDS)
    with Arena(tmp_path, 1, with_disks=True, with_database=False) as arena:
        arena.wait_busy()
        try:
            cut_power_of_lying_disks(arena)
        except ChildFailed as failed:
            if "older copy" not in str(failed) and "were synced, and the files hold" not in str(failed):
                raise
            return
        arena.load.read_everything()
        assert arena.history.violations()


def _arena(directory: Path, faults: list[Fault], seed: int, **options) -> Arena:
    return Arena(
        directory,
        seed,
        with_disks=any(fault.on_disks for fault in faults),
        with_links=any(fault.on_links for fault in faults),
        with_clocks=any(fault.on_clocks for fault in faults),
        **options,
    )


@pytest.mark.parametrize(
    ("times", "call_s"), [(1, 30), pytest.param(3, 5, marks=[pytest.mark.nightly, pytest.mark.timed])]
)
def test_pd_keeps_its_promises_while_its_leaders_fail(times: int, call_s: int) -> None:
    """A call may take 5 s during a failover. Beside other tests it gets more, because they take the CPU."""
    needs.skip_without()
    assert pd_soak.main(f"--kills {times} --cuts {times} --pauses {times} --call-seconds {call_s}".split()) == 0
