"""What happens to a modelled cluster. Each scenario returns its model and one figure, which its docstring explains."""

from collections.abc import Callable
from dataclasses import dataclass, replace
from random import Random

from bench.placement.model import Host, Model
from bench.placement.workloads import WORKS, single_rows

from flaredb.model.ids import StoreId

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


def relief(setup: Setup) -> Result:
    """One caller's inserts keep the leader busy before the load begins: the most seconds until a split, in 8 tries."""
    longest_s = 0.0
    for attempt in range(8):
        model = Model(setup.hosts, setup.mib, seed=setup.seed + attempt)
        model.start(WORKS["inserts"], 1)
        model.serve(3 + 3 * attempt)
        model.start(WORKS[setup.work], setup.callers, has_proxies=setup.has_proxies)
        began_ms = model.now_ms
        while len(model.regions) == 1 and model.now_ms < began_ms + 60_000:
            model.serve(1.5)
        longest_s = max(longest_s, (model.now_ms - began_ms) / 1000)
    return model, longest_s


def pause(setup: Setup, seconds: int = 240) -> Result:
    """The first minute after four without load, in which PD got a new leader ÷ the minute before."""
    model = ramp(setup)[0]
    before, model.demand = model.serve(60), 0
    model.serve(seconds / 3)
    model.restart_pd()
    model.serve(seconds * 2 / 3)
    model.demand = float("inf")
    return model, model.serve(60) / before


def returning(setup: Setup) -> Result:
    """A peak of twice one region's rate returns after eight minutes: its first minute ÷ the offered load."""
    model = setup.started()
    peak = model.demand = 2 * model.serve(3)
    model.serve(360)
    model.demand = 0
    model.serve(480)
    model.demand, model.copied_mib = peak, 0
    return model, model.serve(60) / peak


def imports(setup: Setup, rests_s: tuple[int, ...] = (1_800, 600)) -> Result:
    """Two imports of six minutes, half an hour apart: four callers' rate ten minutes later ÷ their rate before."""
    model = Model(setup.hosts, setup.mib, seed=setup.seed)
    model.start(WORKS[setup.work], 4)
    before = model.serve(9)
    for rest_s in rests_s:
        model.start(WORKS["puts"], setup.callers)
        model.serve(360)
        model.start(WORKS[setup.work], 4)
        model.serve(rest_s)
    return model, model.rate / before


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


def absent(setup: Setup) -> Result:
    """A region gets 90 % of the load while a store without a replica of it is down: the rate ÷ that of one region."""
    count, alone = 2 * setup.stores, setup.started().serve(3)
    model = Model(setup.hosts, 300 * count, count, setup.seed)
    model.start(single_rows(0.2), setup.callers, has_proxies=setup.has_proxies)
    model.demand = alone
    model.serve(60)
    hot = sorted(model.regions.values(), key=lambda made: made.region.start_key)[2].region
    model.kill(max(at for at, mib in model.sizes().items() if mib and not hot.peer_on(StoreId(at))))
    model.serve(30)
    weights = [9 * (at == 2) + 1 / count for at in range(count)]
    model.start(single_rows(0.2, weights), setup.callers, has_proxies=setup.has_proxies)
    model.demand = float("inf")
    model.serve(setup.spread_s)
    return model, model.rate / alone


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
    each.__name__: each
    for kind in (
        (ramp, relief, dip, warm, growth, steady),
        (pause, returning, daily, imports),
        (slow_host, host_down, absent),
    )
    for each in kind
}
