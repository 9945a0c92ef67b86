"""Real clients, each in a process of its own, and a store whose core is so slow that few calls fill it."""

import asyncio
import math
import random
from typing import NamedTuple

from flaredb.errors import ClientError
from flaredb.pd.cluster.config import PdConfig
from flaredb.pd.cluster.settings import ReplicationConfig
from flaredb.sim.machines import admission
from flaredb.sim.machines.cluster import SimCluster
from flaredb.sim.options import SimOptions
from flaredb.sim.system.process import Costs
from flaredb.sim.system.threads import running_loop
from flaredb.sim.workloads.service import Service
from flaredb.sim.world import MS, SECOND, World
from flaredb.txn.rows import encode_key

SLOW = Costs(callback=20, socket=50, step=300, item=5_000)
"""About 200 requests a second."""

CAPACITY = 30
"""Of transactions with six requests."""


class Ended(NamedTuple):
    at_s: float
    took_s: float
    error: Exception | None


def failures(ended):
    assert ended
    return [each.error for each in ended if each.error]


def assert_served(ended):
    """As the promises mean it."""
    failed, calls = len(failures(ended)), len(ended)
    assert failed <= math.ceil(calls / 100), f"{failed} of {calls} calls fail"


def orders(rig, reads=2, compute_ms=0, sides=(b"a",), awaits_s=0):
    async def work(txn):
        for at in range(reads):
            await txn.get(b"%b%d" % (sides[min(at, len(sides) - 1)], rig.rng.getrandbits(40)))
            running_loop().spend(compute_ms * MS)
        if awaits_s:
            await asyncio.sleep(awaits_s)
        await txn.put(b"%b%d" % (sides[-1], rig.rng.getrandbits(40)), b"")

    return lambda db, timeout: db.run_transaction(work, timeout=timeout)


class Overload:
    def __init__(self, clients=2, costs=SLOW, has_rights=False, stores=1, replicas=1, split_keys=(b"m",), patches=()):
        """Only the first store is slow."""
        self.world, self.rng = World(1), random.Random(1)
        self.world.patched.patches += patches
        bounds, replication = tuple(map(encode_key, split_keys)), ReplicationConfig(max_replicas=replicas)
        pd = PdConfig(split_keys=bounds, initial_stores=stores, replication=replication)
        options = SimOptions(1, stores, replicas, check_every=1 << 30, pd=pd, admission=has_rights)
        self.cluster = SimCluster(self.world, options)
        self.service, self._costs = Service(self.cluster, clients, Costs()), costs
        self.clients, self.store = self.service.workers, self.cluster.stores[0]

    def __enter__(self):
        self.world.__enter__()
        self.cluster.start()
        self.world.run_until(60 * SECOND, self.cluster.is_formed)
        if self.cluster.options.admission:
            admission.enforce(self.cluster)
        self.service.start(["put"])
        self.store.costs = self._costs
        return self

    def __exit__(self, *error):
        return self.world.__exit__(*error)

    @property
    def now_s(self):
        return self.world.now_us / SECOND

    def wait(self, seconds):
        self.world.run_until(self.world.now_us + int(seconds * SECOND))

    def run(self, client, call):
        return self.service.finish([client.spawn(call)], "the calls")[0]

    def leads(self, key):
        leader = next(each.leader for each in self.cluster.pd.core.regions if each.region.contains(encode_key(key)))
        return leader.store_id == self.store.server.store_id

    def locks(self):
        return list(self.store.disk.engine.scan("txn-lock", b"", None))

    async def timed(self, call, cancel_s=None):
        began_s, failure = self.now_s, None
        try:
            async with asyncio.timeout(cancel_s):
                await call
        except (ClientError, TimeoutError) as error:
            failure = error
        return Ended(self.now_s, self.now_s - began_s, failure)

    def offer(self, work, per_s, seconds, limit_s=1, cancels=False, clients=None):
        """Returns the list to which the calls are added when they end."""
        ended = []

        async def call(db):
            ended.append(await self.timed(work(db, None if cancels else limit_s), limit_s if cancels else None))

        def arrive():
            client = self.rng.choice(clients or self.clients)
            client.spawn(call(client.db))

        for number in range(int(per_s * seconds)):
            self.world.after(int(number * SECOND / per_s), arrive)
        return ended

    def repeat(self, work, callers, seconds, limit_s):
        """Like ``offer``, for callers that never pause."""
        ended, until_s = [], self.now_s + seconds

        async def calls(db):
            while self.now_s < until_s:
                ended.append(await self.timed(work(db, limit_s)))

        for number in range(callers):
            (client := self.clients[number % len(self.clients)]).spawn(calls(client.db))
        return ended

    def goodput(self, ended, seconds):
        return sum(not each.error and each.at_s > self.now_s - seconds for each in ended) / seconds

    def get(self, db, timeout):
        return db.get(b"a", timeout=timeout)

    def transfer(self, db, timeout):
        """Six requests, so the capacity is about 30 a second."""
        name = b"/%d" % self.rng.getrandbits(60)

        async def move(txn):
            for key in b"a" + name, b"z" + name:
                await txn.put(key, await txn.get(key, b"1"))

        return db.run_transaction(move, timeout=timeout)
