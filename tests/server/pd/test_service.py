"""PD over a real channel: headers, cluster id, streams, held calls, refusals, and a restart."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from itertools import pairwise
from pathlib import Path

import grpc
import pytest

from flaredb.engine.base import CF_META
from flaredb.engine.rocks import open_rocks
from flaredb.model.errors import ConfigError
from flaredb.model.ids import ClusterId, StoreId
from flaredb.model.keys import STORE_IDENT_KEY, decode_memcomparable, encode_memcomparable
from flaredb.model.releases import STORE_VERSION
from flaredb.server.pd.node import MESSAGE_BYTES_MAX
from flaredb.wire.convert import region_to_pb, store_to_pb
from flaredb.wire.encoded_bounds import BOUNDS_KEY, PLAIN, ROUNDED_IDS
from flaredb.wire.pb import etcdserverpb_pb2 as etcd
from flaredb.wire.pb import metapb_pb2 as metapb
from flaredb.wire.pb import pdpb_pb2 as pdpb
from flaredb.wire.services import ETCD_CLUSTER_METHODS, ETCD_KV_METHODS, KEYSPACE_METHODS, PD_METHODS
from flaredb.wire.states import encode_store_ident
from tests.patience import HANG_S
from tests.pd.helpers import region, store
from tests.server.pd_rig import PdRig, heartbeat_pb, hold_long, pd_node, running_pd, until

ANY_CLUSTER = ("GetMembers", "GetClusterInfo", "IsSnapshotRecovering")
STREAMS = ("Tso", "QueryRegion", "RegionHeartbeat")


@pytest.fixture
async def pd(tmp_path: Path) -> AsyncIterator[PdRig]:
    async with running_pd(tmp_path) as rig:
        yield rig


async def test_members_name_a_leader_with_an_id_and_a_full_url(pd: PdRig) -> None:
    method = PD_METHODS["GetMembers"]
    call = pd.channel.unary_unary(method.path, None, method.response.FromString)
    response = await call(b"", timeout=HANG_S)
    assert response.header.cluster_id == pd.cluster_id != 0
    assert not response.header.HasField("error")
    assert response.leader.member_id != 0
    assert list(response.leader.client_urls) == [f"http://{pd.node.address}"]
    assert list(response.members) == [response.leader]


async def test_the_mode_is_pd(pd: PdRig) -> None:
    response = await pd.call("GetClusterInfo", header=pdpb.ResponseHeader())
    assert list(response.serviceModes) == [pdpb.PD_SVC_MODE]


async def test_a_wrong_cluster_id_is_refused_by_every_unary_method_but_three(pd: PdRig) -> None:
    right, pd.cluster_id = pd.cluster_id, 7
    for name, method in PD_METHODS.items():
        if method.arity != "unary_unary" or "header" not in method.request.DESCRIPTOR.fields_by_name:
            continue
        if name in ANY_CLUSTER:
            continue
        with pytest.raises(grpc.aio.AioRpcError) as refusal:
            await pd.raw(name)
        if refusal.value.code() is grpc.StatusCode.UNIMPLEMENTED:
            assert name in (refusal.value.details() or ""), name
            continue
        assert refusal.value.code() is grpc.StatusCode.FAILED_PRECONDITION, name
        assert refusal.value.details() == f"mismatch cluster id, need {right} but got 7", name


async def test_processes_of_another_cluster_are_noticed(pd: PdRig, caplog: pytest.LogCaptureFixture) -> None:
    """As a rule this PD was started on an empty directory instead of its own."""
    assert pd.node.service.foreign.recent == 0
    pd.cluster_id = 7
    for _ in range(2):
        await pd.raw("GetMembers")
    assert pd.node.service.foreign.recent == 7
    told = [
        record for record in caplog.records if record.getMessage() == "processes of another cluster are calling this PD"
    ]
    assert len(told) == 1
    assert pd.node._api.cluster_status()["foreign_cluster"] == 7


async def test_a_wrong_cluster_id_ends_every_stream(pd: PdRig) -> None:
    pd.cluster_id = 7
    for name in STREAMS:
        stream = pd.stream(name)
        await stream.write(PD_METHODS[name].request(header=pd.header()))
        with pytest.raises(grpc.aio.AioRpcError, match="mismatch cluster id") as refusal:
            await anext(aiter(stream))
        assert refusal.value.code() is grpc.StatusCode.FAILED_PRECONDITION


async def test_keyspaces_are_refused_with_the_way_round_them(pd: PdRig) -> None:
    """The refusal does not depend on the method's request: its bytes are never decoded."""
    for name, method in KEYSPACE_METHODS.items():
        for body in (b"", method.request(name="k").SerializeToString() if name == "LoadKeyspace" else b"", b"\xff" * 9):
            refusal: grpc.aio.AioRpcError | None = None
            try:
                if method.server_streaming:
                    async for _ in pd.channel.unary_stream(method.path)(body, timeout=HANG_S):
                        pass
                else:
                    await pd.channel.unary_unary(method.path)(body, timeout=HANG_S)
            except grpc.aio.AioRpcError as error:
                refusal = error
            assert refusal is not None, name
            assert refusal.code() is grpc.StatusCode.UNIMPLEMENTED, name
            text = refusal.details() or ""
            assert name in text
            assert "without a keyspace and without API V2" in text


