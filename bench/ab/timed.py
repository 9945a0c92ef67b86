"""Rate and latency on real processes. Two clusters, with an optimisation on and off, get the same calls in turns."""

from __future__ import annotations

import json
import math
import os
import subprocess
import sys
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from itertools import cycle
from statistics import median
from typing import NamedTuple

from bench.ab.real_workloads import real_cluster
from bench.ab.relay import relay
from bench.ab.switches import source_without
from bench.ab.timed_calls import LOADS
from bench.ab.workloads import Off
from bench.harness.demo import await_true
from bench.harness.move_rig import MoveRig
from bench.harness.reporting import in_turns

from flaredb.status.pd_http import PdRefused

WARM_UP_ROUNDS = 4


class Round(NamedTuple):
    """The duration of one side's turn, and of each of its calls."""

    seconds: float
    calls_ms: list[float]


def _place_leaders(cluster: MoveRig) -> None:
    """The stores lead the regions in turn, so that both sides have the same layout."""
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
def _side(load: str, off: Off, delay_ms: int, seed: int) -> Iterator[Callable[[], Round]]:
    """Start a cluster and its client. Yields the function that runs a round."""
    with real_cluster(off, 3, LOADS[load].bounds) as cluster, ExitStack() as stack:
        _place_leaders(cluster)
        addresses = [cluster.pd_address, *(store.ports.address for store in cluster.stores)]
        rate = LOADS[load].mbit_per_s
        relays = {address: stack.enter_context(relay(address, delay_ms, rate)) for address in addresses if delay_ms}
        command = [sys.executable, "-P", "-m", "bench.ab.timed_calls", load, json.dumps([cluster.url, seed, relays])]
        environment = os.environ | {"PYTHONPATH": str(source_without(off, cluster.directory / "client"))}
        with subprocess.Popen(command, env=environment, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as client:

            def run_round() -> Round:
                assert client.stdin
                assert client.stdout
                os.write(client.stdin.fileno(), b"\n")
                if not (line := client.stdout.readline()):
                    raise SystemExit(f"the client has ended with status {client.wait()}")
                return Round(*json.loads(line))

            yield run_round


def measure(load: str, off: Off, delay_ms: int, seed: int, rounds: int) -> tuple[list[Round], list[Round]]:
    """The rounds with everything on, and those without ``off``. ``delay_ms`` is added to the client's round trips."""
    with _side(load, (), delay_ms, seed) as with_all, _side(load, off, delay_ms, seed) as without:
        runs = in_turns((with_all, without), WARM_UP_ROUNDS + rounds, lambda run_round: run_round())
    return runs[with_all][WARM_UP_ROUNDS:], runs[without][WARM_UP_ROUNDS:]


def rate_and_latency(rounds: Sequence[Round]) -> tuple[float, float, float]:
    """Calls per second, and the milliseconds of the median and of the longest call."""
    calls_ms = [call_ms for each in rounds for call_ms in each.calls_ms]
    return len(calls_ms) / sum(each.seconds for each in rounds), median(calls_ms), max(calls_ms)


def speed_up(on: Sequence[Round], off: Sequence[Round]) -> tuple[float, float, float]:
    """The median ratio of the rounds' rates, and its 95% confidence interval by the sign test, from six rounds on."""
    ratios = sorted(slow.seconds / fast.seconds for fast, slow in zip(on, off, strict=True))
    outside = max(math.floor((len(ratios) - 1 - 1.96 * math.sqrt(len(ratios))) / 2), 0)
    return median(ratios), ratios[outside], ratios[-1 - outside]
