"""The asyncio database, with its tables and recipes, on a simulated cluster in virtual time."""

import asyncio
import re
from contextlib import asynccontextmanager

import pytest

from flaredb import aio
from flaredb.client.core.steps import AskStore
from flaredb.client.txn.cores import txn_core
from flaredb.errors import ClientError
from flaredb.model.outcomes import ResponseLost
from flaredb.pd.cluster.config import PdConfig
from flaredb.pd.cluster.settings import ReplicationConfig
from flaredb.pd_member.config import GroupConfig
from flaredb.sim.machines.client import Relay, StoreCalls
from flaredb.sim.machines.cluster import SimCluster
from flaredb.sim.machines.txn_driver import NEVER, TxnDriver
from flaredb.sim.optimisations import OPTIMISATIONS, patched
from flaredb.sim.options import SimOptions
from flaredb.sim.system.process import Process
from flaredb.sim.world import SECOND, World
from flaredb.store.config import StoreConfig
from flaredb.txn.commands import Prewrite
from flaredb.txn.rows import encode_key
from flaredb.wire.raw_client import context_of
from flaredb.wire.txn_client import encode_txn_request

HANG_S = 600
"""Of virtual time."""


class Link(TxnDriver):
    """One client's driver. A test sees its requests to the store, and can delay them or their responses."""

    steps_left = NEVER
    """All clients share the test's process, so one that dies only stands still."""

    def __init__(self, cluster, name, core):
        super().__init__(cluster, name, txn_core(core), asyncio.get_running_loop().process)
        self.name = name
        self.sent, self._held, self._waiting = [], [], {}
        self.on_send = lambda: None
        self.holds = lambda: False
        """Whether the request that is being sent stays in the network until ``deliver``."""
        self.prewrite_delay_s = 0
        """How long the responses to prewrites and conditional writes take."""

    @property
    def prewrites(self):
        return sum(isinstance(command, Prewrite) for command in self.sent)

    def must_raise(self, _error, _answer):
        return False

    def perform(self, step, run):
        if isinstance(step, AskStore):
            self._ask_store(step, run.answered)
        else:
            super().perform(step, run)

    def _ask_store(self, step, done):
        token = object()
        self._waiting[token] = done
        self.sent.append(step.command)
        self.on_send()

        def finish(outcome):
            if self._waiting.pop(token, None) is not None:
                done(outcome)

        left_ms = max(step.due_ms - self.core.now_ms(), 0)
        self.loop.call_later(min(left_ms, step.try_ms or left_ms) / 1000, finish, ResponseLost("no response came"))
        delay_s = self.prewrite_delay_s * isinstance(step.command, Prewrite)
        call = Relay(None, lambda outcome: self.loop.call_later(delay_s, finish, outcome))
        call.step, (call.method, call.request) = step, self._encode(step)
        if self.holds():
            self._held.append(call)
        else:
            network = self._cluster.network
            slow_us = network.least_delay_us(self.name, "s1") - network.weather.delay_us_min
            self.loop.call_later(slow_us / SECOND, self._send, call)

    def _encode(self, step):
        context = context_of(step.route, self.pd.cluster_id)
        return encode_txn_request(step.command, context, signed_ts=self.transactional()._timestamps.response.signed_ts)

    def _send(self, call):
        """What is in the network arrives, even if its client has given up or was closed meanwhile."""
        call.due_ms = self.core.now_ms() + HANG_S * 1_000
        self._cluster.wire.send(call.step.route.store_id, call, call.step.is_limited)

    def deliver(self):
        """Let the requests arrive that were held. Nobody waits for their responses."""
        while self._held:
            call = self._held.pop(0)
            call._take = lambda _outcome: None
            self._send(call)

    async def close(self):
        self.core.is_closing = True
        await super().close()
        while self._waiting:
            self._waiting.popitem()[1](ResponseLost("the client was closed"))