async def test_metadata_of_other_services_is_empty(pd: PdRig) -> None:
    """Newer Go clients look for such services first, and try for 5 s if the call fails."""
    path = "/meta_storagepb.MetaStorage/"
    assert await pd.channel.unary_unary(f"{path}Get")(b"\x12\x01k", timeout=HANG_S) == b""
    with pytest.raises(grpc.aio.AioRpcError, match="no resource groups"):
        await pd.channel.unary_unary(f"{path}Put")(b"", timeout=HANG_S)
    with pytest.raises(grpc.aio.AioRpcError, match="no resource groups"):
        await anext(aiter(pd.channel.unary_stream(f"{path}Watch")(b"", timeout=HANG_S)))


@asynccontextmanager
async def client_of(pd: PdRig) -> AsyncIterator[PdRig]:
    """Another client, on a connection of its own."""
    async with grpc.aio.insecure_channel(pd.node.address, [("grpc.use_local_subchannel_pool", 1)]) as channel:
        rig = PdRig(pd.node, channel)
        rig.cluster_id = pd.cluster_id
        yield rig


async def split_between(pd: PdRig, *bounds: bytes) -> None:
    """Let PD know regions 2, 3, ... with these bounds."""
    await pd.bootstrap()
    for number, (start, end) in enumerate(pairwise((b"", *bounds, b""))):
        await pd.report(region(2 + number, start, end, version=2))


async def test_transactional_clients_can_read_the_bounds_of_a_region(pd: PdRig) -> None:
    """They decode them, and go on to a store, which tells them what does not work."""
    await split_between(pd, b"m")
    zebra = encode_memcomparable(b"zebra")
    async with client_of(pd) as txn:
        await txn.call("GetMinTS")
        for plain, region_id in ((b"a", 2), (b"zebra", 3)):
            by_key = (await txn.call("GetRegion", region_key=encode_memcomparable(plain))).region
            by_id = (await txn.call("GetRegionByID", region_id=region_id)).region
            for found in (by_key, by_id):
                assert found.id == ROUNDED_IDS + region_id
                for bound in (found.start_key, found.end_key):
                    assert not bound or decode_memcomparable(bound)
        stream = txn.stream("QueryRegion")
        await stream.write(pdpb.QueryRegionRequest(header=pd.header(), keys=[zebra]))
        assert (await stream.read()).regions_by_id[ROUNDED_IDS + 3].region.start_key == encode_memcomparable(b"m")
        await stream.done_writing()
    async with client_of(pd) as raw:
        assert (await raw.call("GetRegion", region_key=b"zebra")).region.start_key == b"m"
        assert (await raw.call("GetRegion", region_key=zebra)).region.start_key == b"m"


