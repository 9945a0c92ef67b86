"""Real clusters, with optimisations on and off, get the same calls in turns."""

import json
import math
import os
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from itertools import count, cycle
from pathlib import Path
from statistics import median
from typing import NamedTuple
from unittest.mock import patch

from bench.ab.relay import relay
from bench.ab.switches import source_without
from bench.ab.timed_calls import LOADS, Load
from bench.faults.sick_faults import delay_syncs, prepare
from bench.harness.demo import await_true
from bench.harness.move_rig import MoveRig
from bench.harness.reporting import in_turns

from flaredb.status.pd_http import PdRefused
from flaredb.txn.rows import encode_key

WARM_UP_SHARE = 0.1
SCHEDULE = {"merge-schedule-limit": 0}

Off = tuple[str, ...]


class Round(NamedTuple):
    """One side's turn: its duration, the CPU time of PD and the stores meanwhile, and the duration of each call."""

    seconds: float
    cpu_s: float
    calls_ms: list[float]


def _cpu_s(pids: list[int]) -> float:
    """From Linux's CPU clocks of these processes. The ticks in /proc are too coarse for a round."""
    return sum(time.clock_gettime(~pid << 3 | 2) for pid in pids)


def _place_leaders(cluster: MoveRig) -> None:
    """The stores lead the regions in turn, so that all sides have the same layout."""
    cluster.hold_still()
    store_ids = sorted(cluster.replicas(cluster.regions()[0]))

    def are_placed() -> bool:
        wrong = [(each, to) for each, to in zip(cluster.regions(), cycle(store_ids)) if each.leader_store_id != to]
        for region, to in wrong:
            with suppress(PdRefused):
                cluster.pd.post("/operators", {"name": "transfer-leader", "region_id": region.id, "to_store_id": to})
        return not wrong

    await_true(are_placed, 60, "the leaders are in place")


@contextmanager
def _cluster(load: Load) -> Iterator[MoveRig]:
    split_keys = ["hex:" + encode_key(bound).hex() for bound in sorted(load.bounds)]
    cluster = MoveRig(load.stores, split_keys, stores_config={}, schedule=SCHEDULE, has_defaults=True)
    if load.sync_ms:
        prepare(cluster.children, "slow-sync", cluster.directory)
    with cluster:
        _place_leaders(cluster)
        for store, sync_ms in zip(sorted(cluster.stores, key=lambda each: each.store_id), load.sync_ms, strict=False):
            delay_syncs(store.child, sync_ms)
        yield cluster


@contextmanager
def _side(name: str, off: Off, delay_ms: int, seed: int) -> Iterator[Callable[[], Round]]:
    """Start a cluster and its client. Yields the function that runs a round."""
    load, numbers = LOADS[name], count(1)
    with ExitStack() as stack:
        source = source_without(off, Path(stack.enter_context(tempfile.TemporaryDirectory())) / "source")
        with patch.dict(os.environ, PYTHONPATH=str(source)):
            cluster = stack.enter_context(_cluster(load))
            addresses = [cluster.pd_address, *(store.ports.address for store in cluster.stores)]
            relays = {address: stack.enter_context(relay(address, delay_ms)) for address in addresses if delay_ms}
            words = ["-P", "-m", "bench.ab.timed_calls", name, json.dumps([cluster.url, seed, relays])]
            client = subprocess.Popen([sys.executable, *words], stdin=subprocess.PIPE, stdout=subprocess.PIPE)
            stack.enter_context(client)

        def ask_client(order: bytes) -> bytes:
            assert client.stdin
            assert client.stdout
            os.write(client.stdin.fileno(), order)
            if not (line := client.stdout.readline()):
                raise SystemExit(f"the client has ended with status {client.wait()}")
            return bytes(line)

        def run_round() -> Round:
            ask_client(b"prepare\n")
            began_s, began_cpu_s = time.perf_counter(), _cpu_s(cluster.all_pids)
            load.operate(cluster, next(numbers))
            calls_ms = json.loads(ask_client(b"call\n"))
            return Round(time.perf_counter() - began_s, _cpu_s(cluster.all_pids) - began_cpu_s, calls_ms)

        yield run_round


def measure(load: str, sides: Sequence[Off], delay_ms: int, seed: int, rounds: int) -> list[list[Round]]:
    """The rounds of each side. ``delay_ms`` is added to the clients' round trips."""
    warm_up = math.ceil(rounds * WARM_UP_SHARE)
    with ExitStack() as stack:
        started = [stack.enter_context(_side(load, off, delay_ms, seed)) for off in sides]
        runs = in_turns(started, warm_up + rounds, lambda run_round: run_round())
    return [its[warm_up:] for its in runs.values()]


def ratio(above: Sequence[Round], below: Sequence[Round], figure: str) -> tuple[float, float, float]:
    """The median of the rounds' ratios, and its 95% confidence interval by the sign test, from six rounds on."""
    ratios = sorted(getattr(one, figure) / getattr(other, figure) for one, other in zip(above, below, strict=True))
    outside = max(math.floor((len(ratios) - 1 - 1.96 * math.sqrt(len(ratios))) / 2), 0)
    return median(ratios), ratios[outside], ratios[-1 - outside]
