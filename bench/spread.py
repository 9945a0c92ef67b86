"""A leader whose core is full: the time until its region is split and a part has moved, the gain, and the merge.

    python -m bench spread [--stores 5] [--data-dir DIR]

One region with three replicas gets raw gets from the compiled generator. Heartbeats have their default intervals, and
split-merge-interval is 15 s instead of 2 minutes. The machine needs most of a second core idle, or PD rightly does not
split. Then it gets puts, and is split and moved by hand, because two cores have no room for that.

Where cores are too few for throughput to grow, the CPU time of the busiest store per operation says what a core for
each store would allow.
"""

from __future__ import annotations

import argparse
import time
from collections.abc import Callable
from contextlib import closing
from dataclasses import dataclass

from bench.demo import await_true
from bench.generator import Compiled, NoCompiler, Work, flare_target
from bench.kv_load import cpu_seconds
from bench.move_rig import MoveRig
from bench.routes import await_routes

GETS = Work("batch", 1_024, reads_percent=100, connections=2)
PUTS = Work("batch", 256)
RUN_SECONDS = 3.0
"""The generator does not follow splits and moves, so it is started again and again."""

SPREAD_SECONDS_MAX = 40.0
MERGE_SECONDS_MAX = 60.0
STORES = {
    "coprocessor": {"region-split-size": "1GiB"},
    "raftstore": {
        "pd-heartbeat-tick-interval": "60s",
        "pd-store-heartbeat-tick-interval": "10s",
        "max-peer-down-duration": "10m",
    },
}
SCHEDULE = {"max-store-down-time": "30m", "split-merge-interval": "15s"}


@dataclass(frozen=True, slots=True)
class Run:
    """What one run of the generator achieved."""

    per_s: float
    store_us: list[float]
    """CPU time of each store per operation."""


class Bench:
    """The cluster and its load."""

    def __init__(self, rig: MoveRig, generator: Compiled) -> None:
        self._rig = rig
        self._generator = generator
        self._pids = [store.child.pid for store in rig.local.stores]

    def run(self, work: Work, *, fill: bool = False) -> Run:
        """Load the regions as they are now."""
        target = flare_target(await_routes(self._rig.pd_address), self._pids)
        before = [cpu_seconds([pid]) for pid in self._pids]
        figures = self._generator.run(target, work, RUN_SECONDS, 0, fill=fill)
        seconds = [cpu_seconds([pid]) - since for pid, since in zip(self._pids, before, strict=True)]
        return Run(figures.ops_per_s, [each * 1e6 / max(figures.operations, 1) for each in seconds])

    def leading_stores(self) -> int:
        """The number of stores that lead a region."""
        return len({region.leader_store_id for region in self._rig.regions()} - {0})

    def why(self) -> str:
        """What `flaredb ctl why` says of the last region."""
        return str(self._rig.pd.get(f"/why/region/{self._rig.regions()[-1].id}")["why"])

    def finished_s(self, since_s: float, is_wanted: Callable[[str], bool]) -> float:
        """Seconds from a wall time until PD's log shows the first finished operator with a wanted name."""
        lines = (line for _, line in self._rig.log_lines(since_s) if line.event == "operator ended: success")
        return min(line.at_s for line in lines if is_wanted(line.fields["operator"])) - since_s

    def gets(self) -> None:
        """Print what PD does about gets that fill the leader's core, and about their end."""
        began_s = time.time()
        before = self.run(GETS)
        while self.leading_stores() < 2:
            if time.time() - began_s > SPREAD_SECONDS_MAX:
                print(f"gets: not spread within {SPREAD_SECONDS_MAX:g} s. {self.why()}")
                return
            self.run(GETS)
        after = self.run(GETS)
        ended_s = time.time()
        split_s = self.finished_s(began_s, lambda desc: desc == "split-region")
        moved_s = self.finished_s(began_s, lambda desc: "hot" in desc)
        print(f"gets: split after {split_s:.1f} s, a part led by another store after {moved_s:.1f} s. {self.why()}")
        compare("gets", before, after)
        await_true(lambda: len(self._rig.regions()) == 1, MERGE_SECONDS_MAX, "the regions merge")
        print(f"gets: one region again {time.time() - ended_s:.1f} s after their end")

    def puts(self) -> None:
        """Print what a split and a move of one half to the stores without a replica do for puts."""
        rig = self._rig
        rig.await_idle()
        rig.set(**{"halt-scheduling": True})
        before = [self.run(PUTS) for _ in range(2)][-1]
        rig.order("split-region", rig.regions()[0].id, policy="usekey", keys=[(b"key-%012d" % (PUTS.keys // 2)).hex()])
        await_true(lambda: len(rig.regions()) > 1, MERGE_SECONDS_MAX, "the split")
        await_routes(rig.pd_address)
        left = rig.regions()[0]
        members = sorted(rig.replicas(left), key=lambda store_id: store_id != left.leader_store_id)
        free = [store["store"]["id"] for store in rig.pd.get("/stores")["stores"]]
        free = [store_id for store_id in free if store_id not in members]
        for old, new in zip(members, free, strict=False):
            rig.order("transfer-peer", left.id, from_store_id=old, to_store_id=new)
            rig.await_idle()
        if rig.regions()[0].leader_store_id != free[0]:
            rig.order("transfer-leader", left.id, to_store_id=free[0])
            rig.await_idle()
        compare("puts, spread by hand", before, self.run(PUTS))


def compare(what: str, before: Run, after: Run) -> None:
    """Print two runs, and the gain if each store had a core."""
    for name, run in (("one region", before), ("spread", after)):
        each = " ".join(f"{us:5.1f}" for us in run.store_us)
        print(f"  {name:10} {run.per_s:9,.0f} a second; microseconds of each store per operation: {each}")
    gain = max(before.store_us) / max(*after.store_us, 0.001)
    print(f"{what}: {after.per_s / max(before.per_s, 1):.2f} times as many here, {gain:.2f} with a core for each store")


def main(argv: list[str] | None = None) -> None:
    """Print the figures."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--stores", type=int, default=5, help="at least 4")
    parser.add_argument("--data-dir", default=None, help="on the disk to measure")
    arguments = parser.parse_args(argv)
    if arguments.stores < 4:
        parser.error("--stores must be more than the 3 replicas")
    try:
        generator = Compiled()
    except NoCompiler as error:
        raise SystemExit(f"the generator cannot be built: {error}") from None
    with closing(MoveRig(arguments.stores, data_dir=arguments.data_dir, config=STORES)) as rig:
        rig.local.start()
        rig.local.wait_serving()
        rig.set(**SCHEDULE)
        bench = Bench(rig, generator)
        bench.run(PUTS, fill=True)
        bench.gets()
        bench.puts()


if __name__ == "__main__":
    main()
