"""A placement driver behind its gRPC handlers, without sockets, in virtual time."""

import asyncio
from random import Random
from typing import Any

from flaredb.engine.memory import MemoryEngine
from flaredb.model.ids import StoreId
from flaredb.model.releases import STORE_VERSION
from flaredb.pd.cluster.config import PdConfig
from flaredb.pd.cluster.messages import Answer, Called, Fatal, PdError, PdErrorKind, Sync, SyncDone
from flaredb.pd.cluster.schedule_messages import SendOrder
from flaredb.pd.core import PdCore
from flaredb.pd_member.messages import MEMBER_CALLS
from flaredb.server.grpc.coroutines import Coroutines
from flaredb.server.pd.etcd_service import EtcdService
from flaredb.server.pd.service import PdService
from flaredb.wire.pb import metapb_pb2, pdpb_pb2
from flaredb.wire.services import ETCD_CLUSTER_METHODS, ETCD_KV_METHODS, PD_METHODS, Method
from tests.fuzz.driven import FakeCall
from tests.fuzz.mutate import Hints, Mutator
from tests.server.pd_rig import AloneLoop

STEP_MS = 50
ROUNDS_MAX = 8_000
"""Calls that wait for a split are held for up to three minutes, of virtual time."""

WALL_MS = 1_700_000_000_000
KEYS = (b"", b"a", b"b", b"g", b"m", b"mm", b"t", b"\xff" * 9)


class FakePdLoop(AloneLoop):
    """PdLoop's two faces, stepped by hand."""

    def __init__(self, core: PdCore, engine: MemoryEngine) -> None:
        super().__init__(core)
        self.now_ms = 1_000
        self._engine = engine

    async def call(self, call: Any) -> Any:
        result = await self.begin(call)
        if isinstance(result, PdError):
            raise result
        return result

    def begin(self, call: Any, at_once: bool = True) -> asyncio.Future[Any]:
        future = asyncio.get_running_loop().create_future()
        if isinstance(call, MEMBER_CALLS):  # PD's members decide these, not the core
            future.set_result(PdError(PdErrorKind.UNKNOWN, "a test has one member"))
        else:
            self.step([Called(future, call)])
        return future

    def step(self, inputs: list[Any]) -> None:
        """One step, and those that its syncs bring."""
        while True:
            following: list[Any] = []
            for effect in self.core.step(self.now_ms, WALL_MS + self.now_ms, inputs):
                if isinstance(effect, Answer):
                    if not effect.token.done():
                        effect.token.set_result(effect.result)
                elif isinstance(effect, Sync):
                    self._engine.sync()
                    following.append(SyncDone(effect.sequence))
                elif isinstance(effect, SendOrder):
                    self.on_order(effect.store_id, effect.order)
                assert not isinstance(effect, Fatal), effect
            if not following:
                return
            inputs = following


