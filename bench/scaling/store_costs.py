"""The CPU time that a store's work takes, for the model of placement: ``python -m bench store_costs``.

get, put    one of 20,000 keys of a database, with a value of 128 bytes
inside      a transfer that reads and writes two keys of one region
across      the same with keys of two regions

One of three stores leads all regions, so that its costs are a leader's, and those of the others a follower's. Counts
and times are per call. "loop" is the time of the store's main thread, and the other times include all threads.
"""

import argparse
import asyncio
import os
import random
import re
import time
from collections.abc import Sequence
from operator import mul
from pathlib import Path
from statistics import fmean
from urllib.request import ProxyHandler, build_opener

import uvloop
from bench.calls.database import KEYS, Operation, key_of, single_call
from bench.harness.demo import pause
from bench.harness.move_rig import SETTLE_SECONDS_MAX, MoveRig
from bench.harness.reporting import Table
from bench.scaling.spread import even_cluster
from bench.scaling.spread_calls import fill

from flaredb import aio
from flaredb.local.cluster import StoreProcess
from flaredb.local.probe import status_json

Costs = dict[str, float]
SERIES = {
    "reads": r'tikv_grpc_msg_duration_seconds_count\{type="\w*get"\}',
    "requests": r"tikv_grpc_msg_duration_seconds_count\S*",
    "steps": r"tikv_raftstore_raft_process_duration_secs_count\S*",
    "syncs": r"tikv_raftstore_append_log_duration_seconds_count\S*",
}
LEADER = "requests", "reads", "entries", "steps", "syncs", "loop", "us"
FOLLOWER = "steps", "syncs", "loop", "us"
TABLE = Table(
    *("work:<7", "regions:>8", "in flight:>10", "requests:>9.2f", "reads:>6.2f", "entries:>8.3f"),
    *("leader steps:>14.3f", "syncs:>7.3f", "loop:>6.0f", "us:>6.0f"),
    *("follower steps:>16.3f", "syncs:>7.3f", "loop:>6.0f", "us:>6.0f", "client us:>11.0f", "PD us:>7.0f"),
)
IDLE_STORES = 12
FIT_ROUNDS = 1_000


def _times(pid: int) -> Costs:
    """In microseconds. The ticks of /proc/PID/stat are too coarse for short runs."""
    threads = {
        int(path.parent.name): int(path.read_text().split()[0]) / 1000
        for path in Path(f"/proc/{pid}/task").glob("*/schedstat")
    }
    return {"loop": threads[pid], "us": sum(threads.values())}


def _counts(store: StoreProcess) -> Costs:
    address = store.ports.status_address
    with build_opener(ProxyHandler({})).open(f"http://{address}/metrics", None, SETTLE_SECONDS_MAX) as page:
        text = page.read().decode()
    counts = {name: sum(map(float, re.findall(rf"(?m)^{series} (\S+)$", text))) for name, series in SERIES.items()}
    regions = (status_json(address, f"/region/{region_id}") for region_id in status_json(address, "/regions"))
    return counts | {"entries": sum(region["raft_state"]["last_index"] for region in regions)}