async def test_a_raw_client_that_goes_on_at_an_encoded_bound_passes_over_nothing(pd: PdRig) -> None:
    """Regions with transactional data end there. The bounds for a transactional client would hide rows from it."""
    order, user = encode_memcomparable(b"order/07"), b"user/0005"
    await split_between(pd, order, user)
    async with client_of(pd) as raw:
        assert (await raw.call("GetRegion", region_key=order)).region.id >= ROUNDED_IDS, "a store can correct this"
        assert (await raw.call("GetRegion", region_key=b"order/1")).region.end_key == user
        assert (await raw.call("GetRegion", region_key=order)).region.end_key == user
        assert (await raw.call("ScanRegions", start_key=order, limit=1)).regions[0].region.end_key == user
    async with client_of(pd) as txn:
        await txn.call("GetMinTS")
        assert (await txn.call("GetRegion", region_key=order)).region.end_key != user
        told = {"metadata": ((BOUNDS_KEY, PLAIN),)}
        assert (await txn.raw("GetRegion", region_key=order, **told)).region.end_key == user


async def test_bytes_that_are_no_request(pd: PdRig) -> None:
    """Told, in unary calls, streams and etcd's; found by sending them to a real port."""
    noise = b"\xff" * 9
    for method in (PD_METHODS["ScanRegions"], PD_METHODS["AllocID"], ETCD_KV_METHODS["Range"]):
        with pytest.raises(grpc.aio.AioRpcError) as refusal:
            await pd.channel.unary_unary(method.path)(noise, timeout=HANG_S)
        assert refusal.value.code() is grpc.StatusCode.INVALID_ARGUMENT
        assert f"the request is not a valid {method.request.DESCRIPTOR.full_name}" in (refusal.value.details() or "")
    for name in STREAMS:
        stream = pd.channel.stream_stream(PD_METHODS[name].path)(timeout=HANG_S)
        await stream.write(noise)
        assert await stream.code() is grpc.StatusCode.INVALID_ARGUMENT
        assert "the request is no" in (await stream.details() or "")


@pytest.mark.thorough
async def test_a_compressed_message_is_unpacked_unless_it_is_too_large(pd: PdRig) -> None:
    """Some kilobytes of it may be hundreds of megabytes."""
    call = pd.channel.unary_unary(PD_METHODS["GetMembers"].path)
    with pytest.raises(grpc.aio.AioRpcError, match="gzip") as refusal:
        await call(bytes(MESSAGE_BYTES_MAX + 1), timeout=HANG_S, compression=grpc.Compression.Gzip)
    assert refusal.value.code() is grpc.StatusCode.RESOURCE_EXHAUSTED
    request = pdpb.GetMembersRequest(header=pd.header()).SerializeToString() * 1_000
    assert await call(request, timeout=HANG_S, compression=grpc.Compression.Gzip)


async def test_a_message_larger_than_any_client_has_for_pd_is_refused(pd: PdRig) -> None:
    call = pd.channel.unary_unary(PD_METHODS["GetMembers"].path)
    with pytest.raises(grpc.aio.AioRpcError) as refusal:
        await call(bytes(MESSAGE_BYTES_MAX + 1), timeout=HANG_S)
    assert refusal.value.code() is grpc.StatusCode.RESOURCE_EXHAUSTED


async def test_what_is_not_built_says_so_by_name(pd: PdRig) -> None:
    for name in ("AskSplit", "SetExternalTimestamp"):
        with pytest.raises(grpc.aio.AioRpcError) as refusal:
            await pd.raw(name)
        assert refusal.value.code() is grpc.StatusCode.UNIMPLEMENTED
        assert name in (refusal.value.details() or "")


async def test_a_forwarded_call_is_served_here(pd: PdRig) -> None:
    metadata = (("pd-forwarded-host", f"http://{pd.node.address}"),)
    assert (await pd.raw("AllocID", metadata=metadata)).id == 1