class PdTarget:
    """Three stores and at first one region; what messages change stays, as in a real PD."""

    def __init__(self, seed: int) -> None:
        self.rng = Random(seed)
        self.engine = MemoryEngine()
        self.core = PdCore(PdConfig(park_ms=200), self.engine, Random(seed))
        self.loop = FakePdLoop(self.core, self.engine)
        cluster_id = int(self.core.cluster_id)
        self.hints = Hints(
            {
                "cluster_id": (cluster_id,),
                "region_id": (2, 3, 4),
                "regions_id": (2, 3, 4),
                "Region.id": (2, 3),
                "Store.id": (1, 2, 3, 4),
                "Peer.id": (11, 12, 13, 14),
                "store_id": (1, 2, 3, 4),
                "version": (1, 1, 2, 2**64 - 1),
                "conf_ver": (1, 1, 2, 2**64 - 1),
                "count": (1, 10),
                "limit": (0, 1, 10),
                "split_count": (1, 2),
                "max_peer_count": (1, 3),
            },
            KEYS,
        )
        self.mutator = Mutator(self.rng, self.hints)
        self.orders_sent = 0

    async def start(self) -> None:
        """Bootstrap: only possible inside an event loop."""
        self.service = PdService(self.loop, _wake_no_worker)  # type: ignore[arg-type]
        etcd = EtcdService(self.loop, 1)  # type: ignore[arg-type]
        coroutines = Coroutines()
        self._routes = self.service.routes(coroutines) | etcd.routes(coroutines)
        send = self.loop.on_order

        def counted(store_id: StoreId, order: Any) -> None:
            self.orders_sent += 1
            send(store_id, order)

        self.loop.on_order = counted
        header = {"cluster_id": int(self.core.cluster_id)}
        epoch = {"version": 1, "conf_ver": 1}
        peers = [{"id": 11, "store_id": 1}]
        region = {"id": 2, "region_epoch": epoch, "peers": peers}
        store = {"id": 1, "address": "127.0.0.1:20160", "version": STORE_VERSION}
        await self._known(PD_METHODS["Bootstrap"], pdpb_pb2.BootstrapRequest(header=header, store=store, region=region))
        for store_id in (2, 3):
            put = pdpb_pb2.PutStoreRequest(
                header=header,
                store=metapb_pb2.Store(id=store_id, address=f"127.0.0.1:2{store_id}", version=STORE_VERSION),
            )
            await self._known(PD_METHODS["PutStore"], put)

    async def _known(self, method: Method, request: Any) -> None:
        response = await self.call(method, request.SerializeToString())
        assert not response.header.error.message, response

    # ------------------------------------------------ one case

    async def one(self) -> None:
        """One random call."""
        if self.rng.random() < 0.02:
            table = self.rng.choice((ETCD_KV_METHODS, ETCD_CLUSTER_METHODS))
            etcd_method = self.rng.choice([method for method in table.values() if method.path in self._routes])
            await self.call(etcd_method, self.mutator.encoded(etcd_method.request))
            return
        method = PD_METHODS[self.rng.choice(tuple(PD_METHODS))]
        if method.client_streaming:
            await self.stream(method, [self.mutator.encoded(method.request) for _ in range(self.rng.choice((1, 2, 4)))])
        else:
            await self.call(method, self.mutator.encoded(method.request))

    async def call(self, method: Method, data: bytes) -> Any:
        """The response; None if bytes or call were refused."""
        route = self._routes[method.path]
        if route.serve is None:
            return None  # refused by its headers
        call = FakeCall()
        route.serve(data, call)
        await self._finish(call)
        return method.response.FromString(call.written[0]) if call.status is None else None

    async def stream(self, method: Method, datas: list[bytes]) -> None:
        """A stream that ends after these requests."""
        route = self._routes[method.path]
        if route.serve is None:
            return
        call = FakeCall()
        handler = route.serve(call)
        for data in datas:
            handler.on_message(data)
        handler.on_end()
        await self._finish(call)
        for data in call.written:
            method.response.FromString(data)

    async def _finish(self, call: FakeCall) -> None:
        rounds = 0
        while not call.is_over:
            await asyncio.sleep(0)
            rounds += 1
            if rounds % 3 == 0:
                self.loop.now_ms += STEP_MS
                self.loop.step([])
            assert rounds < ROUNDS_MAX * 3, "a call hangs"

    async def check(self) -> None:
        """What PD keeps loads again, and says the same."""
        restarted = PdCore(PdConfig(park_ms=200), self.engine, Random(1))
        assert restarted.cluster_id == self.core.cluster_id
        assert [route.region for route in _all(restarted)] == [route.region for route in _all(self.core)]
        assert {store.meta.id for store in restarted.stores} == {store.meta.id for store in self.core.stores}


def _all(core: PdCore) -> Any:
    return core.regions.scan(b"", b"", 0)


async def _wake_no_worker() -> None:
    """The target runs no garbage collection."""
