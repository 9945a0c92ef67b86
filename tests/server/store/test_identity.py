"""A store is what its data directory says: it starts without PD, moves to other addresses, and no copy of it serves."""

import asyncio
import shutil
from functools import partial
from pathlib import Path

import pytest
from msgspec.structs import replace

from flaredb.engine.base import CF_META
from flaredb.engine.memory import MemoryEngine
from flaredb.model.cluster import StoreMeta
from flaredb.model.ids import StoreId
from flaredb.model.keys import address_key
from flaredb.rpc.pd import PdClientTimes, PdStoreDuplicate, PdUnavailable
from flaredb.server.settings.settings import StoreSettings
from flaredb.server.store import node as node_module
from flaredb.server.store.node import StoreNode
from flaredb.server.store.store_addresses import StoreAddresses
from flaredb.store.pd_link.generation import Generation
from flaredb.wire.pb import metapb_pb2
from flaredb.wire.records import dump_record
from tests.pd.helpers import store
from tests.server.fake_pd import FakePd, eventually
from tests.server.pd_rig import running_pd
from tests.server.store.test_node import call, pd, running, serving, settings_for

__all__ = ["pd"]


@pytest.mark.thorough
async def test_a_store_with_data_starts_without_pd(tmp_path: Path, pd: FakePd) -> None:
    settings = settings_for(tmp_path, pd)
    async with serving(settings) as node:
        await call(node, "RawPut", pd.regions[0], key=b"a", value=b"kept")
        store_id = node.store_id
    port, beats = pd.port, len(pd.region_heartbeats)
    await pd.stop()
    async with serving(settings) as node:
        assert (await call(node, "RawGet", pd.regions[0], key=b"a")).value == b"kept"
        assert node.store_id == store_id
        pd.stores.clear()
        await pd.start(port)
        await eventually(lambda: store_id in pd.stores and len(pd.region_heartbeats) > beats)


@pytest.mark.thorough
async def test_a_copy_of_a_running_store_is_refused(tmp_path: Path) -> None:
    async with running_pd(tmp_path) as rig:
        target = FakePd()
        target.address = rig.node.address
        async with running(settings_for(tmp_path, target)) as node:
            (tmp_path / "copy").mkdir()
            shutil.copytree(tmp_path / "store", tmp_path / "copy" / "store")
            with pytest.raises(PdStoreDuplicate, match=f"store {node.store_id} is already running at {node.address}"):
                async with running(settings_for(tmp_path / "copy", target)):
                    pass
            known = rig.node.loop.core.stores.get(node.store_id)
            assert known.meta.address == node.address
            assert known.watch.copy_address


@pytest.mark.thorough
async def test_an_older_copy_serves_only_if_that_is_accepted(tmp_path: Path) -> None:
    async with running_pd(tmp_path) as rig:
        target = FakePd()
        target.address = rig.node.address
        settings = settings_for(tmp_path, target)
        async with running(settings) as node:
            store_id = node.store_id
        shutil.copytree(tmp_path / "store", tmp_path / "older")
        async with running(settings) as node:
            # At another address, PD would take the store for running if it has had its first heartbeat.
            settings = replace(settings, server=replace(settings.server, addr=node.address))
        shutil.rmtree(tmp_path / "store")
        (tmp_path / "older").rename(tmp_path / "store")
        for _ in range(4):
            with pytest.raises(PdStoreDuplicate, match="older copy of that of store"):
                async with running(settings):
                    pass
        accepted = replace(settings, storage=replace(settings.storage, accept_older_copy=True))
        async with running(accepted) as node:
            assert node.store_id == store_id


@pytest.mark.thorough
async def test_a_new_disk_takes_the_address_of_the_old_one(tmp_path: Path) -> None:
    """PD asks the address itself who is there now."""
    async with running_pd(tmp_path) as rig:
        target = FakePd()
        target.address = rig.node.address
        async with running(settings_for(tmp_path, target)) as node:
            former, addresses = node.store_id, (node.address, node.peer_address)
        shutil.rmtree(tmp_path / "store")
        settings = settings_for(tmp_path, target, addr=addresses[0], **{"peer-addr": addresses[1]})
        async with running(settings) as node:
            stores = rig.node.loop.core.stores
            assert node.store_id != former
            assert stores.get(former).meta.replaced_by == node.store_id
            assert stores.get(node.store_id).meta.address == addresses[0]