async def test_a_new_cluster_step_by_step(pd: PdRig) -> None:
    assert not (await pd.call("IsBootstrapped")).bootstrapped
    assert (await pd.call("AllocID")).id == 1
    batch = await pd.call("AllocID", count=3)
    assert (batch.id, batch.count) == (4, 3)
    first = await pd.bootstrap()
    assert (await pd.call("IsBootstrapped")).bootstrapped
    again = await pd.raw("Bootstrap", store=store_to_pb(store(1)), region=region_to_pb(first))
    assert again.header.error.type == pdpb.ALREADY_BOOTSTRAPPED
    await pd.call("PutStore", store=store_to_pb(store(3)))
    stats = pdpb.StoreStats(store_id=3, capacity=100, available=60)
    stats.cpu_load.regions.add().cuts.add(key=b"of a tenant")
    beat = await pd.call("StoreHeartbeat", stats=stats)
    assert (beat.cluster_version, beat.state) == (STORE_VERSION, metapb.Serving)
    found = await pd.call("GetStore", store_id=3)
    assert (found.store.address, found.stats.capacity) == (store(3).address, 100)
    assert b"of a tenant" not in found.SerializeToString()
    assert [item.id for item in (await pd.call("GetAllStores")).stores] == [1, 3]
    unknown = await pd.raw("GetStore", store_id=9)
    assert "invalid store ID" in unknown.header.error.message
    assert "not found" in unknown.header.error.message
    assert not (await pd.call("IsSnapshotRecovering")).marked


@pytest.mark.thorough
async def test_before_bootstrap_stores_are_listed_as_an_error_not_as_a_crash(pd: PdRig) -> None:
    response = await pd.raw("GetAllStores")
    assert response.header.error.type == pdpb.NOT_BOOTSTRAPPED


async def test_lookups(pd: PdRig) -> None:
    await pd.bootstrap()
    left, right = region(2, b"", b"m", version=2), region(5, b"m", b"", version=2)
    await pd.report(right)
    await pd.report(left)
    got = await pd.call("GetRegion", region_key=b"x")
    assert (got.region.id, got.leader) == (5, got.region.peers[0])
    assert (await pd.call("GetPrevRegion", region_key=b"x")).region.id == 2
    assert (await pd.call("GetRegionByID", region_id=5)).region.start_key == b"m"
    assert not (await pd.call("GetRegionByID", region_id=99)).HasField("region")
    scan = await pd.call("ScanRegions", start_key=b"", limit=10)
    assert [item.id for item in scan.region_metas] == [item.region.id for item in scan.regions] == [2, 5]
    assert list(scan.leaders) == [item.leader for item in scan.regions]
    batch = await pd.call("BatchScanRegions", ranges=[pdpb.KeyRange(start_key=b"a", end_key=b"b")])
    assert [item.region.id for item in batch.regions] == [2]


async def test_a_lookup_waits_for_the_leader(pd: PdRig) -> None:
    first = await pd.bootstrap()
    hold_long(pd)
    lookup = asyncio.ensure_future(pd.call("GetRegion", region_key=b"x"))
    await until(lambda: pd.node.loop.core.parked_calls == 1)
    await pd.report(first)
    response = await lookup
    assert response.leader.id == first.peers[0].id
    assert pd.node.loop.core.parked_calls == 0


async def test_query_region_answers_each_request_in_order(pd: PdRig) -> None:
    await pd.bootstrap()
    await pd.report(region(5, b"m", b"", version=2))
    await pd.report(region(2, b"", b"m", version=2))
    stream = pd.stream("QueryRegion")
    for keys, ids in (([b"a", b"z"], []), ([], [5, 77])):
        await stream.write(pdpb.QueryRegionRequest(header=pd.header(), keys=keys, ids=ids, prev_keys=keys))
    first, second = await stream.read(), await stream.read()
    assert list(first.key_id_map) == [2, 5]
    assert list(first.prev_key_id_map) == [0, 2]
    assert set(first.regions_by_id) == {2, 5}
    assert list(second.key_id_map) == []
    assert set(second.regions_by_id) == {5}
    assert not second.header.HasField("error")
    await stream.done_writing()


