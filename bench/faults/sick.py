"""Seconds without service while the leading store, or PD's leader, is sick: a Markdown table.

Each row has a new cluster of three stores and three members of PD with default settings. Each kind of call has a client
of its own, also with default settings, that calls in a loop. A cell is its longest time between two successes; ">"
means that service had not returned at the end. "undetermined" is the longest that a call took to raise that error.
A slow sync takes 2 s. Silent connections are all that the process has open; new ones work.

The faults of links need root and iproute2. Crippled: the leading store's host has 2 Mbit/s to the others, while four
more clients put values of 256 kB; writes count as served only once the store has lost its leadership. Cut off: the
clients and that host cannot reach the host of PD's leader. --faults and --victims choose the rows.
"""

import argparse
import multiprocessing
import os
import sys
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ProcessPoolExecutor, ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager
from functools import partial
from itertools import pairwise, product

from bench.faults.network_clusters import LEADER
from bench.faults.sick_faults import FAULTS, inflict, prepare
from bench.faults.sick_links import CRIPPLED, LINK_FAULTS, inflict_on_links, started_on_hosts
from bench.harness.flare_cluster import FlareCluster
from bench.harness.reporting import print_markdown

import flaredb
from flaredb._sync.recipes.lease import Lease
from flaredb.client.txn.cores import txn_core
from flaredb.errors import FlareDBError, UndeterminedError
from flaredb.local import cluster as local
from flaredb.status.pd_http import Pd

VICTIMS = ("store", "PD")
WRITING = ("put", "idempotent put", "commit", "watch", "lease")
READY_S = 60.0
CALM_S = 2.0
PAUSE_S = 0.05
LARGE_WRITERS, LARGE_BYTES, LARGE_PAUSE_S = 4, 256_000, 0.5
UNFINISHED_S = 2.0
"""A caller whose last success is longer ago at the end counts as not served again."""

Call = Callable[[], object]
"""Raises or returns False if it was not served."""


class Caller:
    """Repeats one kind of call."""

    def __init__(self, call: Call, pause_s: float = PAUSE_S) -> None:
        self._call, self._pause_s = call, pause_s
        self.served_s: list[float] = []
        self.undetermined_s = 0.0

    def run(self, stop: threading.Event) -> None:
        while not stop.wait(self._pause_s):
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
        with flaredb.Database(txn).transaction() as begun:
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


def observe(callers: list[Caller], begin_fault: Callable[[], None], seconds: float) -> float:
    """Run the callers before and during a fault. Returns when it began."""
    stop = threading.Event()
    with ThreadPoolExecutor(len(callers)) as threads:
        running = [threads.submit(caller.run, stop) for caller in callers]
        try:
            stop.wait(CALM_S)
            begin_fault()
            from_s = time.monotonic()
            stop.wait(seconds)
        finally:
            stop.set()
    for each in running:
        each.result()
    return from_s


def measure(victim: str, fault: str, seconds: float) -> dict[str, str]:
    """One row, by column."""
    with started(fault) as cluster, ExitStack() as stack:

        def begin_fault() -> None:
            if victim == "PD":
                inflict(cluster.pds[cluster.pd_leader_number(READY_S) - 1].child, fault)
            else:
                inflict(cluster.stores[cluster.leader_number(b"k", READY_S) - 1].child, fault)

        first = cluster.pds[cluster.pd_leader_number(READY_S) - 1]
        address = ",".join(member.ports.address for member in sorted(cluster.pds, key=lambda each: each is not first))
        callers = {name: Caller(call) for name, call in calls_of(address, stack).items()}
        from_s = observe([*callers.values()], begin_fault, seconds)
    return row_of(victim, fault, callers, from_s, seconds)


def measure_links(victim: str, fault: str, seconds: float) -> dict[str, str]:
    """The same for a fault of links. It leaves this process in a network namespace."""
    with started_on_hosts() as cluster, ExitStack() as stack:
        callers = {name: Caller(call) for name, call in calls_of(cluster.url, stack).items()}
        store_id, others = cluster.store_id(LEADER), []
        handover = Caller(lambda: cluster.regions()[0].leader_store_id != store_id)
        if fault == CRIPPLED:
            clients = (stack.enter_context(flaredb.connect(cluster.url)) for _ in range(LARGE_WRITERS))
            others = [Caller(partial(db.put, b"large", os.urandom(LARGE_BYTES)), LARGE_PAUSE_S) for db in clients]
            others.append(handover)
        begin_fault = partial(inflict_on_links, cluster.network, fault, stack)
        from_s = observe([*callers.values(), *others], begin_fault, seconds)
    if fault == CRIPPLED:
        handed_s = min(handover.served_s, default=from_s + seconds)
        for name in WRITING:
            callers[name].served_s = [at_s for at_s in callers[name].served_s if at_s >= handed_s]
    return row_of(victim, fault, callers, from_s, seconds)


def rows_of(victims: list[str], faults: list[str], seconds: float) -> Iterator[dict[str, str]]:
    """The chosen rows, without those that this machine cannot measure."""
    for victim, fault in product(victims, faults):
        if fault not in LINK_FAULTS:
            yield measure(victim, fault, seconds)
        elif LINK_FAULTS[fault] == victim:
            with ProcessPoolExecutor(1, multiprocessing.get_context("spawn")) as process:
                try:
                    yield process.submit(measure_links, victim, fault, seconds).result()
                except SystemExit as error:
                    print(f"{fault} is left out: {error}", file=sys.stderr)


def row_of(victim: str, fault: str, callers: dict[str, Caller], from_s: float, seconds: float) -> dict[str, str]:
    """The cells of a fault that began at ``from_s``."""
    undetermined_s = max(caller.undetermined_s for caller in callers.values())
    return {
        "fault": f"{victim}: {fault.replace('-', ' ')}",
        **{name: caller.cell(from_s, from_s + seconds) for name, caller in callers.items()},
        "undetermined": f"{undetermined_s:.1f}" if undetermined_s else "-",
    }


def main(argv: list[str] | None = None) -> None:
    """Print the table, row by row."""
    parser = argparse.ArgumentParser(prog="python -m bench sick", description=__doc__)
    parser.add_argument("--faults", nargs="+", choices=[*FAULTS, *LINK_FAULTS], default=[*FAULTS, *LINK_FAULTS])
    parser.add_argument("--victims", nargs="+", choices=VICTIMS, default=VICTIMS)
    parser.add_argument("--seconds", type=float, default=12.0, help="how long each fault lasts")
    arguments = parser.parse_args(argv)
    print_markdown(rows_of(arguments.victims, arguments.faults, arguments.seconds))