def _operation(db: aio.Database, work: str, regions: int) -> Operation:
    async def move(txn: aio.Transaction) -> None:
        parts = random.sample(range(regions), 2) if work == "across" else [random.randrange(regions)] * 2
        offsets = random.sample(range(KEYS // regions), 2)
        keys = [key_of(KEYS * part // regions + offset) for part, offset in zip(parts, offsets, strict=True)]
        source, target = await txn.get_many(keys)
        await txn.put_many({keys[0]: target or b"", keys[1]: source or b""})

    return single_call(db, work) if work in ("get", "put") else lambda: db.run_transaction(move)


async def _measure(rig: MoveRig, operation: Operation, in_flight: int, seconds: float) -> list[Costs]:
    """The costs of a call at the leader, a follower, the client and PD. Reading the counters is not timed."""

    async def call() -> int:
        calls = 0
        while not calls or time.monotonic() < end_s:
            await operation()
            calls += 1
        return calls

    stores = rig.stores[:2]
    pids = [*(store.child.pid for store in stores), os.getpid(), rig.local.pd.pid]
    counts = [*map(_counts, stores), {}, {}]
    before, end_s = [own | _times(pid) for own, pid in zip(counts, pids, strict=True)], time.monotonic() + seconds
    calls = sum(await asyncio.gather(*(call() for _ in range(in_flight))))
    await asyncio.sleep(0.1)  # commits end in the background
    after = [_times(pid) for pid in pids]
    for own, store in zip(after, stores, strict=False):
        own.update(_counts(store))
    return [{name: (new[name] - old[name]) / calls for name in old} for old, new in zip(before, after, strict=True)]


async def _rows(rig: MoveRig, arguments: argparse.Namespace, found: dict[tuple[str, str], list[Costs]]) -> None:
    regions, store_id = rig.regions(), rig.stores[0].store_id
    for region in regions:
        if region.leader_store_id != store_id:
            rig.order("transfer-leader", region.id, to_store_id=store_id)
    rig.await_idle()
    async with aio.open(rig.url, timeout=60) as db:
        await fill(db, "gets")
        for work in ("get", "put", "inside", "across")[: 3 + (len(regions) > 1)]:
            for in_flight in arguments.in_flight:
                operation = _operation(db, work, len(regions))
                leader, follower, client, pd = await _measure(rig, operation, in_flight, arguments.seconds)
                cells = *(leader[name] for name in LEADER), *(follower[name] for name in FOLLOWER)
                TABLE.print_row(work, len(regions), in_flight, *cells, client["us"], pd["us"])
                found.setdefault((work, "leader"), []).append(leader)
                if work != "get":
                    found.setdefault((work, "follower"), []).append(follower)
    if [region.leader_store_id for region in rig.regions()] != [store_id] * len(regions):
        raise SystemExit("a leader has moved or a region has split, so the last rows are wrong")


def fit(rows: Sequence[Costs], counts: Sequence[str], figure: str) -> str:
    """A time as a cost per call plus a cost for each of ``counts``, by least squares of the relative errors."""
    columns = [[1 / row[figure] for row in rows], *([row[name] / row[figure] for row in rows] for name in counts)]
    costs, errors = [0.0] * len(columns), [1.0] * len(rows)
    for _ in range(FIT_ROUNDS):  # coordinate descent, which keeps each cost from falling below 0
        for at, column in enumerate(columns):
            change = max(
                sum(map(mul, column, errors, strict=False)) / sum(map(mul, column, column, strict=False)), -costs[at]
            )
            costs[at] += change
            errors = [error - change * term for error, term in zip(errors, column, strict=True)]
    text = " + ".join(f"{cost:.0f} * {name}" for cost, name in zip(costs, ("calls", *counts), strict=True))
    return f"{figure} = {text} (mean error {fmean(map(abs, errors)):.0%})"


def _print_idle(rig: MoveRig, seconds: float) -> None:
    """Stores without requests, by the number of stores with which they share a region."""
    pause(seconds)
    before = [_times(pid)["us"] for pid in rig.pids]
    pause(seconds)
    used = [(_times(pid)["us"] - old) / seconds for pid, old in zip(rig.pids, before, strict=True)]
    groups = [rig.replicas(region) for region in rig.regions()]
    found: dict[int, list[float]] = {}
    for store, us in zip(rig.stores, used, strict=True):
        partners = {other for group in groups if store.store_id in group for other in group} - {store.store_id}
        found.setdefault(len(partners), []).append(us)
    cells = (f"{fmean(us):,.0f} with {partners} partners" for partners, us in sorted(found.items()))
    print(f"an idle store in a cluster of {len(groups)} regions, us a second: {', '.join(cells)}", flush=True)


def main(argv: list[str] | None = None) -> None:
    """Print each run, the costs that fit them, and those of idle stores."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--regions", type=int, nargs="+", default=[1, 3, 12])
    parser.add_argument("--in-flight", type=int, nargs="+", default=[1, 8, 64, 256])
    parser.add_argument("--seconds", type=float, default=1.5, help="of each run")
    parser.add_argument("--data-dir", default=None, help="on the disk to measure")
    arguments = parser.parse_args(argv)
    if not all(each > 0 for each in (*arguments.regions, *arguments.in_flight, arguments.seconds)):
        parser.error("--regions, --in-flight and --seconds must be above 0")
    found: dict[tuple[str, str], list[Costs]] = {}
    TABLE.print_head()
    for regions in arguments.regions:
        with even_cluster(3, regions, arguments.data_dir) as rig:
            uvloop.run(_rows(rig, arguments, found))
    for (work, role), rows in found.items():
        for counts in [["steps"]] if work == "get" else [["entries"], ["entries", "syncs"]]:
            print(f"{work}, {role}: {fit(rows, counts, 'us')}; {fit(rows, counts, 'loop')}")
    for regions in 1, 3 * IDLE_STORES:
        with even_cluster(IDLE_STORES, regions, arguments.data_dir) as rig:
            for region in rig.regions()[1:]:
                old = next(each for each in rig.replicas(region) if each != region.leader_store_id)
                others = [each.store_id for each in rig.stores if each.store_id not in rig.replicas(region)]
                rig.order(
                    "transfer-peer", region.id, from_store_id=old, to_store_id=random.Random(region.id).choice(others)
                )
            rig.await_idle()
            _print_idle(rig, 4 * arguments.seconds)


if __name__ == "__main__":
    main()
