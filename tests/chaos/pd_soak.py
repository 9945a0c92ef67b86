"""PD's leader killed, cut off and paused: ``python -m tests.chaos.pd_soak --kills 50 --cuts 20 --pauses 20``.

Three members with default settings, and a store. Meanwhile each member is asked for timestamps, ids are taken, and
official clients read and write, old ones and new ones. Each call has 5 s (``--call-seconds``), in which the program
tries again. Exit status 1: a timestamp was not above all that were known when it was asked for, an id came twice, or a
call took longer.
"""

import argparse
import os
import random
import signal
import sys
import tempfile
import threading
import time
import tomllib
from collections.abc import Callable, Sequence
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import grpc
from bench.harness.official_client import connected

from flaredb.local.cluster import LocalCluster, PdProcess, pd_name
from flaredb.local.plan import private_plan
from flaredb.local.ports import HOST, PortPicker
from flaredb.local.probe import Probe
from flaredb.local.processes import Processes
from flaredb.local.waiting import pause
from flaredb.server.settings.toml_file import dump_toml, merge
from flaredb.wire.pb import pdpb_pb2
from flaredb.wire.services import PD_METHODS
from tests.chaos.links import Links

PATIENCE_S = 60.0
CALL_S_MAX = 5.0
ID_S_MAX = 1.5
"""Time of one attempt to take an id, which may go to a member that is paused or cut off."""
DEFAULTS = {"tick-interval": "100ms", "election-interval": "1s"}
FAULT_S = (1.0, 4.0)
"""How long a cut or a pause lasts."""

REST_S = (1.5, 3.0)
"""Between two faults: the official client looks for a new leader once a second at most."""


class Judge:
    """What all who ask have seen, and what must not be."""

    def __init__(self, call_s_max: float) -> None:
        self._call_s_max = call_s_max
        self._lock = threading.Lock()
        self.newest = 0
        """The largest timestamp."""

        self._ids: set[int] = set()
        self._under_way: set[threading.Event] = set()
        self.counts: dict[str, int] = {}
        self.slowest_s = 0.0
        self.wrong: list[str] = []

    def timestamp(self, stamp: int, floor: int, asked: str) -> None:
        """Note a timestamp that was asked for when ``floor`` was known."""
        with self._lock:
            self._count("timestamps")
            if stamp <= floor:
                self.wrong.append(f"{asked} gave the timestamp {stamp}, but {floor} was known before")
            self.newest = max(self.newest, stamp)

    def allocated(self, number: int) -> None:
        """Note an id."""
        with self._lock:
            self._count("ids")
            if number in self._ids:
                self.wrong.append(f"the id {number} came twice")
            self._ids.add(number)

    def timed(self, what: str, work: Callable[[], Any]) -> None:
        """Do what a client does; it has ``call_s_max`` seconds."""
        began_s = time.monotonic()
        errors, ended = [], threading.Event()
        with self._lock:
            self._under_way.add(ended)
        while True:
            try:
                work()
                break
            except Exception as error:  # the official client's errors have no common base class
                errors.append(str(error)[:300])
            if time.monotonic() - began_s > self._call_s_max:
                break
            pause()
        took_s = time.monotonic() - began_s
        with self._lock:
            self._count(what)
            if errors:
                self._count(f"{what}, tried again")
            self.slowest_s = max(self.slowest_s, took_s)
            if took_s > self._call_s_max:
                self.wrong.append(f"{time.strftime('%H:%M:%S')} {what} took {took_s:.1f} s {errors[-1:]}")
            self._under_way.remove(ended)
        ended.set()

    def await_calls(self) -> None:
        """Wait for the calls under way, so that none meets two faults: the limit is that of one failover."""
        with self._lock:
            calls = list(self._under_way)
        for ended in calls:
            if not ended.wait(PATIENCE_S):
                self.wrong.append("a call never ended")

    def _count(self, what: str) -> None:
        self.counts[what] = self.counts.get(what, 0) + 1