async def test_timestamps_come_in_order_and_only_grow(pd: PdRig) -> None:
    stream = pd.stream("Tso")
    newest = 0
    for count in (1, 64, 1, 10_000):
        await stream.write(pdpb.TsoRequest(header=pd.header(), count=count))
        response = await stream.read()
        assert response.count == count
        last = (response.timestamp.physical << 18) + response.timestamp.logical
        assert last - count + 1 > newest
        newest = last
    await stream.write(pdpb.TsoRequest(header=pd.header(), count=0))
    with pytest.raises(grpc.aio.AioRpcError, match="0 timestamps"):
        await stream.read()
    lowest = (await pd.call("GetMinTS")).timestamp
    assert (lowest.physical << 18) + lowest.logical > newest


@pytest.mark.thorough
async def test_requests_for_timestamps_that_do_not_wait_for_each_other_are_all_answered_in_order(pd):
    """The first ones wait for PD to save its bound, and more of them than fit into the stream's queue."""
    counts, stream = range(1, 300), pd.stream("Tso")
    for count in counts:
        await stream.write(pdpb.TsoRequest(header=pd.header(), count=count))
    await stream.done_writing()
    responses = [await stream.read() for _ in counts]
    assert [response.count for response in responses] == list(counts)
    stamps = [(response.timestamp.physical, response.timestamp.logical) for response in responses]
    assert stamps == sorted(set(stamps))
    assert await stream.code() is grpc.StatusCode.OK


async def test_a_stale_report_is_refused_on_the_stream_which_stays(pd: PdRig) -> None:
    await pd.bootstrap()
    stream = pd.stream("RegionHeartbeat")
    newer, older = region(2, version=3), region(2, version=2)
    for report in (newer, older, newer):
        await stream.write(heartbeat_pb(pd, report))
    await stream.write(heartbeat_pb(pd, newer, term=5))
    for _ in range(2):
        refusal = await stream.read()
        assert refusal.header.error.type == pdpb.UNKNOWN
        assert refusal.target_peer.id == newer.peers[0].id
    await stream.done_writing()
    assert await stream.read() is grpc.aio.EOF


@pytest.fixture
def without_locks(pd: PdRig, monkeypatch: pytest.MonkeyPatch) -> None:
    """Rounds of garbage collection need no store, and a client waits for the end of its round."""
    monkeypatch.setattr(pd.node.gc_worker, "_finish_old_txns", lambda _ts: asyncio.sleep(0, 0))
    monkeypatch.setattr("flaredb.server.pd.gc_worker.CLIENT_WAIT_SECONDS", HANG_S)


@pytest.mark.usefixtures("without_locks")
async def test_safe_points(pd: PdRig) -> None:
    assert (await pd.call("GetGCSafePoint")).safe_point == 0
    assert (await pd.call("UpdateGCSafePoint", safe_point=9)).new_safe_point == 9
    claim = await pd.call("UpdateServiceGCSafePoint", service_id=b"backup", TTL=60, safe_point=12)
    assert (claim.service_id, claim.min_safe_point) == (b"gc_worker", 9)
    refused = await pd.raw("UpdateServiceGCSafePoint", service_id=b"", TTL=60, safe_point=12)
    assert refused.header.error.type == pdpb.INVALID_VALUE
    state = (await pd.call("GetGCState", keyspace_scope=pdpb.KeyspaceScope(keyspace_id=0xFFFFFFFF))).gc_state
    assert (state.txn_safe_point, state.gc_safe_point) == (9, 9)
    assert [(barrier.barrier_id, barrier.barrier_ts) for barrier in state.gc_barriers] == [("backup", 12)]


