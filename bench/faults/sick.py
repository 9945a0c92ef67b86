"""Seconds without service while the leading store, or PD's leader, is sick: a Markdown table.

Each row has a new cluster of three stores and three members of PD with default settings. Each kind of call has a client
of its own, also with default settings, that calls in a loop. A cell is its longest time between two successes; ">"
means that service had not returned at the end. "undetermined" is the longest that a call took to raise that error.
A slow sync takes 2 s. Silent connections are all that the process has open; new ones work.
"""

from __future__ import annotations

import argparse
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager
from itertools import pairwise

from bench.faults.sick_faults import FAULTS, inflict, prepare
from bench.harness.flare_cluster import FlareCluster
from bench.harness.reporting import print_markdown

import flaredb
from flaredb.client.txn.cores import txn_core
from flaredb.errors import FlareDBError, UndeterminedError
from flaredb.local import cluster as local
from flaredb.recipes.lease import Lease
from flaredb.status.pd_http import Pd

VICTIMS = ("store", "PD")
READY_S = 60.0
CALM_S = 2.0
PAUSE_S = 0.05
UNFINISHED_S = 2.0
"""A caller whose last success is longer ago at the end counts as not served again."""

Call = Callable[[], object]
"""Raises or returns False if it was not served."""


class Caller:
    """Repeats one kind of call."""

    def __init__(self, call: Call) -> None:
        self._call = call
        self.served_s: list[float] = []
        self.undetermined_s = 0.0

    def run(self, stop: threading.Event) -> None:
        while not stop.wait(PAUSE_S):
            began_s = time.monotonic()
            try:
                if self._call() is not False:
                    self.served_s.append(time.monotonic())
            except UndeterminedError:
                self.undetermined_s = max(self.undetermined_s, time.monotonic() - began_s)
            except FlareDBError:
                continue

    def cell(self, from_s: float, to_s: float) -> str:
        times = [from_s, *(at_s for at_s in self.served_s if from_s < at_s < to_s), to_s]
        gaps = [later - earlier for earlier, later in pairwise(times)]
        return f"{'>' if gaps[-1] > UNFINISHED_S else ''}{max(gaps):.1f}"


def calls_of(address: str, stack: ExitStack) -> dict[str, Call]:
    """The kinds of call, by the names of their columns."""
    get, put, repeat, txn, stamp, watcher, holder = (stack.enter_context(flaredb.connect(address)) for _ in range(7))
    watch = watcher.watch(prefix=b"watched")
    lease = Lease(holder, b"lease", ttl=10)
    lease.take()

    def commit() -> None:
        with txn.transaction() as begun:
            begun.put(b"committed", b"v")

    def timestamp() -> object:
        core = txn_core(stamp._core)
        return stamp._run(core.timestamp(core.now_ms() + core.options.timeout_ms))

    def new_client() -> None:
        with flaredb.connect(address) as db:
            db.get(b"k")

    return {
        "get": lambda: get.get(b"k"),
        "put": lambda: put.put(b"k", b"v"),
        "idempotent put": lambda: repeat.put(b"watched", b"v", idempotent=True),
        "commit": commit,
        "timestamp": timestamp,
        "watch": lambda: watch.next(timeout=1) is not None,
        "lease": lease.renew,
        "new client": new_client,
        "PD's HTTP API": lambda: Pd(address).get("/stores"),
    }


@contextmanager
def started(fault: str) -> Iterator[local.LocalCluster]:
    """A cluster that is ready for the fault."""
    with closing(FlareCluster(pds=3, has_defaults=True)) as cluster:
        prepare(list(cluster.processes.children.values()), fault, cluster.directory)
        with cluster:
            try:
                yield cluster.local
            finally:
                cluster.processes.kill_all()


def measure(victim: str, fault: str, seconds: float) -> dict[str, str]:
    """One row, by column."""
    with started(fault) as cluster, ExitStack() as stack:
        first = cluster.pds[cluster.pd_leader_number(READY_S) - 1]
        address = ",".join(member.ports.address for member in sorted(cluster.pds, key=lambda each: each is not first))
        callers = {name: Caller(call) for name, call in calls_of(address, stack).items()}
        threads, stop = stack.enter_context(ThreadPoolExecutor(len(callers))), threading.Event()
        stack.callback(stop.set)
        running = [threads.submit(caller.run, stop) for caller in callers.values()]
        stop.wait(CALM_S)
        if victim == "PD":
            child = cluster.pds[cluster.pd_leader_number(READY_S) - 1].child
        else:
            child = cluster.stores[cluster.leader_number(b"k", READY_S) - 1].child
        inflict(child, fault)
        from_s = time.monotonic()
        stop.wait(seconds)
        stop.set()
        for each in running:
            each.result()
    undetermined_s = max(caller.undetermined_s for caller in callers.values())
    return {
        "fault": f"{victim}: {fault.replace('-', ' ')}",
        **{name: caller.cell(from_s, from_s + seconds) for name, caller in callers.items()},
        "undetermined": f"{undetermined_s:.1f}" if undetermined_s else "-",
    }


def main(argv: list[str] | None = None) -> None:
    """Print the table, row by row."""
    parser = argparse.ArgumentParser(prog="python -m bench sick", description=__doc__)
    parser.add_argument("--faults", nargs="+", choices=FAULTS, default=FAULTS)
    parser.add_argument("--victims", nargs="+", choices=VICTIMS, default=VICTIMS)
    parser.add_argument("--seconds", type=float, default=12.0, help="how long each fault lasts")
    arguments = parser.parse_args(argv)
    rows = (measure(victim, fault, arguments.seconds) for victim in arguments.victims for fault in arguments.faults)
    print_markdown(rows)