def test_a_generation_is_told_once_it_is_durable() -> None:
    engine = MemoryEngine()
    first = Generation(engine, 11)
    assert (first.process.generation, first.process.token) == (1, 11)
    told = []
    for syncs in (0, 0, 1, 2, 2, 3, 9):
        first.advance(syncs)
        told.append(first.process.generation)
    assert told == [1, 1, 1, 2, 2, 2, 3]
    assert Generation(engine, 22).process.generation == 5, "higher than any that was told"
    assert Generation(engine, 33, is_accepted=True).process.generation > 1 << 32


async def test_addresses_outlive_the_process_while_pd_is_away() -> None:
    engine = MemoryEngine()

    async def get_store(store_id: StoreId) -> StoreMeta:
        return store(store_id, peer_address=f"10.0.0.{store_id}:20170")

    async def no_answer(_store_id: StoreId) -> StoreMeta:
        raise PdUnavailable("away")

    assert await StoreAddresses(get_store, engine=engine).resolve(StoreId(2)) == "10.0.0.2:20170"
    addresses = StoreAddresses(no_answer, engine=engine)
    assert await addresses.resolve(StoreId(2)) == "10.0.0.2:20170"
    with pytest.raises(PdUnavailable, match="the address of store 3 is not known"):
        await addresses.resolve(StoreId(3))
    addresses.heard(StoreId(2), "10.0.9.9:20170")
    addresses.heard(StoreId(4), "10.0.9.9:20170")
    assert await StoreAddresses(no_answer, engine=engine).resolve(StoreId(2)) == "10.0.9.9:20170"
    with pytest.raises(PdUnavailable):
        await addresses.resolve(StoreId(4))


@pytest.mark.thorough
@pytest.mark.parametrize("is_pd_away", [False, True])
@pytest.mark.parametrize(("own", "dialled"), [("original:20170", "10.0.0.9:20170"), ("copy:20170", "10.0.0.9:0")])
async def test_a_copy_of_a_cluster_does_not_dial_the_original(
    own: str, dialled: str, is_pd_away: bool, tmp_path: Path, pd: FakePd
) -> None:
    """A store of the original that has just started would take the copy's log, and later serve its rows."""

    def settings_at(address: str) -> StoreSettings:
        return settings_for(tmp_path, pd, **{"advertise-peer-addr": address})

    pd.stores[9] = metapb_pb2.Store(id=9, peer_address="10.0.0.9:20170")
    async with serving(settings_at("original:20170")) as node:
        assert await node.links.resolve(9) == "10.0.0.9:20170"
    pd.stores[9] = metapb_pb2.Store(id=9, peer_address="10.0.0.9:0")
    if is_pd_away:
        await pd.stop()
    for _ in range(2):
        async with serving(settings_at(own)) as node:
            assert await node.links.resolve(9) == dialled


async def test_addresses_that_were_saved_without_the_own_one_wait_for_their_stores() -> None:
    """As 0.11 has saved them."""

    async def no_answer(_store_id: StoreId) -> StoreMeta:
        raise PdUnavailable("away")

    batch = (engine := MemoryEngine()).batch()
    batch.put(CF_META, address_key(StoreId(2)), dump_record("10.0.0.2:20170"))
    engine.write(batch)
    addresses = StoreAddresses(no_answer, engine=engine)
    addresses.note_own(StoreId(1), "10.0.0.1:20170")
    assert await addresses.resolve(StoreId(2)) == "10.0.0.2:0"
    addresses.heard(StoreId(2), "10.0.0.2:20170")
    assert await addresses.resolve(StoreId(2)) == "10.0.0.2:20170"


async def test_an_address_outlives_a_move_of_pd() -> None:
    """Otherwise a store that cannot reach PD would lose the other stores too."""
    answers = [store(2, peer_address="10.0.0.2:20170"), store(2, peer_address="10.0.0.2:0")]

    async def get_store(_store_id: StoreId) -> StoreMeta:
        return answers.pop(0)

    addresses = StoreAddresses(get_store, fresh_ms=0)
    assert [await addresses.resolve(StoreId(2)) for _ in range(2)] == ["10.0.0.2:20170"] * 2
    assert not answers


async def test_an_empty_store_waits_for_pd_as_long_as_it_takes(
    tmp_path: Path, pd: FakePd, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    """Only PD can give it an id."""
    monkeypatch.setattr(node_module, "PdClientTimes", partial(PdClientTimes, connect_window_ms=20))
    port = pd.port
    await pd.stop()
    node = StoreNode(settings_for(tmp_path, pd), exit_process=lambda _status: None)
    starting = asyncio.ensure_future(node.start())
    try:
        await eventually(lambda: caplog.text.count("an empty store waits for PD") > 2)
        assert not starting.done()
        await pd.start(port)
        await starting
        assert node.store_id in pd.stores
    finally:
        await node.stop()