@pytest.mark.usefixtures("without_locks")
async def test_garbage_collection_in_the_newer_protocol(pd: PdRig) -> None:
    barrier = await pd.call("SetGCBarrier", barrier_id="export", barrier_ts=20, ttl_seconds=60)
    assert barrier.new_barrier_info.barrier_id == "export"
    txn = await pd.call("AdvanceTxnSafePoint", target=30)
    assert (txn.old_txn_safe_point, txn.new_txn_safe_point) == (0, 20)
    assert "export" in txn.blocker_description
    assert (await pd.call("AdvanceGCSafePoint", target=15)).new_gc_safe_point == 15
    for name, fields in (
        ("AdvanceGCSafePoint", {"target": 25}),
        ("AdvanceTxnSafePoint", {"target": 19}),
        ("SetGCBarrier", {"barrier_id": "late", "barrier_ts": 19, "ttl_seconds": 60}),
    ):
        assert (await pd.raw(name, **fields)).header.error.type == pdpb.INVALID_VALUE
    state = (await pd.call("GetGCState")).gc_state
    assert (state.txn_safe_point, state.gc_safe_point) == (20, 15)
    assert (await pd.call("DeleteGCBarrier", barrier_id="export")).deleted_barrier_info.barrier_ts == 20
    assert not (await pd.call("DeleteGCBarrier", barrier_id="export")).HasField("deleted_barrier_info")


async def test_splits_are_known_as_soon_as_they_are_reported(pd: PdRig) -> None:
    first = await pd.bootstrap()
    await pd.report(first)
    ids = (await pd.call("AskBatchSplit", region=region_to_pb(first), split_count=2)).ids
    assert len({split.new_region_id for split in ids}) == 2
    assert [len(split.new_peer_ids) for split in ids] == [1, 1]
    results = [region(9, b"", b"m", version=2), region(2, b"m", b"", version=2)]
    await pd.call("ReportBatchSplit", regions=[region_to_pb(result) for result in results])
    assert (await pd.call("GetRegion", region_key=b"a")).region.id == 9


async def test_the_number_of_replicas(pd: PdRig) -> None:
    await pd.bootstrap()
    await pd.call("PutClusterConfig", cluster=metapb.Cluster(max_peer_count=5))
    cluster = (await pd.call("GetClusterConfig")).cluster
    assert (cluster.id, cluster.max_peer_count) == (pd.cluster_id, 5)


async def test_an_unknown_enum_number_is_refused_with_a_status(pd: PdRig) -> None:
    odd = store_to_pb(store(1))
    odd.state = 9  # type: ignore[assignment]
    with pytest.raises(grpc.aio.AioRpcError) as refusal:
        await pd.raw("Bootstrap", store=odd, region=region_to_pb(region(2)))
    assert refusal.value.code() is grpc.StatusCode.INVALID_ARGUMENT


@pytest.mark.thorough
async def test_etcd_answers_that_transactional_clients_ask_for(pd: PdRig) -> None:
    listing = ETCD_CLUSTER_METHODS["MemberList"]
    call = pd.channel.unary_unary(listing.path, listing.request.SerializeToString, listing.response.FromString)
    [member] = (await call(etcd.MemberListRequest(), timeout=HANG_S)).members
    assert list(member.clientURLs) == [f"http://{pd.node.address}"]
    reading = ETCD_KV_METHODS["Range"]
    call = pd.channel.unary_unary(reading.path, reading.request.SerializeToString, reading.response.FromString)
    await pd.call("UpdateGCSafePoint", safe_point=9)
    known = await call(etcd.RangeRequest(key=b"/tidb/store/gcworker/saved_safe_point"), timeout=HANG_S)
    assert [pair.value for pair in known.kvs] == [b"9"]
    unknown = await call(etcd.RangeRequest(key=b"/elsewhere"), timeout=HANG_S)
    assert (unknown.count, len(unknown.kvs)) == (0, 0)
    assert unknown.header.cluster_id != 0


