"""More watches than a connection has streams, or than a store lets wait."""

import asyncio

import pytest

from flaredb import ClientOptions, aio
from flaredb.errors import RequestRefusedError
from flaredb.model.watch import Watch
from flaredb.rpc.kv import KvLinkSettings
from flaredb.server.grpc.limits import Limits
from flaredb.testing import Cluster
from tests.client.test_links import Call, rig
from tests.client.test_proxies import swap
from tests.patience import HANG_S
from tests.server.kv_rig import until


async def test_watches_get_further_connections_and_leave_streams_for_other_calls():
    async with rig() as made:
        server = made._server
        server.limits = Limits(streams_max=8)
        made.store.holds = True
        watches = [Call(Watch(b"%d" % number, b"", (1, 1, 0)), HANG_S * 1000) for number in range(30)]
        made.send(*watches)
        await until(lambda: len(made.store.held) == 30, "all watches")
        made.send(swap(), swap())
        await until(lambda: len(made.store.held) == 32, "the other calls")
        assert len(server.protocols) == 5

        made.links.all()[0].abandon(set(watches))
        await until(lambda: len(server.protocols) == 1, "the end of the further connections")
        made.send(*watches)
        await until(lambda: len(made.store.held) == 62, "all watches again")
        await made.links.close()
        assert all(len(watch.outcomes) == 2 for watch in watches)
        await until(lambda: not server.protocols, "the end of all connections")


async def hear_all(db, count):
    watches = []
    for first in range(0, count, 200):
        numbers = range(first, min(first + 200, count))
        watches += await asyncio.gather(*(db.watch(prefix=b"%05d/" % number) for number in numbers))
    waits = [asyncio.create_task(watch.next()) for watch in watches]
    async with asyncio.timeout(HANG_S):
        for number in (count - 1, 0):  # the others wait meanwhile, so that none makes room
            await db.increment(b"%05d/n" % number)
            assert (await waits[number]).key == b"%05d/n" % number
    for wait in waits:
        wait.cancel()
    await asyncio.gather(*waits, return_exceptions=True)


@pytest.mark.process
@pytest.mark.parametrize("is_raw", [True, False], ids=["raw", "database"])
@pytest.mark.parametrize(
    ("count", "allowed"), [(12, 3), pytest.param(9_000, 100_000, marks=pytest.mark.nightly)], ids=["store", "streams"]
)
async def test_watches_beyond_a_limit_get_their_events(is_raw, count, allowed):
    with Cluster(stores=1, config={"raftstore": {"max-watches": allowed}}) as cluster:
        async with (aio.connect if is_raw else aio.open)(cluster.url, timeout=HANG_S) as db:
            await hear_all(db, count)


@pytest.mark.process
async def test_a_waiting_watch_is_one_call_however_many_regions_it_has():
    with Cluster(stores=1, split_keys=[str(number) for number in range(8)]) as cluster:
        async with aio.connect(cluster.address, timeout=HANG_S, options=ClientOptions(calls_max=4)) as db:
            watches = [await db.watch() for _ in range(3)]
            waits = [asyncio.create_task(watch.next()) for watch in watches]
            await asyncio.sleep(0)
            await db.put(b"k", b"v")
            assert [(await wait).key for wait in waits] == [b"k"] * 3


@pytest.mark.process
@pytest.mark.parametrize("is_raw", [True, False], ids=["raw", "database"])
async def test_watches_that_get_no_connection_are_refused_or_poll(is_raw, monkeypatch):
    monkeypatch.setattr("flaredb.rpc.kv.KvLinkSettings", lambda: KvLinkSettings(watches_max=1))
    with Cluster(stores=1, config={"server": {"max-connections": 4}}) as cluster:
        async with (aio.connect if is_raw else aio.open)(cluster.url, timeout=HANG_S) as db:
            if is_raw:
                with pytest.raises(RequestRefusedError, match=r"4 connections, the most that server\.max-connections"):
                    await hear_all(db, 8)
            else:
                await hear_all(db, 8)
