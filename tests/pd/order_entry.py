"""Order entry in virtual time, with PD's core and the stores' sampling. Requests and CPU times are a model."""

from __future__ import annotations

from bisect import bisect_right
from collections import Counter, defaultdict
from dataclasses import replace
from functools import cache
from heapq import heapreplace
from random import Random
from types import SimpleNamespace

from flaredb import __version__
from flaredb.model.commands import Request, TxnRead, TxnWrite
from flaredb.model.cpu_load import CpuLoad
from flaredb.model.keys import plain_key_from
from flaredb.pd.cluster.settings import ScheduleConfig
from flaredb.store.placement.load import PERIOD_MS, LoadWindow
from flaredb.store.replicas.stats import Traffic
from flaredb.tuples import pack
from flaredb.txn.commands import CheckReads, Commit, ConditionalWrite, KvBatchGet, KvScan, Mutation, Op, Prewrite
from flaredb.txn.terms import Checks, Terms, ValueCondition
from tests.pd.fake_cluster import cluster_with

HOUSES, WORKERS = 12, 24
CORE = 0.12
"""Of each store."""

READ_MS, WRITE_MS, ROW_READ_MS, ROW_WRITE_MS = 1.5, 4.0, 0.2, 0.6
"""On such a store. A write takes a follower half as long."""

CLIENT_MS = 3.0
HEARTBEAT_PERIODS = 4


@cache
def rows_of(table):
    return pack(("table", table, "row"))


def puts(keys):
    return [Mutation(Op.PUT, key) for key in sorted(keys)]


def conditions(keys):
    return [ValueCondition(key, None) for key in keys]


def check_of(keys):
    return TxnRead(CheckReads(b"", b"", 0, 2, checks=Checks(conditions(keys))))