class Rig:
    """Stores whose regions are divided at ``bounds``. ``other`` is a client that nothing disturbs."""

    def __init__(self, off=(), bounds=(), stores=1, **store):
        self.world = World(1)
        pd = PdConfig(
            split_keys=tuple(map(encode_key, sorted({b"m", *bounds}))),
            initial_stores=stores,
            replication=ReplicationConfig(max_replicas=stores),
        )
        assert set(off) <= OPTIMISATIONS.keys()
        self._is_on = {name: name not in off for name in OPTIMISATIONS}
        config = StoreConfig().changed(**store)
        options = SimOptions(1, stores, stores, check_every=10_000, pd=pd, store=config, optimisations=self._is_on)
        options.store_heartbeat_ms, options.pd_group = 10_000, GroupConfig(tick_ms=1_000, election_ms=4_000)
        self.cluster = SimCluster(self.world, options)
        self._opened = []

    @property
    def now_s(self):
        return self.world.now_us / SECOND

    def run(self, test):
        """The result of ``await test(self)``. It is the same in every run."""

        async def main():
            try:
                self.other = await self.open(timeout=60)
                return await test(self)
            finally:
                for db in self._opened:
                    await db.close()

        with self.world, patched(self._is_on), pytest.MonkeyPatch.context() as patch:
            # or readers wait 20 s for each test
            patch.setattr("flaredb.client.core.txn.commit.protocol.LOCK_TTL_MS", 3_000)
            self.cluster.start()
            self.world.run_until(HANG_S * SECOND, self.cluster.is_formed)
            self.cluster.wire = StoreCalls(self.cluster, "wire")._links
            process = Process(self.cluster.network, "test")
            process.boot()
            task = process.loop.create_task(main())
            self.world.run_until(HANG_S * SECOND, task.done)
            assert task.done(), "it never ends"
            return task.result()

    def block(self, duration_us):
        """Let the cluster run while the test's event loop is blocked."""
        self.world.run_until(self.world.now_us + duration_us)
        asyncio.get_running_loop().now_us = self.world.now_us

    async def open(self, timeout=5):
        """A database that knows its cluster, as in any running program. Its driver is ``db.link``."""
        client = aio.Client(self.cluster.pd.addresses[0], timeout=timeout)
        client._core.rng.seed(len(self._opened))
        db = aio.Database(client)
        db.link = client._driver = Link(self.cluster, f"c{len(self._opened)}", client._core)
        db.link.core.small_range_keys = 4
        self._opened.append(db)
        await db.delete(b"~", timeout=60)
        return db

    async def rows(self):
        """All keys, each with its value and whether that expires."""
        async with self.other.snapshot() as now:
            return {key: (value, bool(expiry)) async for key, value, expiry in now.scan_with_expiry()}

    def locks(self):
        return list(self.cluster.stores[0].disk.engine.scan("txn-lock", b"", None))

    async def replace_leader(self, key):
        """Cut the key's leader off from the other stores, until one of them leads."""

        async def leader():
            await self.other.count(key, key + b"\0")
            return self.cluster.find(core.cache.find(key, core.now_ms()).store_id)

        core = self.other.link.core
        old = await leader()
        for node in self.cluster.stores:
            self.cluster.network.cut(old.name, node.name)
        while await leader() is old:
            await asyncio.sleep(0.1)
        self.cluster.network.heal_all()

    @asynccontextmanager
    async def locked(self, keys):
        """Another client holds locks on these keys, and changes nothing."""
        async with self.other.transaction(pessimistic=True) as txn:
            await txn.lock(*keys)
            yield


def shape(rows):
    """The rows without the timestamps and random names in them."""
    varying = re.compile(rb"[0-9a-f]{16,}|\x1c.{8}", re.DOTALL)  # as text, or in a tuple
    return sorted((varying.sub(b"#", key), varying.sub(b"#", value), ttl) for key, (value, ttl) in rows.items())


async def outcome(call):
    """The result of a call, or its ClientError."""
    try:
        return await call
    except ClientError as error:
        return error
