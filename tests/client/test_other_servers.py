"""What the client does not do to the stores of a real TiKV."""

import socket
from collections.abc import AsyncIterator

import grpc
import pytest

from flaredb import aio
from flaredb.client.core.steps import Plan
from flaredb.client.core.txn.shared.txn_core import TxnCore
from flaredb.client.core.watching import encode_revision
from flaredb.errors import ConnectionError, NotSupportedError, RequestRefusedError
from flaredb.model.ids import PeerId, RegionId, StoreId
from flaredb.model.region import Peer, Region, RegionEpoch
from flaredb.server.grpc.call import Route
from flaredb.server.grpc.server import Http2Server
from flaredb.wire import coprocessor
from flaredb.wire.commit_calls import COMMITS_PLUGIN
from flaredb.wire.http2 import Status
from flaredb.wire.pb import metapb_pb2 as metapb
from flaredb.wire.watch_calls import WATCH_PLUGIN
from tests.server.fake_pd import FakePd
from tests.server.kv_rig import CLUSTER_ID, STORE_ID, Rig, serve


@pytest.fixture
async def rig() -> AsyncIterator[Rig]:
    async with serve() as rig:
        yield rig


@pytest.fixture
async def pd(rig: Rig) -> AsyncIterator[FakePd]:
    pd = await FakePd(CLUSTER_ID).start()
    pd.stores[STORE_ID] = metapb.Store(id=STORE_ID, address=f"127.0.0.1:{rig.port}")
    pd.regions = [Region(RegionId(7), b"", b"", RegionEpoch(3, 1), (Peer(PeerId(11), StoreId(STORE_ID)),))]
    yield pd
    await pd.stop()


async def test_nothing_is_written_where_tikv_keeps_its_transactions(rig: Rig, pd: FakePd) -> None:
    """A store of TiKV ends when it reads a raw value in the column family lock, which it does by default."""
    pd.stores[STORE_ID].git_hash = "0123456789abcdef"
    async with aio.connect(pd.address, timeout=60) as db:
        for cf in ("lock", "write"):
            for call in (
                db.put(b"k", b"v", cf=cf),
                db.put_many({b"k": b"v"}, cf=cf),
                db.delete_range(start=b"a", cf=cf),
            ):
                with pytest.raises(NotSupportedError, match="TiKV keeps its transactions"):
                    await call
            assert await db.get(b"k", cf=cf) is None
        await db.put(b"k", b"v")
    assert [
        request.command.operations[0][1] for request in rig.store.requests if hasattr(request.command, "operations")
    ] == [0]


@pytest.mark.parametrize("status", [Status.PERMISSION_DENIED, Status.UNAUTHENTICATED])
async def test_a_missing_right_ends_a_call(pd: FakePd, monkeypatch: pytest.MonkeyPatch, status: Status) -> None:
    def timestamp(*_: object) -> Plan:  # this PD has none
        yield from ()
        return 1 << 50

    def deny(server: Http2Server, _rights: object) -> dict[bytes, Route]:
        return {path: Route(route.kind, None, "not you", status) for path, route in server._routes.items()}

    monkeypatch.setattr(Http2Server, "routes_for", deny)
    async with aio.connect(pd.address, timeout=60) as db:
        for call in (lambda: db.put(b"k", b"v"), lambda: db.get(b"k"), lambda: db.increment(b"k"), db.watch):
            with pytest.raises(RequestRefusedError, match="not you") as caught:
                await call()
            assert type(caught.value) is RequestRefusedError
    monkeypatch.setattr(TxnCore, "timestamp", timestamp)
    async with aio.open(f"flaredb://{pd.address}", timeout=60) as database:
        for call in (lambda: database.put(b"k", b"v"), database.watch):
            with pytest.raises(RequestRefusedError, match="not you") as caught:
                await call()
            assert type(caught.value) is RequestRefusedError
    pd.abort["GetMembers"] = grpc.StatusCode[status.name], "not you"
    with socket.socket() as absent:
        absent.bind(("127.0.0.1", 0))
        async with aio.connect(f"{pd.address},127.0.0.1:{absent.getsockname()[1]}", timeout=60) as db:
            with pytest.raises(ConnectionError, match="not you") as denied:
                await db.get(b"k")
    assert not denied.value.retryable


async def test_tikv_has_no_watches(rig: Rig, pd: FakePd, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delitem(coprocessor._READERS, WATCH_PLUGIN)  # TiKV knows no such plugin
    async with aio.connect(pd.address, timeout=60) as db:
        with pytest.raises(NotSupportedError, match="only FlareDB"):
            await db.watch()
    assert not rig.store.requests


async def test_tikv_has_no_watches_of_a_database(rig: Rig, pd: FakePd, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delitem(coprocessor._READERS, COMMITS_PLUGIN)
    monkeypatch.setattr(TxnCore, "timestamp", lambda *_: (yield from ()) or 9)  # this PD gives none
    async with aio.open(f"flaredb://{pd.address}", timeout=60) as db:
        with pytest.raises(NotSupportedError, match="need FlareDB's stores"):
            await db.watch()


async def test_a_revision_is_of_one_cluster(pd: FakePd) -> None:
    revision = encode_revision(CLUSTER_ID + 1, ((b"", b"", (1, 9, 0)),))
    async with aio.connect(pd.address, timeout=60) as db:
        with pytest.raises(ValueError, match="of cluster"):
            await db.watch(after=revision)
    async with aio.connect("127.0.0.1:1", timeout=0.2) as nowhere:
        with pytest.raises(ConnectionError):
            await nowhere.watch(after=revision)


async def test_flaredb_takes_values_in_all_column_families(rig: Rig, pd: FakePd) -> None:
    async with aio.connect(pd.address, timeout=60) as db:
        for _ in range(3):
            await db.put(b"k", b"v", cf="lock")
        assert await db.get(b"k", cf="lock") == b"v"
    assert (pd.calls["GetAllStores"], pd.calls["GetStore"]) == (1, 1), "once for the address, once for the kind"


async def test_stores_are_found_again_while_pd_is_away(rig: Rig, pd: FakePd) -> None:
    """A power cut ends all connections; the stores are back before PD."""
    async with aio.connect(pd.address, timeout=60) as db:
        await db.put(b"k", b"v")
        await pd.stop()
        driver = db._driver
        assert driver is not None
        driver._forget_address(STORE_ID)
        assert await driver._address_of(STORE_ID) == f"127.0.0.1:{rig.port}"
