"""Drawn clusters and loads for the model of ``python -m bench placement``. A seed decides a whole story."""

from collections import Counter
from dataclasses import dataclass, replace
from random import Random

from bench.placement.model import Model
from bench.placement.scenarios import layout
from bench.placement.workloads import ROWS, WORKS, Draw, Transaction, row_key, single_rows

from flaredb.txn.rows import encode_key

UNLIMITED = float("inf")


@dataclass(frozen=True)
class Load:
    name: str
    draw: Draw
    callers: int = 0
    """0: enough to fill all stores."""

    demand: float = UNLIMITED

    def __repr__(self):
        return f"{self.name}, {self.callers or 'many'} callers, up to {self.demand} a second"


PAUSE = Load("nothing", WORKS["gets"], 1, 0)


def with_hot_keys(draw, share, keys, is_written):
    def hot_or_not(rng):
        if rng.random() >= share:
            return draw(rng)
        return Transaction(written=[rng.choice(keys)]) if is_written else Transaction([[rng.choice(keys)]])

    return hot_or_not


def hot_range(at, count, write_share=0.0):
    """Nine tenths of the calls go to one of so many equal ranges."""
    weights = [9 * (each == at) + 1 / count for each in range(count)]
    return Load(f"{write_share:.0%} puts, mostly in range {at} of {count}", single_rows(write_share, weights))


def heavy_load(rng):
    """Gets and puts that saturate a store, on all keys alike or on some ranges more than on others."""
    writes, ranges = rng.choice((0, 0, 0.2, 1)), rng.choice((1, 1, 10, 200))
    weights = [1 / rank for rank in rng.sample(range(1, ranges + 1), ranges)]
    return Load(f"{writes:.0%} puts in {ranges} unequal ranges", single_rows(writes, weights))


def steady_load(rng):
    """It may have hot keys or transactions, and need not fill the cluster."""
    load = heavy_load(rng)
    if (kind := rng.random()) < 0.6:
        share, is_written = rng.choice((0.1, 0.2, 0.3, 0.5, 0.5, 0.8)), rng.random() < 0.25
        keys = [row_key(rng.randrange(ROWS)) for _ in range(rng.choice((1, 1, 2)))]
        name = f"{load.name}, {share:.0%} {'puts' if is_written else 'gets'} of {len(keys)} keys"
        load = Load(name, with_hot_keys(load.draw, share, keys, is_written))
    elif kind > 0.9:
        draw, share = load.draw, rng.choice((0.03, 0.1, 0.3))
        mixed = lambda rng: (WORKS["transfers"] if rng.random() < share else draw)(rng)  # noqa: E731
        return Load(f"{load.name}, {share:.0%} transfers", mixed, rng.choice((2, 4, 8, 32)))
    elif kind < 0.75:
        load = Load(name := rng.choice(("transfers", "inserts", "pages")), WORKS[name])
    return replace(load, callers=rng.choice((0, 0, 0, 16, 128)), demand=rng.choice((UNLIMITED,) * 3 + (3_000, 30_000)))


def indexed_insert(rng):
    """A row and two entries of indexes, among the keys that the heavy loads divide."""
    return Transaction(written=[row_key(rng.randrange(ROWS)) for _ in range(3)])


def list_of_rows(rng):
    return Transaction([[row_key(rng.randrange(ROWS)) for _ in range(8)]])


def light_load(rng):
    """A few callers, whom a spread slows down."""
    draw = rng.choice((WORKS["transfers"], WORKS["transfers"], indexed_insert))
    return Load(draw.__name__, draw, rng.choice((2, 4)))


def pulse_lengths(rng):
    """The seconds of a pulse, and of the shorter pause after it."""
    periods = rng.choice((2, 2, 3, 4, 6, 9, 13))
    return 1.5 * periods, 1.5 * rng.randrange(1, periods)


class Story:
    """A drawn cluster, and what has happened to it. PD gets a new leader at each of the seconds in ``elections``.

    Odd seeds have three stores, which is the commonest cluster. ``stores`` chooses among other numbers.
    """

    def __init__(self, seed, mibs=(20, 200, 800, 1_000), regions=(1,), speeds=(0.7, 1.2), stores=()):
        rng = self.rng = Random(seed)
        hosts = layout(rng.choice((3, 3, 4, 5)), rng.choice((1, 2, 2, 3)), zones=rng.random() < 0.3)
        if rng.random() < 0.5:
            hosts = [replace(host, stores=host.stores + rng.randrange(2), speed=rng.uniform(*speeds)) for host in hosts]
        if seed % 2:
            hosts = [replace(host, stores=1) for host in hosts[:3]]
        if stores:
            hosts = layout(rng.choice(stores), 1)
        count = rng.choice(regions)
        self.model = Model(hosts, count * rng.choice(mibs), count, seed)
        self.elections, self._load = [], None
        self.told = [
            f"seed {seed}: {self.model.mib} MiB in {count} regions on {[host.stores for host in hosts]} stores"
        ]

    def __repr__(self):
        return "\n".join(self.told)

    @property
    def now_s(self):
        return self.model.now_ms / 1000

    def elect_within(self, seconds, count, rng=None):
        self.elections += [self.now_s + (rng or self.rng).uniform(0, seconds) for _ in range(count)]

    def run(self, load, seconds):
        """Returns the rate of the last period."""
        model = self.model
        if load != self._load:
            self._load = load
            self.told.append(f"{self.now_s:.0f} s, {len(model.regions)} regions: {load}")
            model.start(load.draw, load.callers)
        model.demand, end_s = load.demand, self.now_s + seconds
        while self.now_s < end_s:
            model.serve(1.5)
            if any(self.now_s - 1.5 < second <= self.now_s for second in self.elections):
                self.told.append(f"{self.now_s:.0f} s: PD has a new leader")
                model.restart_pd()
        return model.rate

    def pulse(self, load, on_s, off_s, seconds):
        """Returns the rate at the end of the last pulse."""
        self.run(load, 0)
        self.told.append(f"in pulses of {on_s} s, with pauses of {off_s} s")
        for _ in range(int(seconds // (on_s + off_s))):
            self.model.demand = 0
            self.model.serve(off_s)
            rate = self.run(load, on_s)
        return rate

    def take_away(self, store_ids, load, seconds):
        """Returns the last rate without these stores."""
        self.told.append(f"{self.now_s:.0f} s: stores {store_ids} are away for {seconds} s")
        list(map(self.model.kill, store_ids))
        rate = self.run(load, seconds)
        list(map(self.model.revive, store_ids))
        return rate

    def stores_of(self, key):
        """Those of the key's region."""
        regions = (made.region for made in self.model.regions.values())
        return next({peer.store_id for peer in each.peers} for each in regions if each.contains(encode_key(key)))

    def operators(self):
        """Those since the last call, by their kinds."""
        notes, self.model.notes = self.model.notes, []
        kinds = Counter(dict(note.fields)["operator"] for note in notes if note.event == "operator created")
        self.told += [f"{self.now_s:.0f} s: {dict(kinds)}"] * bool(kinds)
        return kinds
