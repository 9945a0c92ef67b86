"""A key that everybody reads, from its leader and from all replicas: python -m bench hot_reads [--real].

Three stores serve callers that each have a client of their own and one get at a time. The two ways take turns on the
same cluster, first while nobody writes the key, and then while it is written ten times a second.

By default each process has a virtual core (virtual_cores.py). With --real the servers are processes with the same small
share of a core each, as in ``python -m bench spread``. That needs Linux and root.
"""

import argparse
import asyncio
import gc
import time
from collections.abc import Callable, Iterator
from contextlib import AsyncExitStack, closing
from dataclasses import dataclass, field
from functools import partial
from itertools import count
from statistics import median

import uvloop
from bench.calls.database import VALUE
from bench.harness.move_rig import MoveRig
from bench.harness.reporting import Table
from bench.scaling.cpu_shares import CpuShares, NoControlGroups
from bench.scaling.spread import CONFIG, LATE_ELECTIONS, SCHEDULE
from bench.scaling.virtual_cores import PD, Core, VirtualCluster

from flaredb import aio
from flaredb.server.settings.toml_file import merge
from flaredb.sim.world import SECOND

KEY, STORES, WRITES_PER_S = b"hot", 3, (0, 10)
SETTINGS = merge(CONFIG, LATE_ELECTIONS)
WARM_SHARE = 0.25
"""Of a turn, the part at its start that does not count."""

TABLE = Table(
    *("writes/s:>8", "  reads from:<14", "gets/s:>9,.0f", "median ms:>10.1f", "longest:>8.0f", "÷ leader:>9.2f")
)


@dataclass
class Turns:
    """What has been measured of one way to read."""

    seconds: float = 0.0
    times_s: list[float] = field(default_factory=list)


Clock = Callable[[], float]


async def _read(db: aio.Database, clock: Clock, from_s: float, until_s: float, turns: Turns) -> None:
    while (began_s := clock()) < until_s:
        await db.get(KEY)
        if from_s <= (ended_s := clock()) < until_s:
            turns.times_s.append(ended_s - began_s)


async def _write(db: aio.Database, clock: Clock, per_s: int, until_s: float) -> None:
    began_s = clock()
    for number in count(1) if per_s else ():
        await db.put(KEY, VALUE)
        if (next_s := max(began_s + number / per_s, clock())) >= until_s:
            return
        await asyncio.sleep(next_s - clock())


async def _connect(url: str, *, replica_read: bool, after_s: float = 0.0) -> aio.Database:
    await asyncio.sleep(after_s)
    db = aio.open(url, timeout=60, replica_read=replica_read)
    for _ in range(12):  # until it knows the cluster's version, and probably all stores
        await db.get(KEY)
    return db


def _schedule(found: dict[tuple[int, bool], Turns], given: argparse.Namespace) -> Iterator[tuple[int, bool, Turns]]:
    for writes in WRITES_PER_S:
        for _ in range(given.turns):
            for replica_read in False, True:
                turns = found.setdefault((writes, replica_read), Turns())
                turns.seconds += given.seconds * (1 - WARM_SHARE)
                gc.collect()
                yield writes, replica_read, turns


def _time_at(core: Core) -> float:
    return core.loop.now_us / SECOND


def _virtual(given: argparse.Namespace) -> dict[tuple[int, bool], Turns]:
    cluster, url = VirtualCluster(given.delay_us, given.sync_us), f"flaredb://{PD}"
    found: dict[tuple[int, bool], Turns] = {}
    with cluster.world:
        cluster.start(STORES, (), SETTINGS, SCHEDULE)
        cores = [Core(cluster.network, f"c{number}") for number in range(given.callers + 1)]
        dbs = {
            way: cluster.finish(
                core.spawn(_connect(url, replica_read=way, after_s=0.01 * at)) for at, core in enumerate(cores)
            )
            for way in (False, True)
        }
        cluster.finish([cores[0].spawn(dbs[False][0].put(KEY, VALUE))])
        for writes, way, turns in _schedule(found, given):
            until_s = cluster.world.now_us / SECOND + given.seconds
            from_s = until_s - given.seconds * (1 - WARM_SHARE)
            tasks = [cores[0].spawn(_write(dbs[False][0], partial(_time_at, cores[0]), writes, until_s))]
            for core, db in zip(cores[1:], dbs[way][1:], strict=True):
                tasks.append(core.spawn(_read(db, partial(_time_at, core), from_s, until_s, turns)))
            cluster.finish(tasks)
        for opened in dbs.values():
            cluster.finish(core.spawn(db.close()) for core, db in zip(cores, opened, strict=True))
    return found


async def _real_calls(url: str, limit: Callable[[], None], given: argparse.Namespace) -> dict[tuple[int, bool], Turns]:
    found: dict[tuple[int, bool], Turns] = {}
    async with AsyncExitStack() as stack:
        dbs: dict[bool, list[aio.Database]] = {False: [], True: []}
        for way in [False, True] * (given.callers + 1):
            dbs[way].append(await stack.enter_async_context(await _connect(url, replica_read=way)))
        await dbs[False][0].put(KEY, VALUE)
        gc.freeze()
        limit()
        for writes, way, turns in _schedule(found, given):
            until_s = time.monotonic() + given.seconds
            from_s = until_s - given.seconds * (1 - WARM_SHARE)
            readers = (_read(db, time.monotonic, from_s, until_s, turns) for db in dbs[way][1:])
            await asyncio.gather(_write(dbs[False][0], time.monotonic, writes, until_s), *readers)
    return found


def _real(given: argparse.Namespace) -> dict[tuple[int, bool], Turns]:
    with closing(CpuShares(given.share)) as shares, MoveRig(STORES, (), None, SETTINGS, schedule=SCHEDULE) as rig:

        def limit() -> None:
            for pid in rig.all_pids:
                shares.limit(pid)

        try:
            return uvloop.run(_real_calls(rig.url, limit, given))
        finally:
            shares.lift()


def main(argv: list[str] | None = None) -> None:
    """Print the figures."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--real", action="store_true", help="real processes instead of virtual cores")
    parser.add_argument("--callers", type=int, default=96)
    parser.add_argument("--turns", type=int, default=3, help="of each way, with and without writes")
    parser.add_argument("--seconds", type=float, help="of a turn; 0.4 of virtual time, or 4 with --real")
    parser.add_argument("--share", type=float, default=0.1, help="of a core for each real server")
    parser.add_argument("--delay-us", type=int, default=100, help="of a virtual message in one direction")
    parser.add_argument("--sync-us", type=int, default=200, help="of a virtual disk")
    given = parser.parse_args(argv)
    given.seconds = given.seconds or (4.0 if given.real else 0.4)
    if min(given.callers, given.turns, given.seconds) <= 0:
        parser.error("--callers, --turns and --seconds must be above 0")
    try:
        found = _real(given) if given.real else _virtual(given)
    except NoControlGroups as error:
        raise SystemExit(str(error)) from None
    rates = {case: len(turns.times_s) / turns.seconds for case, turns in found.items()}
    TABLE.print_head()
    for (writes, way), turns in found.items():
        times_ms = [1_000 * each for each in turns.times_s]
        name, ratio = "  all replicas" if way else "  the leader", rates[writes, way] / rates[writes, False]
        TABLE.print_row(writes, name, rates[writes, way], median(times_ms), max(times_ms), ratio)


if __name__ == "__main__":
    main()
