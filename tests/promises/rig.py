"""The asyncio database, with its tables and recipes, on a simulated cluster in virtual time."""

import asyncio
import itertools
import math
import re
import selectors
from contextlib import asynccontextmanager
from random import Random
from types import SimpleNamespace

import pytest

from flaredb import aio
from flaredb.client.core.steps import AskStore
from flaredb.client.txn.cores import txn_core
from flaredb.client.txn.performer import TxnPerformer
from flaredb.errors import ClientError
from flaredb.model.outcomes import ResponseLost
from flaredb.model.timestamps import NO_OFFSET
from flaredb.pd.cluster.config import PdConfig
from flaredb.pd.cluster.settings import ReplicationConfig
from flaredb.sim.machines.cluster import SimCluster
from flaredb.sim.machines.txn_driver import TxnDriver
from flaredb.sim.optimisations import OPTIMISATIONS, patched
from flaredb.sim.options import SimOptions
from flaredb.sim.world import MS, SECOND, World
from flaredb.store.config import StoreConfig
from flaredb.txn.commands import Prewrite
from flaredb.txn.rows import encode_key

HANG_S = 600
"""Of virtual time."""


class _Selector(selectors.SelectSelector):
    """Runs the cluster while the event loop would wait."""

    def __init__(self, world, has_work):
        super().__init__()
        self._world, self._has_work = world, has_work

    def select(self, timeout=None):
        if timeout != 0:
            assert self._world.now_us < HANG_S * SECOND, "it never ends"
            self._world.run_until(self._world.now_us + math.ceil((timeout or 1) * SECOND), self._has_work)
        return []


class _Loop(asyncio.SelectorEventLoop):
    def __init__(self, world):
        self.time = lambda: world.now_us / SECOND
        super().__init__(_Selector(world, lambda: bool(self._ready)))


class Link(TxnDriver):
    """One client's driver. A test sees its requests to the store, and can delay them or their responses."""

    def __init__(self, cluster, name, core):
        self.loop = asyncio.get_running_loop()
        self.core, self.name = core, name
        pd = SimpleNamespace(
            offset=NO_OFFSET, is_restored=False, forked_ts=0, tls=None, forget_leader=lambda _address: None
        )
        self._performer = TxnPerformer(self, pd, None)
        super().__init__(cluster, name, txn_core(core))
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

    def _ask_store(self, step, done):
        world, token = self._cluster.world, object()
        self._waiting[token] = done
        self.sent.append(step.command)
        self.on_send()

        def finish(outcome):
            if self._waiting.pop(token, None) is not None:
                done(outcome)

        left_ms = max(step.due_ms - self.core.now_ms(), 0)
        world.after(min(left_ms, step.try_ms or left_ms) * MS, lambda: finish(ResponseLost("no response came")))
        if self.holds():
            self._held.append(SimpleNamespace(encoded=self._encode(step), try_ms=0))
        else:
            delay_us = int(self.prewrite_delay_s * SECOND) * isinstance(step.command, Prewrite)
            super()._ask_store(step, lambda outcome: world.after(delay_us, lambda: finish(outcome)))

    def _encode(self, step):
        return super()._encode(step) if isinstance(step, AskStore) else step.encoded

    def deliver(self):
        """Let the requests arrive that were held. Nobody waits for their responses."""
        while self._held:
            request = self._held.pop(0)
            request.due_ms = self.core.now_ms() + 1_000
            super()._ask_store(request, lambda _outcome: None)

    async def close(self):
        self.core.is_closing, self.core.txn = True, self.core
        await self._performer.close()
        self.closed = True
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

        with patched(self._is_on), pytest.MonkeyPatch.context() as patch:
            self._replace_clocks_and_chance(patch)
            patch.setattr("flaredb.client.core.txn.protocol.LOCK_TTL_MS", 3_000)  # or readers wait 20 s for each test
            self.cluster.start()
            self.world.run_until(HANG_S * SECOND, self.cluster.is_formed)
            with asyncio.Runner(loop_factory=lambda: _Loop(self.world)) as runner:
                return runner.run(main())

    def _replace_clocks_and_chance(self, patch):
        rng = Random(1)
        clock = SimpleNamespace(
            clock_gettime=lambda _: self.now_s, clock_gettime_ns=lambda _: self.world.now_us * 1_000, CLOCK_TAI=0
        )
        patch.setattr("flaredb.client.clock.time", clock)
        patch.setattr("flaredb.recipes.aio.database_jobs.time", SimpleNamespace(time_ns=itertools.count().__next__))
        patch.setattr("secrets.token_hex", lambda size: rng.randbytes(size).hex())
        patch.setattr("random.SystemRandom", lambda: rng)

    async def open(self, timeout=5):
        """A database that knows its cluster, as in any running program. Its driver is ``db.link``."""
        client = aio.Client("127.0.0.1:1", timeout=timeout)  # it makes no connection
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
            await self.other.ttl(key)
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
