"""What happens to a modelled cluster. Each scenario returns its model and one figure, which its docstring explains."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, replace
from random import Random

from bench.placement.model import Host, Model
from bench.placement.workloads import WORKS, single_rows

HOUR_S = 3_600
Result = tuple[Model, float]


@dataclass(frozen=True, slots=True)
class Setup:
    """A cluster and its workload."""

    hosts: tuple[Host, ...]
    work: str = "mixed"
    seed: int = 1
    callers: int = 0
    mib: int = 800
    has_proxies: bool = True

    @property
    def stores(self) -> int:
        """Of all hosts."""
        return sum(host.stores for host in self.hosts)

    @property
    def spread_s(self) -> int:
        """The time that PD gets to spread a load."""
        return 180 if self.stores <= 12 else 300 if self.stores <= 48 else 480

    def started(self) -> Model:
        """One region, whose load begins now."""
        model = Model(self.hosts, self.mib, seed=self.seed)
        model.start(WORKS[self.work], self.callers, has_proxies=self.has_proxies)
        return model


def layout(hosts: int, stores: int, *, zones: bool = False, share: float = 1.0) -> tuple[Host, ...]:
    """Equal hosts. They take three zones in turn, or five if that leaves the three unequal."""
    names = "abc" if hosts % 3 == 0 else "abcde"
    return tuple(Host(stores, names[at % len(names)] * zones, share=share) for at in range(hosts))


def drawn(seed: int) -> Setup:
    """Hosts of different sizes and speeds, and a workload."""
    rng = Random(seed)
    hosts = layout(rng.choice((3, 4, 5, 6)), rng.randint(2, 5), zones=rng.random() < 0.5)
    hosts = tuple(replace(host, stores=host.stores + rng.randrange(2), speed=rng.uniform(0.7, 1.2)) for host in hosts)
    return Setup(hosts, rng.choice(("gets", "puts", "mixed", "tenants")), seed, mib=rng.choice((20, 200, 1_000)))


def _spread(model: Model, setup: Setup) -> Result:
    model.serve(setup.spread_s - 15)
    return model, model.serve(15) / model.even_rate()


def ramp(setup: Setup) -> Result:
    """From one region: the rate after 3 minutes (5 above 12 stores, 8 above 48) ÷ that of an even spread."""
    return _spread(setup.started(), setup)


def pause(setup: Setup, seconds: int = 300) -> Result:
    """The first minute after five without load, in which PD got a new leader ÷ the minute before."""
    model = ramp(setup)[0]
    before, model.demand = model.serve(60), 0
    model.serve(seconds / 3)
    model.restart_pd()
    model.serve(seconds * 2 / 3)
    model.demand = float("inf")
    return model, model.serve(60) / before


def night(setup: Setup) -> Result:
    """The same for ten hours without load."""
    return pause(setup, 10 * HOUR_S)


def daily(setup: Setup, hour_s: int = 60) -> Result:
    """Three days of 24 minutes, each a peak, a tenth of it and a few transfers: copies from day 2 ÷ the database."""
    model = Model(setup.hosts, setup.mib, seed=setup.seed)
    for day in range(3):
        model.start(WORKS[setup.work], setup.callers, has_proxies=setup.has_proxies)
        model.demand = model.serve(8 * hour_s) / 10
        model.serve(8 * hour_s)
        model.demand = float("inf")
        model.start(WORKS["transfers"], 4, has_proxies=setup.has_proxies)
        model.serve(8 * hour_s)
        if not day:
            model.copied_mib = 0
    return model, model.copied_mib / model.mib


def dip(setup: Setup) -> Result:
    """From one region: the lowest rate of the first two minutes ÷ the rate before the first split."""
    model = setup.started()
    alone = model.serve(6)
    return model, min(model.serve(3) for _ in range(38)) / alone


def warm(setup: Setup) -> Result:
    """Each store leads 40 regions of 600 MiB, and only those of one get requests: the rate ÷ the best possible."""
    count = 40 * setup.stores
    model = Model(setup.hosts, 600 * count, count, setup.seed)
    model.serve(30)
    regions = sorted(model.regions.values(), key=lambda made: made.region.start_key)
    draw = single_rows(0.2, [made.leader.store_id == 1 for made in regions])
    model.start(draw, setup.callers, has_proxies=setup.has_proxies)
    model.serve(300)  # for the copies
    return _spread(model, setup)


def slow_host(setup: Setup) -> Result:
    """The first host has half the speed: the rate ÷ the best possible."""
    return ramp(replace(setup, hosts=(replace(setup.hosts[0], speed=0.5), *setup.hosts[1:])))


def host_down(setup: Setup) -> Result:
    """The load begins when the first host has been down for 12 minutes: the rate ÷ the best possible."""
    model = Model(setup.hosts, setup.mib, seed=setup.seed)
    for store_id in range(1, setup.hosts[0].stores + 1):
        model.kill(store_id)
    model.serve(720)
    model.start(WORKS[setup.work], setup.callers, has_proxies=setup.has_proxies)
    return _spread(model, setup)


def growth(setup: Setup) -> Result:
    """The rate ÷ that of three stores with as many callers."""
    model = ramp(setup)[0]
    three = tuple(replace(host, stores=1) for host in setup.hosts[:3])
    return model, model.rate / ramp(replace(setup, hosts=three, callers=model.callers))[0].serve(45)


def steady(setup: Setup, seconds: int = HOUR_S) -> Result:
    """Ten minutes after the spread begins an hour with a new leader of PD: its copies ÷ the size of the database."""
    model = ramp(setup)[0]
    model.serve(seconds / 6)
    model.copied_mib = 0
    model.serve(seconds / 2)
    model.restart_pd()
    model.serve(seconds / 2)
    return model, model.copied_mib / model.mib


SCENARIOS: dict[str, Callable[[Setup], Result]] = {
    each.__name__: each for each in (ramp, pause, night, daily, dip, warm, slow_host, host_down, growth, steady)
}
