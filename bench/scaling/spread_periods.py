"""What ``python -m bench spread`` records of its two clusters in each period, and how it reports that."""

import os
import time
from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from statistics import fmean

from bench.applications.orders import Side
from bench.harness.demo import pause
from bench.harness.machine import CLOCK_TICKS, cpu_seconds
from bench.harness.move_rig import MoveRig
from bench.scaling.spread_calls import Callers

MEASURED_PERIODS = 3
"""The last ones of a phase give its rates."""

SETTLING_PERIODS = 1
"""After the last move, clients first have to find the new leaders and connect to them."""

UNUSED_PERIODS_MIN = 8
"""PD gets at least so many while a store has no replica."""

REPLICAS = 3
IDLE_CORES_MIN = 0.15
Clusters = Sequence[tuple[MoveRig, Side | Callers]]


@dataclass(slots=True)
class State:
    """One cluster in one period. The lists have an item for each store; ``usage`` is the used part of its share."""

    regions: int
    usage: list[float]
    leaders: list[int]
    replicas: list[int]
    client_cores: float
    pd_cores: float
    pd_usage: float
    epochs: int
    """The sum of the regions' epochs, which any split, merge or copy changes."""

    rate: float = 0.0
    """Known only once the clients have stopped."""

    def __str__(self) -> str:
        stores = " ".join(f"{each:4.0%}" for each in self.usage)
        return f"{self.rate:8,.1f}, {self.regions:2} regions, {self.pd_usage:4.0%} | {stores}"


@dataclass(frozen=True, slots=True)
class Period:
    """``states``: by the name of the cluster."""

    from_s: float
    to_s: float
    idle_cores: float
    states: dict[str, State]


def _idle_s() -> float:
    allowed = {f"cpu{core}" for core in os.sched_getaffinity(0)}
    lines = map(str.split, Path("/proc/stat").read_text().splitlines())
    return sum(int(fields[4]) + int(fields[5]) for fields in lines if fields[0] in allowed) / CLOCK_TICKS


def observe(clusters: Clusters, share: float, seconds: float) -> Period:
    """Let one period pass."""
    pids = [pid for rig, side in clusters for pid in (*rig.all_pids, *(worker.pid for worker in side.workers))]
    from_s, idle_s, before_s = time.monotonic(), _idle_s(), {pid: cpu_seconds([pid]) for pid in pids}
    pause(seconds)
    took_s = time.monotonic() - from_s
    cores = {pid: (cpu_seconds([pid]) - cpu_s) / took_s for pid, cpu_s in before_s.items()}
    period = Period(from_s, from_s + took_s, (_idle_s() - idle_s) / took_s, {})
    for rig, side in clusters:
        rig.local.check_running()
        regions = rig.regions()
        period.states[side.name] = State(
            len(regions),
            [cores[pid] / share for pid in rig.pids],
            [sum(region.leader_store_id == store.store_id for region in regions) for store in rig.stores],
            [sum(store.store_id in rig.replicas(region) for region in regions) for store in rig.stores],
            sum(cores[worker.pid] for worker in side.workers),
            cores[rig.local.pd.pid],
            cores[rig.local.pd.pid] / share,
            sum(region.meta.region_epoch.version + region.meta.region_epoch.conf_ver for region in regions),
        )
    return period


def has_settled(periods: Sequence[Period]) -> bool:
    """True if no region was split or copied in or just before the measured periods, and no copy is under way."""
    last = [period.states.values() for period in periods[-MEASURED_PERIODS - SETTLING_PERIODS - 1 :]]
    return (
        len(last) > MEASURED_PERIODS + SETTLING_PERIODS
        and len({tuple(state.epochs for state in states) for states in last}) == 1
        and all(sum(state.replicas) == REPLICAS * state.regions for state in last[-1])
        and (len(periods) >= UNUSED_PERIODS_MIN or all(all(state.replicas) for state in last[-1]))
    )


def measured_rates(periods: Sequence[Period]) -> tuple[float, float]:
    """Of the growing cluster and the control, in the last periods."""
    measured = periods[-MEASURED_PERIODS:]
    growing, control = (fmean(period.states[name].rate for period in measured) for name in measured[0].states)
    return growing, control


def print_phase(work: str, periods: Sequence[Period]) -> None:
    """Print each period, and compare both clusters in the last ones."""
    for period in periods:
        print("  " + "    ".join(f"{name} {state}" for name, state in period.states.items()))
    measured = periods[-MEASURED_PERIODS:]
    growing, control = ([period.states[name] for period in measured] for name in measured[0].states)
    rate, control_rate = measured_rates(periods)
    print(
        f"{work}, {len(growing[0].usage)} stores: {rate:,.1f} a second, and {control_rate:,.1f} in the control cluster"
        + (f"; {rate / control_rate:.2f} times as many" if control_rate else "")
    )
    clients = sum(state.client_cores for state in growing + control) / len(measured)
    pds = sum(state.pd_cores for state in growing + control) / len(measured)
    idle = fmean(period.idle_cores for period in measured)
    warning = "; the machine is full, so it may limit the rates and what PD does" if idle < IDLE_CORES_MIN else ""
    print(f"  cores: {clients:.2f} for clients, {pds:.2f} for PD, {idle:.2f} idle{warning}")


def print_scheduling(name: str, rig: MoveRig, since_s: float) -> None:
    """What PD has done since that wall time. Each transfer of a leader is an election too."""
    lines = [line for _, line in rig.log_lines(since_s)]
    operators = Counter(line.fields["operator"] for line in lines if line.event == "operator ended: success")
    terms = {(line.fields["region_id"], line.fields["term"]) for line in lines if line.event == "leader changed"}
    print(f"  {name}: operators: {dict(operators) or 'none'}; elections: {len(terms)}")
    for running in rig.pd.get("/operators"):
        print(f"    still running: {running}")
    idlest = min(rig.pd.stores(), key=lambda store: (store.leaders, store.regions))
    print(f"    {rig.pd.get(f'/why/store/{idlest.id}')['why']}")
    for region in rig.regions():
        print(f"    store {region.leader_store_id} leads {region.range_text}")
