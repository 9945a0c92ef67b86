"""A crowded PD sends clients to stores for their timestamps. PD, proxies and clients are real, in one event loop."""

import asyncio
from contextlib import AsyncExitStack
from dataclasses import replace

import pytest

from flaredb.model.cluster import StoreStats
from flaredb.model.timestamp_batches import BATCH_MAX, TimestampBatches
from flaredb.pd_member.messages import NotLeading
from flaredb.rpc import timestamp_proxy, timestamps
from flaredb.rpc.channels import open_channel
from flaredb.rpc.errors import RpcError
from flaredb.rpc.pd import PdClient, PdClientTimes
from flaredb.rpc.pd_leader import PdLeader
from flaredb.server.grpc.server import Http2Server
from flaredb.server.kv.timestamp_proxy import TimestampProxy
from flaredb.server.observe.counters import Counters
from flaredb.server.pd import timestamp_proxies, timestamp_stream
from flaredb.wire.pb import pdpb_pb2 as pdpb
from tests.patience import HANG_S
from tests.pd.helpers import store
from tests.server.pd_rig import running_pd, until
from tests.silent_relay import SilentRelay

pytestmark = pytest.mark.thorough

HANG_MS = int(HANG_S * 1000)


class Cluster:
    def __init__(self, stack, rig):
        self.stack, self.rig = stack, rig
        self.proxies, self.relays, self.to_pd = [], [], []
        self.received, self.newest, self.requests = set(), 0, 0
        counted = rig.node.service.proxies
        end_round = counted.end_round

        def count():
            self.requests += counted.queued
            end_round()

        counted.end_round = count

    async def pd_client(self):
        pd = PdClient([self.rig.node.address], PdClientTimes(HANG_MS))
        self.stack.push_async_callback(pd.close)
        await pd.connect()
        return pd

    async def add_store(self, number, refuses=False):
        pd = await self.pd_client()
        proxy = TimestampProxy(pd, Counters())
        self.stack.callback(proxy.timestamps.close)
        server = Http2Server({} if refuses else proxy.routes())
        port = server.start("127.0.0.1", 0, "addr")
        self.stack.push_async_callback(server.stop, 0)
        relay = await self.stack.enter_async_context(SilentRelay(f"127.0.0.1:{port}"))
        await pd.put_store(replace(store(number), address=relay.address))
        await pd.store_heartbeat(StoreStats(number))
        self.proxies.append(proxy), self.relays.append(relay), self.to_pd.append(pd)

    async def clients(self, count, takes_proxy=True):
        made = [timestamps.Timestamps(await self.pd_client(), takes_proxy=takes_proxy) for _ in range(count)]
        for client in made:
            self.stack.callback(client.close)
        return made

    async def take(self, client):
        before, outcome = self.newest, asyncio.get_running_loop().create_future()
        client.ask(outcome.set_result, HANG_MS)
        ts = await outcome
        assert ts > before
        assert ts not in self.received
        assert int.from_bytes(client.response.signed_ts[:8]) >= ts
        self.received.add(ts)
        self.newest = max(self.newest, ts)

    async def rounds(self, clients, count):
        """Returns how many requests PD has had meanwhile."""
        before = self.requests
        for _ in range(count):
            await asyncio.gather(*map(self.take, clients))
        return self.requests - before

    async def crowd(self):
        await self.add_store(11), await self.add_store(12)
        clients = await self.clients(32)
        async with asyncio.timeout(HANG_S):
            while not all(client._proxy.state == "idle" for client in clients):
                await self.rounds(clients, 1)
        return clients


@pytest.fixture
async def cluster(tmp_path, monkeypatch):
    monkeypatch.setattr(timestamp_proxy, "HEDGE_S", HANG_S)
    monkeypatch.setitem(timestamp_proxy.TIMEOUTS_S, "awaited", HANG_S)
    monkeypatch.setattr(timestamp_proxy, "USE_S_MIN", HANG_S)
    monkeypatch.setattr(timestamp_proxy, "USE_S_MAX", HANG_S)
    monkeypatch.setattr(timestamp_stream, "OFFER_SECONDS", HANG_S)
    monkeypatch.setattr(timestamp_proxies, "FULL_USAGE", float("inf"))  # the clients share PD's process
    async with AsyncExitStack() as stack:
        rig = await stack.enter_async_context(running_pd(tmp_path))
        await rig.bootstrap()
        yield Cluster(stack, rig)


async def test_the_requests_at_pd_follow_the_stores_and_not_the_calls(cluster):
    clients = await cluster.crowd()
    assert [len(proxy.clients) for proxy in cluster.proxies] == [16, 16]
    assert await cluster.rounds(clients * 3, 10) <= 10 * 2 * 2
    assert all(client.response.unguarded_ms == 15_000 for client in clients)

    async def unevenly(number, client):
        for _ in range(10):
            await asyncio.sleep(number % 5 / 1000)
            await cluster.take(client)

    await asyncio.gather(*(unevenly(*each) for each in enumerate(clients * 2)))


