"""A client whose store or connection goes silent, and the cases that look alike but must not fail."""

import asyncio
import threading
from contextlib import AsyncExitStack

import pytest

import flaredb.aio
from flaredb.client.runtime import rescue
from flaredb.errors import ClusterChangedError, UndeterminedError
from flaredb.model.cluster import StoreMeta
from flaredb.rpc.kv import KvLinkSettings
from flaredb.server.grpc.server import Http2Server
from flaredb.server.kv.service import KvService
from flaredb.wire.convert import store_to_pb
from tests.client.driving import region
from tests.patience import HANG_S
from tests.server.fake_pd import FakePd, eventually
from tests.server.kv_rig import ToyStore
from tests.silent_relay import SilentRelay

QUICK = {"sweep_ms": 5, "quiet_ms": 40, "bypassed_ms": 200, "connect_timeout_ms": 30_000}


class Rig:
    """One region on three toy stores. The first leads, behind a relay; the others serve, too, unless told to hold."""

    async def start(self, stack, **options):
        self.stack = stack
        self.pd = await FakePd().start()
        stack.push_async_callback(self.pd.stop)
        self.pd.regions = [region(7)]
        self.stores = [ToyStore() for _ in range(3)]
        self.servers = {}
        for number in (1, 2, 3):
            address = self.serve(number)
            if number == 1:
                self.relay = await stack.enter_async_context(SilentRelay(address))
                address = self.relay.address
            self.pd.stores[number] = store_to_pb(StoreMeta(number, address))
        self.db = await stack.enter_async_context(flaredb.aio.connect(self.pd.address, timeout=HANG_S, **options))
        self.links = self.db._connected().links
        self.links.settings = KvLinkSettings(**QUICK)
        self.others_hold(True)
        await self.db.put(b"k", b"0")
        self.link = self.links.all()[0]
        await eventually(lambda: not self.link.is_busy)
        return self

    def serve(self, number, port=0):
        service = KvService(self.stores[number - 1].submit, self.pd.cluster_id, number)
        server = Http2Server(service.routes(), service.submit_gathered)
        self.servers[number] = server, server.start("127.0.0.1", port)
        self.stack.push_async_callback(server.stop, 0)
        return f"127.0.0.1:{self.servers[number][1]}"

    def others_hold(self, holds):
        for store in self.stores[1:]:
            store.holds = holds
            store.release()


@pytest.fixture
async def rig(monkeypatch):
    monkeypatch.setattr(rescue, "POLL_MS", 10)
    monkeypatch.setattr(rescue, "OVERDUE_MS", 200)
    monkeypatch.setattr("flaredb.client.core.successor.ASK_MS", 100)
    async with AsyncExitStack() as stack:
        yield await Rig().start(stack)


async def test_writes_to_a_frozen_store_end_when_another_leads(rig):
    rig.relay.freeze()
    once = [asyncio.create_task(call) for call in (rig.db.put(b"a", b""), rig.db.compare_and_swap(b"b", None, b""))]
    repeatable = asyncio.create_task(rig.db.put(b"repeatable", b"", idempotent=True))
    await eventually(lambda: rig.link.pulse.is_silent)
    unsent = asyncio.create_task(rig.db.put(b"unsent", b""))
    rig.others_hold(False)
    for call in once:
        with pytest.raises(UndeterminedError, match="another store leads"):
            await call
    await asyncio.gather(repeatable, unsent)
    assert {*rig.stores[1].data[0], *rig.stores[2].data[0]} == {b"repeatable", b"unsent"}


async def test_a_write_leaves_a_store_that_responds_but_has_lost_the_region(rig):
    rig.stores[0].holds = True
    rig.others_hold(False)
    with pytest.raises(UndeterminedError, match="another store leads"):
        await rig.db.put(b"k", b"1")


@pytest.mark.thorough
@pytest.mark.parametrize("is_frozen", [False, True])
async def test_a_slow_or_frozen_store_without_a_successor_is_waited_for(rig, is_frozen):
    rig.stores[0].holds = True
    if is_frozen:
        rig.relay.freeze()
    put = asyncio.create_task(rig.db.put(b"k", b"1"))
    await eventually(lambda: rig.pd.calls["GetRegionByID"] >= 2)
    rig.relay.heal()
    await eventually(lambda: rig.stores[0].held)
    rig.stores[0].release()
    await put


@pytest.mark.thorough
async def test_a_blocked_event_loop_is_not_taken_for_silence(rig):
    rig.others_hold(False)
    rig.stores[0].decide = lambda _request: threading.Event().wait(0.6) or None
    await rig.db.put(b"k", b"1")


@pytest.mark.thorough
async def test_a_write_on_a_silent_connection_is_undetermined_and_the_next_one_served(rig):
    rig.relay.silence()
    with pytest.raises(UndeterminedError, match="gone silent"):
        await rig.db.put(b"k", b"1")
    rig.db._core.cache.clear()  # the other toy stores name no leader
    await rig.db.put(b"k", b"2")


@pytest.mark.thorough
async def test_a_large_write_gets_time_for_its_transfer(rig):
    rig.relay.silence()
    put = asyncio.create_task(rig.db.put(b"k", bytes(2 << 20)))
    await eventually(lambda: rig.link.pulse.bypassed_ms > 2 * QUICK["bypassed_ms"])
    rig.relay.heal()
    await put


@pytest.mark.thorough
async def test_a_write_that_arrives_on_a_replaced_connection_does_not_undo_a_later_one(rig):
    rig.relay.silence()
    with pytest.raises(UndeterminedError):
        await rig.db.put(b"k", b"old")
    rig.db._core.cache.clear()
    await rig.db.put(b"k", b"new")
    rig.relay.heal()
    await eventually(lambda: rig.relay.has_first_ended or rig.stores[0].data[0][b"k"] == b"old")
    assert await rig.db.get(b"k") == b"new"


@pytest.mark.thorough
async def test_a_rebuilt_cluster_with_the_same_addresses_and_ids_is_not_used(rig):
    rig.pd.cluster_id += 1
    for number, (server, port) in list(rig.servers.items()):
        await server.stop(0)
        rig.serve(number, port)
    await eventually(lambda: rig.link not in rig.links.all())
    for call in (rig.db.get, lambda key: rig.db.put_if_absent(key, b""), lambda key: rig.db.watch(prefix=key)):
        with pytest.raises(ClusterChangedError):
            await call(b"k")


@pytest.mark.thorough
async def test_a_route_to_a_former_store_at_the_same_address_does_not_end_writes_to_the_present_one(rig):
    rig.stores[0].holds = True
    put = asyncio.create_task(rig.db.put(b"k", b"1"))
    rig.pd.stores[2] = store_to_pb(StoreMeta(2, rig.relay.address))
    await eventually(lambda: len(rig.stores[0].held) > 1)  # the client asks store 2 who leads
    rig.stores[0].release()
    await put


@pytest.mark.thorough
async def test_a_store_remembers_a_connected_client_however_many_others_come_and_go(rig, monkeypatch):
    monkeypatch.setattr("flaredb.server.kv.newest_streams.CLIENTS_MAX", 1)
    for _ in range(3):
        async with flaredb.aio.connect(rig.pd.address, timeout=HANG_S) as other:
            await other.get(b"k")
    await test_a_write_that_arrives_on_a_replaced_connection_does_not_undo_a_later_one(rig)