class OrderEntry:
    """Each worker runs one warehouse's transactions, one after the other. Stores serve requests as they arrive."""

    def __init__(self, seed, *, has_tenants):
        self.rng, self.has_tenants = Random(seed), has_tenants
        self.cluster = cluster_with(3, [20], ScheduleConfig(split_merge_interval_ms=120_000))
        self.cluster.copy_ms = 5_000
        self.report_store, self.cluster.report_store = self.cluster.report_store, lambda _: None
        self.peers, self.windows, self.free_at, self.busy_ms = defaultdict(dict), {}, Counter(), Counter()
        self.workers = [(0.0, number, self.work(number % HOUSES)) for number in range(WORKERS)]
        self.now_ms = self.periods = self.commits = 0

    def run(self, seconds):
        """Returns the transactions a second."""
        before = self.commits
        for _ in range(seconds * 1000 // PERIOD_MS):
            self.follow_regions()
            self.periods += 1
            while self.workers[0][0] < self.periods * PERIOD_MS:
                self.now_ms, number, worker = self.workers[0]
                heapreplace(self.workers, (next(worker) + CLIENT_MS, number, worker))
            for at, window in self.windows.items():
                load = CORE * min(self.busy_ms.pop(at, 0) / PERIOD_MS, 1)
                has_filled = window.end_period(CpuLoad(load, CORE - load, load, at))
                if has_filled or (self.periods + at) % HEARTBEAT_PERIODS == 0:
                    self.cluster.stores[at].fields["cpu"] = window.report()
                    self.report_store(self.cluster.stores[at])
            self.cluster.run(PERIOD_MS)
        return (self.commits - before) / seconds

    def follow_regions(self):
        self.regions = sorted(self.cluster.regions.values(), key=lambda made: made.region.start_key)
        self.bounds = [plain_key_from(made.region.start_key) for made in self.regions[1:]]
        for at in self.cluster.stores:
            peers, known = self.peers[at], dict(self.peers[at])
            if at not in self.windows:
                self.windows[at] = LoadWindow(peers, {})
                store = self.cluster.core.scheduling.view.stores.get(at)
                store.meta = replace(store.meta, process=replace(store.meta.process, release=__version__))  # it merges
            peers.clear()
            for made in self.cluster.peers_on(at):
                region = made.region
                stats = known[region.id].stats if region.id in known else SimpleNamespace(traffic=Traffic())
                peers[region.id] = SimpleNamespace(region=region, is_leader=made.leader.store_id == at, stats=stats)

    def key(self, table, house, *fields):
        return (b"w%02d/" % house) * self.has_tenants + rows_of(table) + pack((house, *fields))

    def work(self, house):
        """Yields the time at which each step is answered."""
        while True:
            (kind,) = self.rng.choices((self.new_order, self.payment, self.delivery, self.stock_level), (45, 47, 4, 4))
            other = (house + 1) % HOUSES if self.rng.random() < 0.12 else house
            yield from kind(house, self.rng.randrange(10), other)
            self.commits += 1

    def new_order(self, house, district, other):
        key, order, items = self.key, self.commits, self.rng.sample(range(2_000), self.rng.randrange(5, 16))
        prices = [rows_of("item") + pack((item,)) for item in items]
        read = [key("warehouse", house)], [key("customer", house, district, order % 60)], prices
        written = (
            *([key(table, house, district, order)] for table in ("orders", "pending")),
            [key("district", house, district)],
            [key("stock", house if at else other, item) for at, item in enumerate(items)],
            [key("line", house, district, order, at) for at in range(len(items))],
        )
        yield from map(self.get, (*read, *written))
        yield from self.commit([each for keys in written for each in keys], [each for keys in read for each in keys])

    def payment(self, house, district, other):
        keys = [self.key("customer", other, district, self.commits % 60), self.key("warehouse", house)]
        keys += self.key("district", house, district), self.key("history", house, self.rng.getrandbits(60))
        if self.rng.random() < 0.6:
            yield self.scan(keys[0], 64, 3)
        yield from (self.get([key]) for key in keys)
        yield from self.commit(keys)

    def delivery(self, house, *_):
        keys = []
        for district in range(10):
            rows = [self.key(table, house, district, self.commits // 2) for table in ("pending", "orders", "customer")]
            lines = [self.key("line", house, district, self.commits // 2, at) for at in range(7)]
            yield self.scan(rows[0], 1, 1)
            yield self.scan(lines[0], 64, len(lines))
            yield from (self.get([key]) for key in rows[1:])
            keys += rows + lines
        yield from self.commit(keys)

    def stock_level(self, house, district, _):
        yield self.scan(self.key("line", house, district), 200, 200)
        yield self.get([self.key("stock", house, item) for item in self.rng.sample(range(2_000), 180)])

    def get(self, keys):
        return max(self.send(at, TxnRead(KvBatchGet(its, 1)), len(its)) for at, its in self.divided(keys))

    def scan(self, start, limit, rows):
        return self.send(bisect_right(self.bounds, start), TxnRead(KvScan(start, b"", limit, 1)), rows)

    def commit(self, keys, read=()):
        if len(self.divided([*keys, *read])) == 1:
            terms = Terms(values=conditions(read))
            yield self.write(
                keys, lambda _: ConditionalWrite(puts(keys), min(keys), 1, 1, try_one_pc=True, terms=terms)
            )
            return
        yield self.write(keys, lambda its: Prewrite(puts(its), keys[0], 1, 1))
        if read:
            yield max(self.send(at, check_of(its), len(its)) for at, its in self.divided(read))
        yield self.write(keys, lambda its: Commit(its, 1, 2))

    def write(self, keys, command_of):
        return max(self.send(at, TxnWrite(command_of(its), 80 * len(its)), len(its)) for at, its in self.divided(keys))

    def divided(self, keys):
        parts = defaultdict(list)
        for key in keys:
            parts[bisect_right(self.bounds, key)].append(key)
        return parts.items()

    def send(self, index, command, rows):
        region, leader = self.regions[index].region, self.regions[index].leader.store_id
        request = Request(None, command, region.id, region.epoch.version, 0, leader)
        self.windows[leader].sampler.offer([request], self.free_at[leader] > self.now_ms)
        if isinstance(command, TxnRead):
            self.peers[leader][region.id].stats.traffic.add(0, 0, 80 * rows, rows)
            return self.occupy(leader, READ_MS + ROW_READ_MS * rows)
        done, ms = {}, WRITE_MS + ROW_WRITE_MS * rows
        for at in (peer.store_id for peer in region.peers):
            self.peers[at][region.id].stats.traffic.add(80 * rows, rows, 0, 0)
            done[at] = self.occupy(at, ms if at == leader else ms / 2)
        return max(done.pop(leader), min(done.values()))

    def occupy(self, store_id, ms):
        self.busy_ms[store_id] += ms
        self.free_at[store_id] = max(self.free_at[store_id], self.now_ms) + ms
        return self.free_at[store_id]
