"""The application of ``python -m bench orders`` on a cluster that grows, and on a control cluster that does not.

Both run at the same time, so a change in the machine's speed affects them alike.
"""

from __future__ import annotations

import time
from collections.abc import Callable
from contextlib import ExitStack
from dataclasses import dataclass

from bench.applications.orders import Side, check_books, load
from bench.applications.workers import SOURCE
from bench.harness.demo import pause
from bench.harness.machine import cpu_seconds
from bench.harness.move_rig import MoveRig
from bench.scaling.cpu_shares import CpuShares

LAYOUTS = {"orders-tenants": "tenants", "orders-tables": "tables"}
WORKERS_PER_WAREHOUSE = 2
PERIOD_S = 15
MEASURED_PERIODS = 3
"""The last ones of a phase give its rates."""


@dataclass(frozen=True, slots=True)
class Period:
    """``states``: for each cluster, its regions and the load of its stores."""

    from_s: float
    to_s: float
    states: list[str]


class Comparison:
    """Two clusters under the same load."""

    def __init__(self, growing: MoveRig, control: MoveRig, shares: CpuShares, patience: float) -> None:
        self._rigs = {"growing": growing, "control": control}
        self._shares = shares
        self._period_s = PERIOD_S * patience

    def run(self, work: str, warehouses: int, periods: list[int], grow: Callable[[], None]) -> None:
        """Print each period, and the ratio of both phases. ``periods``: how many before and after ``grow``."""
        role = {"layout": LAYOUTS[work], "warehouses": warehouses}
        with ExitStack() as stack:
            sides = [
                Side(stack, name, SOURCE, WORKERS_PER_WAREHOUSE * warehouses, url=f"flaredb://{rig.pd_address}", **role)
                for name, rig in self._rigs.items()
            ]
            load(sides)
            for side in sides:
                for store in self._rigs[side.name].local.stores:
                    self._shares.limit(store.child.pid)
                side.start()
            phases = {len(self._rigs["growing"].local.stores): [self._period() for _ in range(periods[0])]}
            grow()
            phases[len(self._rigs["growing"].local.stores)] = [self._period() for _ in range(periods[1])]
            for side in sides:
                side.stop()
            self._print(work, sides, phases)
            self._shares.lift()
            check_books(sides)
            print(f"{work}: the books balance", flush=True)

    def _period(self) -> Period:
        pids = {rig: [store.child.pid for store in rig.local.stores] for rig in self._rigs.values()}
        from_s, before_s = time.monotonic(), {pid: cpu_seconds([pid]) for each in pids.values() for pid in each}
        pause(self._period_s)
        to_s = time.monotonic()
        allowed_s = (to_s - from_s) * self._shares.share
        used = {pid: f"{(cpu_seconds([pid]) - cpu_s) / allowed_s:4.0%}" for pid, cpu_s in before_s.items()}
        states = [f"{len(rig.regions()):2} regions, {' '.join(used[pid] for pid in pids[rig])}" for rig in pids]
        return Period(from_s, to_s, states)

    def _print(self, work: str, sides: list[Side], phases: dict[int, list[Period]]) -> None:
        print(f"{work}, every {self._period_s:g} s: transactions a second, regions, and each store's use of its share")
        for stores, periods in phases.items():
            for period in periods:
                cells = (
                    f"{side.name} {side.rate(period.from_s, period.to_s):5.1f}, {state}"
                    for side, state in zip(sides, period.states, strict=True)
                )
                print("  {:<60}{}".format(*cells))
            measured = periods[-MEASURED_PERIODS:]
            growing, control = (side.rate(measured[0].from_s, measured[-1].to_s) for side in sides)
            ratio = f"; {growing / control:.2f} times as many" if control else ""
            print(f"{work}, {stores} stores: {growing:.1f} a second, and {control:.1f} in the control cluster{ratio}")
        for side in sides:
            side.print_calls()
        for region in self._rigs["growing"].regions():
            print(f"  store {region.leader_store_id} leads {region.range_text}")