async def test_etcd_put_advances_the_txn_safe_point_as_old_collectors_do(pd: PdRig) -> None:
    putting = ETCD_KV_METHODS["Put"]
    call = pd.channel.unary_unary(putting.path, putting.request.SerializeToString, putting.response.FromString)
    key = b"/tidb/store/gcworker/saved_safe_point"
    await call(etcd.PutRequest(key=key, value=b"30"), timeout=HANG_S)
    assert (await pd.call("GetGCState")).gc_state.txn_safe_point == 30
    await pd.call("SetGCBarrier", barrier_id="export", barrier_ts=40, ttl_seconds=60)
    for refused, code, text in (
        (etcd.PutRequest(key=key, value=b"29"), grpc.StatusCode.FAILED_PRECONDITION, "cannot go back"),
        (etcd.PutRequest(key=key, value=b"50"), grpc.StatusCode.FAILED_PRECONDITION, "export"),
        (etcd.PutRequest(key=key, value=b"soon"), grpc.StatusCode.INVALID_ARGUMENT, "not a timestamp"),
        (etcd.PutRequest(key=b"/elsewhere", value=b"1"), grpc.StatusCode.INVALID_ARGUMENT, "/elsewhere"),
    ):
        with pytest.raises(grpc.aio.AioRpcError, match=text) as refusal:
            await call(refused, timeout=HANG_S)
        assert refusal.value.code() is code


async def test_health_is_served_on_the_same_port(pd: PdRig) -> None:
    check = pd.channel.unary_unary("/grpc.health.v1.Health/Check")
    assert await check(b"", timeout=HANG_S) == b"\x08\x01"


async def test_an_initial_layout_reaches_the_stores_that_poll_for_it(tmp_path: Path) -> None:
    layout = {"split-keys": ["g", "p"], "stores": 3}
    async with running_pd(tmp_path, bootstrap=layout) as pd:
        assert (await pd.call("IsBootstrapped")).bootstrapped
        hold_long(pd)
        poll = asyncio.ensure_future(pd.call("ScanRegions"))
        await until(lambda: pd.node.loop.core.parked_calls == 1)
        for store_id in (1, 2, 3):
            await pd.call("PutStore", store=store_to_pb(store(store_id)))
        regions = (await poll).region_metas
    assert [item.start_key for item in regions] == [b"", b"g", b"p"]
    assert [item.peers[0].store_id for item in regions] == [1, 2, 3]


@pytest.mark.thorough
async def test_a_restart_keeps_the_cluster(tmp_path: Path) -> None:
    async with running_pd(tmp_path) as pd:
        before, _ = pd.cluster_id, await pd.bootstrap()
        taken = (await pd.call("AllocID", count=10)).id
    async with running_pd(tmp_path) as pd:
        assert pd.cluster_id == before
        assert (await pd.call("AllocID")).id > taken
        assert [item.id for item in (await pd.call("ScanRegions")).region_metas] == [2]


async def test_a_second_pd_on_the_same_directory_or_port_is_told_what_to_change(pd: PdRig, tmp_path: Path) -> None:
    same_directory = pd_node(tmp_path)
    with pytest.raises(ConfigError, match=r"(?s)/pd.*data-dir"):
        await same_directory.start()
    await same_directory.stop()
    same_port = pd_node(tmp_path / "other", pd.node.address)
    with pytest.raises(ConfigError, match=f"port in use.*{pd.node.address}.*client-urls"):
        await same_port.start()
    await same_port.stop()
    assert (await pd.call("AllocID")).id


async def test_the_directory_of_a_store_is_refused(tmp_path: Path) -> None:
    engine = open_rocks(tmp_path / "pd")
    batch = engine.batch()
    batch.put(CF_META, STORE_IDENT_KEY, encode_store_ident(ClusterId(1), StoreId(1)))
    engine.write(batch)
    engine.sync()
    engine.close()
    node = pd_node(tmp_path)
    with pytest.raises(ConfigError, match="data of a store"):
        await node.start()
    await node.stop()


@pytest.mark.thorough
async def test_of_many_calls_at_once_none_is_dropped(pd: PdRig) -> None:
    method = PD_METHODS["GetMembers"]
    call = pd.channel.unary_unary(method.path, None, None)
    answers = await asyncio.gather(*(call(b"", timeout=HANG_S) for _ in range(1_400)))
    assert all(answers)
