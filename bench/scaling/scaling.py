"""Throughput against stores, simulated with a whole core for each process: python -m bench scaling [--stores 12 48].

gets, puts  one of 20,000 keys, with a value of 128 bytes
pages       20 records of one table, from a random key on
inserts     into one table with a unique and an ordered index; the key and the indexed fields are random

The real PD, stores and clients run in virtual time, which advances by their measured CPU time (virtual_cores.py). Each
client has one call at a time. For gets, puts and pages, each store leads an equal part. Inserts begin in one region,
and PD places them while the servers run slowly. Each cluster is compared with three stores that have as many clients
for each store, and with three that have as many in total. The clusters take turns, so a busy machine affects all alike.
"""

import argparse
import asyncio
import gc
from collections import Counter
from contextlib import ExitStack
from itertools import count
from statistics import median

from bench.calls.database import KEYS, key_of
from bench.harness.reporting import Table
from bench.scaling.scaling_plot import Point, add_save_option, save_point
from bench.scaling.spread import CONFIG, FIRST_STORES, LATE_ELECTIONS, SCHEDULE, STILL
from bench.scaling.spread_calls import PAGED_ROWS, fill, operation
from bench.scaling.virtual_cores import PATIENCE_S, PD, Core, VirtualCluster

from flaredb import FlareDBError, aio
from flaredb.client.core.txn.reads.read_leases import WINDOW_MS, WINDOW_USES
from flaredb.pd.cluster.region_tree import RegionRecord
from flaredb.server.settings.toml_file import merge
from flaredb.sim.world import MS, SECOND
from flaredb.tuples import pack

EVEN_WORKS = ("gets", "pages", "puts")
"""They share clusters. Puts come last, because they make PD name proxies for timestamps, which outlast them."""

WORKS = (*EVEN_WORKS, "inserts")
TURNS, STILL_S = 10, 50
SETTLING_SHARE = 0.15
SLOW_SHARE, WARM_S, WARM_CALLS_MAX = 0.05, 3, 4_500
"""PD takes seconds to notice that it is crowded, and minutes to spread a load. Slow servers save calls meanwhile."""

TABLE = Table(
    *("work:<8", "stores:>7", "clients:>8", "regions:>8", "per s:>8,.0f", "median ms:>10.1f", "longest:>8.0f"),
    *("PD busy:>8.0%", "stores:>7.0%", "failed:>7", "÷ three:>8.2f", "equal totals:>13.2f"),
)


class Side:
    """A cluster with its clients."""

    def __init__(
        self, stack: ExitStack, stores: int, clients: int, works: list[str], given: argparse.Namespace
    ) -> None:
        cluster = self.cluster = VirtualCluster(given.delay_us, given.sync_us)
        self._world = stack.enter_context(cluster.world)
        is_even = works != ["inserts"]
        self._bounds = _bounds(stores) if is_even else []
        cluster.start(stores, self._bounds, merge(CONFIG, LATE_ELECTIONS), SCHEDULE | (STILL if is_even else {}))
        cluster.finish([Core(cluster.network, "loader").spawn(_fill(works))])
        self._clients = [Core(cluster.network, f"c{number}") for number in range(clients)]
        self._dbs = cluster.finish(core.spawn(self._connect(at)) for at, core in enumerate(self._clients))
        self._callers: list[asyncio.Task[None]] = []
        self._is_stopped = False
        self.times_us: list[int] = []
        self.failures: Counter[str] = Counter()

    async def _connect(self, at: int) -> aio.Database:
        await asyncio.sleep(0.01 * at)  # or PD would be crowded by that
        db = aio.open(f"flaredb://{PD}", timeout=60)
        await db.get_many([b"\x01", *self._bounds])
        return db

    async def _call(self, core: Core, db: aio.Database, work: str) -> None:
        call = operation(db, work, count())
        while not self._is_stopped:
            began_us = core.loop.now_us
            try:
                await call()
                self.times_us.append(core.loop.now_us - began_us)
            except FlareDBError as error:
                self.failures[type(error).__name__] += 1

    def begin(self, work: str, share: float, settle_s: float) -> None:
        """Start the calls, and run until their rate is steady."""
        self._is_stopped, self.times_us = False, []
        self._callers = [
            core.spawn(self._call(core, db, work)) for core, db in zip(self._clients, self._dbs, strict=True)
        ]
        if work == "inserts":
            self.cluster.set_share(min(share, SETTLING_SHARE))
            self._settle(settle_s)
        if work in ("puts", "inserts"):
            is_small = len(self.cluster.stores) == FIRST_STORES  # a slow PD would name proxies that these do not need
            self.cluster.set_share(share if is_small else min(share, SLOW_SHARE))
            self.advance(WARM_CALLS_MAX, WARM_S)
        self.cluster.set_share(share)
        if work in ("pages", "inserts"):  # until the clients have a lease on the table's definition
            self.advance((WINDOW_USES + 4) * len(self._clients), WINDOW_MS / 1000 + 0.4)
        self.advance(3 * len(self._clients))
        self.times_us, self._began_us, self._used_us = [], self._world.now_us, self._used()

    def _settle(self, seconds: float) -> None:
        """Run until PD has changed no region for a while. A slow PD would spend its time on clients' refreshes."""
        pd, world, epochs = self.cluster.pd, self._world, list[object]()
        share, pd.share, changed_us = pd.share, 1.0, world.now_us
        end_us = world.now_us + int(seconds * SECOND)
        while world.now_us < min(end_us, changed_us + STILL_S * SECOND):
            world.run_until(world.now_us + SECOND)
            now: list[object] = [(each.region.epoch, each.leader) for each in self._regions()]
            if now != epochs:
                epochs, changed_us = now, world.now_us
            gc.collect(0)
        pd.share = share

    def _regions(self) -> list[RegionRecord]:
        return list(self.cluster.pd.server.loop.member.core.regions)

    def advance(self, calls: int, seconds: float = PATIENCE_S) -> None:
        """Run until so many more calls have succeeded."""
        goal = len(self.times_us) + calls
        self._world.run_until(self._world.now_us + int(seconds * SECOND), lambda: len(self.times_us) >= goal)

    def _used(self) -> list[float]:
        return [core.loop.used_us / core.share for core in (self.cluster.pd, *self.cluster.stores)]

    def end(self) -> None:
        """Stop the calls. Sets ``rate``, and the ``figures`` of the table's middle columns."""
        took_us, times_us = self._world.now_us - self._began_us, self.times_us
        pd, *stores = [(now - before) / took_us for now, before in zip(self._used(), self._used_us, strict=True)]
        self.rate, regions = len(times_us) * SECOND / took_us, len(self._regions())
        self.figures = [len(stores), len(self._clients), regions, self.rate, median(times_us) / MS, max(times_us) / MS]
        self.figures += [pd, sum(stores) / len(stores), self.failures.total()]
        self._is_stopped = True
        self.cluster.finish(self._callers)
        self.failures.clear()

    def close(self) -> None:
        """Close the clients."""
        self.cluster.finish(core.spawn(db.close()) for core, db in zip(self._clients, self._dbs, strict=True))


