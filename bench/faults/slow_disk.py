"""How long writes take while some disks are slower than the others: a Markdown table.

One cluster of three stores and three members of PD with default settings goes through all rows. Every sync takes 1 ms
longer than on this machine's disk, or as much longer as the row says. After ``--settle`` seconds of writes, a row gives
the median of a lone caller's puts and commits, and the elections of their region meanwhile.
"""

import argparse
import json
import statistics
import time
from collections.abc import Callable, Iterator

from bench.faults.sick import READY_S, started
from bench.faults.sick_faults import delay_syncs
from bench.harness.reporting import print_markdown

import flaredb
from flaredb.local.cluster import LocalCluster
from flaredb.local.processes import Child
from flaredb.status.store_pages import ask_store

HEALTHY_MS = 1
PAUSE_S = 0.005
KEY = b"k"


def cases(cluster: LocalCluster, delays_ms: list[int]) -> Iterator[tuple[str, list[Child], int]]:
    """The name of each row, its slow processes, and their delay."""
    stores = [store.child for store in cluster.stores]

    def leader_first() -> list[Child]:
        leader = stores[cluster.leader_number(KEY, READY_S) - 1]
        return sorted(stores, key=lambda child: child is not leader)

    yield "none", [], HEALTHY_MS
    for delay_ms in delays_ms:
        yield "the leader", leader_first()[:1], delay_ms
    delay_ms = delays_ms[len(delays_ms) // 2]
    yield "a follower", leader_first()[1:2], delay_ms
    yield "PD's leader", [cluster.pds[cluster.pd_leader_number(READY_S) - 1].child], delay_ms
    yield "two stores", leader_first()[:2], delay_ms
    yield "all stores", stores, delay_ms
    yield "none again", [], HEALTHY_MS


def term(cluster: LocalCluster) -> int:
    """The Raft term of the cluster's only region."""
    address = f"127.0.0.1:{cluster.stores[0].ports.status}"
    (region_id,) = json.loads(ask_store(address, "/regions", timeout_s=READY_S).text)
    return int(json.loads(ask_store(address, f"/region/{region_id}", timeout_s=READY_S).text)["term"])


def medians_ms(calls: list[Callable[[], object]], seconds: float) -> list[float]:
    """Make the calls in turns for so long."""
    times: list[list[float]] = [[] for _ in calls]
    end_s = time.monotonic() + seconds
    while not times[0] or time.monotonic() < end_s:
        for call, took in zip(calls, times, strict=True):
            began_s = time.monotonic()
            call()
            took.append(time.monotonic() - began_s)
            time.sleep(PAUSE_S)  # noqa: TID251 - the pace of the caller
    return [1000 * statistics.median(took) for took in times]


def main(argv: list[str] | None = None) -> None:
    """Print the table, row by row."""
    parser = argparse.ArgumentParser(prog="python -m bench slow_disk", description=__doc__)
    parser.add_argument("--delays", nargs="+", type=int, default=[30, 100, 300], help="of a slow sync, in ms")
    parser.add_argument("--settle", type=float, default=10.0, help="seconds before each measurement")
    parser.add_argument("--seconds", type=float, default=3.0, help="of each measurement")
    arguments = parser.parse_args(argv)
    with started("slow-sync") as cluster, flaredb.connect(cluster.pds[0].ports.address) as db:

        def commit() -> None:
            with flaredb.Database(db).transaction() as begun:
                begun.put(b"committed", b"v")

        calls: list[Callable[[], object]] = [lambda: db.put(KEY, b"v", idempotent=True), commit]

        def row(name: str, slow: list[Child], delay_ms: int) -> dict[str, object]:
            before = term(cluster)
            for child in [store.child for store in cluster.stores] + [member.child for member in cluster.pds]:
                delay_syncs(child, delay_ms if child in slow else HEALTHY_MS)
            medians_ms(calls, arguments.settle)
            put_ms, commit_ms = medians_ms(calls, arguments.seconds)
            times = {"put, ms": f"{put_ms:.1f}", "commit, ms": f"{commit_ms:.1f}"}
            return {"slow disks": name, "ms per sync": delay_ms, **times, "elections": term(cluster) - before}

        print_markdown(row(*case) for case in cases(cluster, arguments.delays))