class Askers:
    """Threads that use PD until ``stop``."""

    def __init__(self, cluster: LocalCluster, cluster_id: int, judge: Judge) -> None:
        self._addresses = [member.ports.address for member in cluster.pds]
        self._header = pdpb_pb2.RequestHeader(cluster_id=cluster_id)
        self._judge = judge
        self._is_over = threading.Event()
        self._chance = random.Random(cluster_id)
        works = [lambda address=address: self._take_timestamps(address) for address in self._addresses]
        works += [self._take_id, self._use_new_client, self._use_old_client, self._use_transactions]
        self._threads = [threading.Thread(target=self._repeat, args=(work,)) for work in works]

    def start(self) -> None:
        """Begin to ask."""
        for thread in self._threads:
            thread.start()

    def stop(self) -> None:
        """Wait until nobody asks any more."""
        self._is_over.set()
        for thread in self._threads:
            thread.join(PATIENCE_S)

    def _repeat(self, work: Callable[[], None]) -> None:
        while not self._is_over.wait(0.02):
            work()

    def _take_timestamps(self, address: str) -> None:
        """One stream to one member, until it refuses."""
        method = PD_METHODS["Tso"]
        floor = 0

        def requests() -> Any:
            nonlocal floor
            while not self._is_over.is_set():
                floor = self._judge.newest
                yield pdpb_pb2.TsoRequest(header=self._header, count=1)
                answered.wait(PATIENCE_S)
                answered.clear()

        answered = threading.Event()
        with grpc.insecure_channel(address) as channel:
            call = channel.stream_stream(method.path, method.request.SerializeToString, method.response.FromString)
            try:
                for response in call(requests(), timeout=PATIENCE_S):
                    stamp = response.timestamp
                    self._judge.timestamp((stamp.physical << 18) + stamp.logical, floor, address)
                    pause()
                    answered.set()
            except grpc.RpcError:
                answered.set()

    def _take_id(self) -> None:
        def take() -> None:
            with grpc.insecure_channel(self._chance.choice(self._addresses)) as channel:
                call = channel.unary_unary(method.path, method.request.SerializeToString, method.response.FromString)
                self._judge.allocated(call(pdpb_pb2.AllocIDRequest(header=self._header), timeout=ID_S_MAX).id)

        method = PD_METHODS["AllocID"]
        self._judge.timed("taking an id", take)

    def _use_new_client(self) -> None:
        def use() -> None:
            with connected(",".join(self._addresses)) as client:
                client.put(b"new", b"value")

        self._judge.timed("a new client", use)

    def _use_old_client(self) -> None:
        with connected(",".join(self._addresses)) as client:
            while not self._is_over.wait(0.02):
                self._judge.timed("a client that knows its region", lambda: client.get(b"old"))

    def _use_transactions(self) -> None:
        def use() -> None:
            transaction = client.begin(pessimistic=False)
            transaction.put(b"transaction", b"value")
            transaction.commit()

        with connected(",".join(self._addresses), "TransactionClient") as client:
            while not self._is_over.wait(0.02):
                self._judge.timed("a transaction", use)


def lead_through_links(cluster: LocalCluster, stack: ExitStack) -> Links:
    """Let the members reach each other through proxies only."""
    links = stack.enter_context(
        Links(
            {("peer", n): pd.ports.peer for n, pd in enumerate(cluster.pds, 1)}, lambda n: cluster.pds[n - 1].child.pid
        )
    )
    urls = [f"http://{HOST}:{links.ports['peer', number]}" for number in range(1, len(cluster.pds) + 1)]
    group = ",".join(f"{pd_name(index)}={url}" for index, url in enumerate(urls))
    for index, url in enumerate(urls):
        path = cluster.directory / f"{pd_name(index)}.toml"
        changes = DEFAULTS | {"advertise-peer-urls": url, "initial-cluster": group}
        path.write_text(dump_toml(merge(tomllib.loads(path.read_text()), changes)))
    return links


def play(fault: str, leader: PdProcess, number: int, links: Links, chance: random.Random) -> None:
    """Hurt the leader, and bring it back."""
    if fault == "kill":
        leader.child.kill()
        pause(chance.choice((0.01, 2.0)))
        leader.child.start()
    elif fault == "cut":
        to_it, from_it = links.around(number)
        with links.cut(chance.choice((to_it + from_it, to_it + from_it, to_it, from_it))):
            pause(chance.uniform(*FAULT_S))
    else:
        os.kill(leader.child.pid, signal.SIGSTOP)
        pause(chance.uniform(*FAULT_S))
        os.kill(leader.child.pid, signal.SIGCONT)


def main(options: Sequence[str] | None = None) -> int:
    """Play all faults in a random order, and tell what was seen."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--kills", type=int, default=50)
    parser.add_argument("--cuts", type=int, default=20)
    parser.add_argument("--pauses", type=int, default=20)
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--call-seconds", type=float, default=CALL_S_MAX)
    arguments = parser.parse_args(options)
    chance, judge = random.Random(arguments.seed), Judge(arguments.call_seconds)
    faults = ["kill"] * arguments.kills + ["cut"] * arguments.cuts + ["pause"] * arguments.pauses
    chance.shuffle(faults)
    with ExitStack() as stack:
        scratch = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        processes = stack.enter_context(Processes(scratch))
        cluster = LocalCluster(scratch, private_plan(1, (), PortPicker(), 3), processes)
        links = lead_through_links(cluster, stack)
        cluster.start()
        cluster.wait_serving(PATIENCE_S)
        with Probe(cluster.plan.pd_address) as probe:
            askers = Askers(cluster, probe._header().cluster_id, judge)
        askers.start()
        stack.callback(askers.stop)
        for played, fault in enumerate(faults, 1):
            number = cluster.pd_leader_number(PATIENCE_S)
            leader = cluster.pds[number - 1]
            play(fault, leader, number, links, chance)
            leader.child.wait_ready(PATIENCE_S)
            cluster.pd_leader_number(PATIENCE_S)
            pause(chance.uniform(*REST_S))
            judge.await_calls()
            print(
                f"{time.strftime('%H:%M:%S')} {played}/{len(faults)} {fault} {leader.name}, {len(judge.wrong)} wrong",
                flush=True,
            )
        askers.stop()
    print(", ".join(f"{count:,} x {what}" for what, count in sorted(judge.counts.items())))
    print(f"the slowest client waited {judge.slowest_s:.1f} s")
    print("\n".join(judge.wrong) or "nothing went wrong")
    return 1 if judge.wrong else 0


if __name__ == "__main__":
    sys.exit(main())