def _bounds(stores: int) -> list[bytes]:
    """Of a region of the table and one of the keys for each store."""
    rows = [pack(("table", "issues", "row", "web", PAGED_ROWS * at // stores)) for at in range(1, stores)]
    return rows + [key_of(KEYS * at // stores) for at in range(stores)]


async def _fill(works: list[str]) -> None:
    async with aio.open(f"flaredb://{PD}", timeout=60) as db:
        for work in {"gets" if work == "puts" else work for work in works}:
            await fill(db, work)


def measure(works: list[str], given: argparse.Namespace) -> None:
    """Print the rows of workloads that share their clusters."""
    each = given.clients_per_store
    wanted = {(FIRST_STORES, FIRST_STORES * each)} | {(stores, stores * each) for stores in given.stores}
    wanted |= {(FIRST_STORES, stores * each) for stores in given.stores}
    with ExitStack() as stack:
        sides = {key: Side(stack, key[0], key[1], works, given) for key in sorted(wanted)}
        for work in works:
            for side in sides.values():
                side.begin(work, given.share, given.settle)
            for _ in range(TURNS):
                for (_, clients), side in sides.items():
                    side.advance(max(given.calls, 6 * clients) // TURNS)
            for (stores, clients), side in sides.items():
                side.end()
                base, equal = sides[FIRST_STORES, FIRST_STORES * each], sides[FIRST_STORES, clients]
                TABLE.print_row(work, *side.figures, side.rate / base.rate, side.rate / equal.rate)
                if given.save and stores > FIRST_STORES:
                    save_point(given.save, Point(work, stores, side.rate, base.rate))
            gc.collect()
        for side in sides.values():
            side.close()


def parse(argv: list[str] | None) -> argparse.Namespace:
    """The options."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--work", nargs="+", choices=WORKS, default=WORKS)
    parser.add_argument("--stores", type=int, nargs="+", default=[12], help="48 take some minutes")
    parser.add_argument("--clients-per-store", type=int, default=8)
    parser.add_argument("--calls", type=int, default=1_500, help="are measured in each cluster, or six for each client")
    parser.add_argument("--share", type=float, default=1.0, help="of a core for each server, to compare with spread")
    parser.add_argument("--settle", type=float, default=300, help="virtual seconds that PD may take for the inserts")
    parser.add_argument("--delay-us", type=int, default=100, help="of a message in one direction")
    parser.add_argument("--sync-us", type=int, default=200)
    add_save_option(parser)
    given = parser.parse_args(argv)
    if min(given.stores) <= FIRST_STORES or not 0 < given.share <= 1:
        parser.error(f"--stores must be above {FIRST_STORES}, and --share above 0 and at most 1")
    if given.calls < TURNS or given.clients_per_store < 1 or min(given.settle, given.delay_us, given.sync_us) < 0:
        parser.error(f"--calls must be at least {TURNS}, --clients-per-store at least 1, and no time negative")
    return given


def main(argv: list[str] | None = None) -> None:
    """Print the figures."""
    given = parse(argv)
    TABLE.print_head()
    gc.disable()
    try:
        for works in [work for work in EVEN_WORKS if work in given.work], ["inserts"] * ("inserts" in given.work):
            if works:
                measure(works, given)
    finally:
        gc.enable()