@pytest.mark.parametrize(("count", "takes_proxy", "refuses"), [(8, True, False), (32, False, False), (32, True, True)])
async def test_few_clients_other_clients_and_those_that_a_proxy_refuses_ask_pd(cluster, count, takes_proxy, refuses):
    await cluster.add_store(11, refuses), await cluster.add_store(12, refuses)
    assert await cluster.rounds(await cluster.clients(count, takes_proxy), 640 // count) == 640
    assert sum(relay.connections for relay in cluster.relays) == (count if refuses else 0)


@pytest.mark.parametrize("fault", ["stops", "freezes", "loses PD"])
async def test_no_call_fails_with_its_proxy(cluster, monkeypatch, fault):
    clients = await cluster.crowd()
    clients = [client for client in clients if client._proxy._address == cluster.relays[0].address]
    if fault != "stops":
        monkeypatch.setattr(timestamp_proxy, "HEDGE_S", 0.02)
        monkeypatch.setitem(timestamp_proxy.TIMEOUTS_S, "awaited", 0.02)
    if fault == "loses PD":
        await cluster.to_pd[0].close()
    else:
        cluster.proxies[0].send_away() if fault == "stops" else cluster.relays[0].freeze()
    assert await cluster.rounds(clients, 3) >= 3 * 16
    await until(lambda: all(client._proxy.state == "none" for client in clients))
    cluster.relays[0].heal()  # late responses reach nobody
    await cluster.rounds(clients, 2)
    await until(lambda: not cluster.proxies[0].clients)


async def test_a_proxy_keeps_its_clients_while_pd_refuses_it(cluster, monkeypatch):
    clients, refused = await cluster.crowd(), []
    respond = timestamp_stream.TimestampStream._respond

    def refuse_at_first(stream, result):
        refused.append(stream)
        respond(stream, NotLeading() if len(refused) <= 6 else result)

    monkeypatch.setattr(timestamp_stream.TimestampStream, "_respond", refuse_at_first)
    before = [proxy.counters.timestamps_proxied for proxy in cluster.proxies]
    await cluster.rounds(clients * 2, 1)
    assert len(refused) > 6
    assert [proxy.counters.timestamps_proxied - 32 for proxy in cluster.proxies] == before
    assert [len(proxy.clients) for proxy in cluster.proxies] == [16, 16]


async def test_a_client_of_a_proxy_spares_pd_its_refreshes_unless_there_is_a_new_member(cluster):
    client, newcomers = (await cluster.crowd())[0], cluster.rig.node.loop.newcomers
    for newcomers._known_at_s, spares in (0.0, True), (float("inf"), False):
        await cluster.take(client)
        assert (client._pd.tracker.spared_until_s > 0) == spares


async def test_a_client_that_spares_a_slow_pd_looks_for_a_new_member_too(cluster):
    (client,) = await cluster.clients(1)
    client._pd.tracker.spared_until_s = cluster.rig.node.loop.newcomers._known_at_s = float("inf")
    await cluster.take(client)
    assert client._pd.tracker.spared_until_s == 0


async def test_clients_that_began_together_do_not_refresh_together(cluster, monkeypatch):
    skips = []
    monkeypatch.setattr(PdLeader, "_refresh_if_due", lambda _self, left: skips.append(left))
    await cluster.clients(16)
    await until(lambda: len(skips) >= 16)
    assert len(set(skips)) > 1


async def test_clients_return_to_pd(cluster, monkeypatch):
    monkeypatch.setattr(timestamp_proxy, "USE_S_MIN", 0.1)
    monkeypatch.setattr(timestamp_proxy, "USE_S_MAX", 0.2)
    await cluster.add_store(11), await cluster.add_store(12)
    clients = await cluster.clients(32)
    await cluster.rounds(clients, 15)
    await until(lambda: cluster.relays[0].connections and all(client._proxy.state == "none" for client in clients))
    assert await cluster.rounds(clients, 1) == 32


@pytest.mark.parametrize(("other_cluster", "count"), [(1, 1), (0, 0), (0, BATCH_MAX + 1)])
async def test_a_proxy_refuses_another_cluster_and_a_wrong_count(cluster, other_cluster, count):
    await cluster.add_store(11)
    async with open_channel(cluster.relays[0].address) as channel:
        call = channel.stream_stream(timestamp_proxy.TAKE_TIMESTAMPS)()
        assert await call.read() == b""
        header = pdpb.RequestHeader(cluster_id=cluster.rig.cluster_id + other_cluster)
        call.stream.send(pdpb.TsoRequest(header=header, count=count).SerializeToString())
        with pytest.raises(RpcError, match="belongs to cluster" if other_cluster else "ask for 1 to"):
            await call.read()


def test_who_comes_during_a_request_waits_for_the_next_even_if_timestamps_are_left():
    batches, got = TimestampBatches(), []
    batches.add(got.append, 5, due=1), batches.add(got.append, 2, due=9), batches.add(got.append, BATCH_MAX, due=9)
    assert (batches.begin(), batches.count) == (2, 7)
    batches.add(got.append, 1, due=9)
    assert len(batches.take_due(1)) == 1
    batches.finish(107)
    assert got == [102]
    assert len(batches.waiting) == 2
