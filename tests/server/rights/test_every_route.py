"""Every method and page has a rule, and obeys it. A new one fails here until it is listed."""

import asyncio
import re
from typing import get_args

import msgspec
import pytest

from flaredb.model import commands
from flaredb.model.address import Address
from flaredb.model.watch import Watch
from flaredb.rpc.channels import open_channel
from flaredb.rpc.errors import RpcError
from flaredb.security.dialling import http_connection
from flaredb.security.rights import Right
from flaredb.security.tls import Tls
from flaredb.server.grpc.server import Http2Server
from flaredb.server.http_rights import OPEN_PAGES
from flaredb.server.pd.console.pages import file_routes
from flaredb.server.pd.node import PdNode
from flaredb.server.rights.commands import RULES
from flaredb.server.settings.settings import load_pd_settings, load_store_settings
from flaredb.server.store.node import StoreNode
from flaredb.server.store.status import make_app
from flaredb.status.pd_http import Pd, PdRefused
from flaredb.txn import commands as txn
from flaredb.wire.coprocessor import _READERS
from flaredb.wire.pb import etcdserverpb_pb2 as etcd
from flaredb.wire.pb import kvrpcpb_pb2 as pb
from flaredb.wire.pb import tikvpb_pb2
from flaredb.wire.services import TIKV_METHODS
from flaredb.wire.txn_calls import DATA_CALLS
from flaredb.wire.watch_calls import encode_watch
from tests.patience import HANG_S

from .rig import running

pytestmark = pytest.mark.process
packed = msgspec.msgpack.encode


def calls_on(key, ts):
    """(method, whether it needs the right to write, fields): every way in which a request can name a key."""
    own, end = b"a/own", key + b"z"
    bounds = {"start_key": key, "end_key": end}
    put, begun = pb.Mutation(key=key), {"start_version": ts}
    locked = {"op": txn.Op.LOCK, "key": own}
    take = packed([{}, {}, [], [], False, False, [key, end, key, end, 0, key, []]])

    def plugin(name, data):
        return {"copr_name": f"flaredb.{name}", "ranges": [bounds], "data": data}

    return [
        ("RawGet", False, {"key": key}),
        ("RawGetKeyTTL", False, {"key": key}),
        ("RawBatchGet", False, {"keys": [own, key]}),
        ("RawScan", False, {**bounds, "limit": 1}),
        ("RawScan", False, {"start_key": end, "end_key": key, "limit": 1, "reverse": True}),
        ("RawBatchScan", False, {"ranges": [{"start_key": own, "end_key": own + b"z"}, bounds], "each_limit": 1}),
        ("RawChecksum", False, {"ranges": [bounds]}),
        ("RawCoprocessor", False, plugin("watch", encode_watch(Watch(key, end)).data)),
        ("RawCoprocessor", False, plugin("commits", packed(["read", ts, [ts, 0, b""], False, 1, {}, False]))),
        ("RawCoprocessor", False, plugin("commits", packed(["await", 0, 1]))),
        ("RawCoprocessor", True, plugin("modify", bytes(10) + b"1")),
        ("RawPut", True, {"key": key, "value": b"1"}),
        ("RawPut", True, {"key": key, "value": b"1", "ttl": 5}),
        ("RawBatchPut", True, {"pairs": [{"key": own}, {"key": key}]}),
        ("RawBatchDelete", True, {"keys": [own] * 2_100 + [key]}),
        ("RawDelete", True, {"key": key, "cf": "lock"}),
        ("RawCompareAndSwap", True, {"key": key}),
        ("RawDeleteRange", True, bounds),
        ("KvGet", False, {"key": key, "version": ts}),
        ("KvBatchGet", False, {"keys": [own, key], "version": ts}),
        ("KvScan", False, {**bounds, "limit": 1, "version": ts}),
        ("KvScan", False, {**bounds, "limit": 1, "version": ts, "key_only": True, "tally": txn.COUNT}),
        ("KvScan", False, {**bounds, "limit": 1, "version": ts, "key_only": True, "tally": txn.ESTIMATE}),
        ("KvScan", False, {"start_key": own, "end_key": own + b"z", "limit": 1, "version": ts, "extra_key": key}),
        ("KvScan", False, {"version": ts, "page_bytes": 9, "listing": packed([[[key, key, end]], 1])}),
        (
            "KvScan",
            False,
            {"version": ts, "page_bytes": 9, "listing": packed([[[own, own, own + b"z"]], 1]), "extra_key": key},
        ),
        ("KvScanLock", False, {**bounds, "max_version": ts}),
        ("KvResolveLock", False, {**begun, "keys": [key]}),
        ("KVPessimisticRollback", False, {**begun, "keys": [key]}),
        ("KvPessimisticLock", True, {**begun, "for_update_ts": ts, "mutations": [put], "primary_lock": own}),
        ("KvPessimisticLock", True, {**begun, "for_update_ts": ts, "mutations": [{"key": own}], "primary_lock": key}),
        (
            "KvPessimisticLock",
            True,
            {**begun, "for_update_ts": ts, "mutations": [{"op": 201, "key": key, "value": end}], "primary_lock": own},
        ),
        ("KvPrewrite", True, {**begun, "mutations": [put], "primary_lock": own}),
        ("KvPrewrite", True, {**begun, "mutations": [{"key": own}], "primary_lock": key}),
        ("KvPrewrite", True, {**begun, "mutations": [{"key": own}], "primary_lock": own, "secondaries": [key]}),
        ("KvPrewrite", True, {**begun, "mutations": [locked], "assertion_level": txn.CONDITIONAL_LEVEL, "terms": take}),
        ("KvTxnHeartBeat", True, {**begun, "primary_lock": key}),
        ("KvCheckTxnStatus", True, {"lock_ts": ts, "primary_key": key}),
        ("KvCheckSecondaryLocks", True, {**begun, "keys": [key]}),
        ("KvCommit", True, {**begun, "keys": [key], "commit_version": ts + 1}),
        ("KvCleanup", True, {**begun, "key": key}),
        ("KvBatchRollback", True, {**begun, "keys": [own, key]}),
        ("KvDeleteRange", True, bounds),
        ("UnsafeDestroyRange", True, bounds),
    ]


CHECKED = {method for method, _, _ in calls_on(b"", 1)} | {"SplitRegion", "BatchCommands"}
GC_CALLS = {"AdvanceTxnSafePoint", "AdvanceGCSafePoint", "UpdateGCSafePoint"}
BARRIER_CALLS = {"SetGCBarrier", "DeleteGCBarrier", "UpdateServiceGCSafePoint", "GetGCState"}
WITHOUT_KEYS = {"GetHealthFeedback", "GetStoreSafeTS", "CheckLeader"}
VISIBLE_AT_PD = {
    *("GetMembers", "GetClusterInfo", "GetClusterConfig", "IsBootstrapped", "IsSnapshotRecovering", "GetOperator"),
    *("GetStore", "GetAllStores", "Tso", "GetMinTS", "GetGCSafePoint"),
    *("GetRegion", "GetPrevRegion", "GetRegionByID", "QueryRegion", "ScanRegions", "BatchScanRegions"),
}
FOR_CLIENTS = {
    *(f"/tikvpb.Tikv/{name}" for name in CHECKED | WITHOUT_KEYS),
    *(f"/pdpb.PD/{name}" for name in GC_CALLS | BARRIER_CALLS | VISIBLE_AT_PD),
    "/flaredb.Timestamps/Take",
    *("/grpc.health.v1.Health/Check", "/grpc.health.v1.Health/Watch", "/meta_storagepb.MetaStorage/Get"),
    *("/etcdserverpb.Cluster/MemberList", "/etcdserverpb.KV/Range", "/etcdserverpb.KV/Put"),
}
"""All that a client's certificate can call. An addition needs a check, or a line in docs/reference/security.md."""


@pytest.fixture(scope="module")
def served(tmp_path_factory):
    """The gRPC paths that real processes serve to clients, and the routes of PD's and of a store's pages."""
    directory, paths, found = tmp_path_factory.mktemp("routes"), set(), {}
    original = Http2Server.__init__

    def note(self, routes, *arguments, **named):
        paths.update(path for path, route in routes.items() if route.for_rights(Right.CLIENT).serve is not None)
        original(self, routes, *arguments, **named)

    async def start_both():
        (directory / "pd.toml").write_text(f'data-dir = "{directory}/pd"\nclient-urls = "http://127.0.0.1:0"\n')
        pd = PdNode(load_pd_settings(directory / "pd.toml", {}))
        await pd.start()
        (directory / "store.toml").write_text(
            f'[pd]\nendpoints = ["{pd.address}"]\n[storage]\ndata-dir = "{directory}/store"\n'
            '[server]\naddr = "127.0.0.1:0"\npeer-addr = "127.0.0.1:0"\nstatus-addr = "127.0.0.1:0"\n'
        )
        store = StoreNode(load_store_settings(directory / "store.toml", {}))
        try:
            await store.start()
            for name, app in ("pd", pd._load_pages()), ("store", make_app(store)):
                found[name] = {(route.method, route.resource.canonical) for route in app.router.routes()}
        finally:
            await store.stop()
            await pd.stop()

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(Http2Server, "__init__", note)
        asyncio.run(start_both())
    return paths, found


def test_every_method_that_clients_can_call_is_listed(served):
    assert served[0] == FOR_CLIENTS
    plugins = {fields["copr_name"] for method, _, fields in calls_on(b"", 1) if method == "RawCoprocessor"}
    assert plugins == set(_READERS)


def test_every_command_has_a_rule():
    kinds = {*get_args(commands.Command), *get_args(txn.ReadCommand), *get_args(txn.WriteCommand)}
    kinds |= {derived for kind in kinds for derived in kind.__subclasses__()}
    unsent = {"TxnRead", "TxnWrite", "ChangeMembers", "CollectGarbage", "CollectRange", "CollectScattered"}
    unsent |= {"ReadIndex"}  # only a follower asks for it
    assert {kind.__name__ for kind in kinds - {txn.RangeQuery}} - unsent == {kind.__name__ for kind in RULES}


def in_a_frame(rig, name, method, request):
    async def ask():
        member, batch = DATA_CALLS[method].member, TIKV_METHODS["BatchCommands"]
        frame = tikvpb_pb2.BatchCommandsRequest(requests=[{member: request}], request_ids=[1])
        async with open_channel(rig.cluster.stores[0].ports.address, Tls(rig.files(name))) as channel:
            call = channel.stream_stream(batch.path)(timeout=HANG_S)
            await call.write(frame.SerializeToString())
            return batch.response.FromString(await call.read())

    return asyncio.run(ask())


@pytest.mark.parametrize(("key", "may_read", "may_write"), [(b"b/k", 0, 0), (b"shared/k", 1, 0), (b"a/k", 1, 1)])
def test_every_call_on_keys(rig, key, may_read, may_write):
    context = rig.context()
    for method, writes, fields in calls_on(key, rig.ts()):
        try:
            texts = [str(rig.call("a", method, context, **fields))]
        except RpcError as error:
            texts = [error.details]
        is_allowed = may_write if writes else may_read
        if not is_allowed and method in DATA_CALLS and DATA_CALLS[method].member:
            texts.append(str(in_a_frame(rig, "a", method, TIKV_METHODS[method].request(context=context, **fields))))
        for text in texts:
            is_refused = re.search(rf'client \\?"a\\?" may not .*{key.decode()}', text)
            assert bool(is_refused) != bool(is_allowed), (method, text)


def test_splits(tmp_path):
    with running(tmp_path) as rig:
        rig.rights("grant", "a", "--prefix", "application/", "--write")
        rig.rights("enable")
        for is_raw in (True, False):
            refused = rig.call("a", "SplitRegion", split_keys=[b"application/1", b"b"], is_raw_kv=is_raw)
            assert "may not split" in refused.region_error.message
        assert len(rig.call("a", "SplitRegion", split_keys=[b"application/1"]).regions) == 2


def status_of(rig, name, address, method, path):
    connection = http_connection(Address.parse(address), HANG_S, Tls(rig.files(name)))
    try:
        connection.request(method, path)
        return connection.getresponse().status
    finally:
        connection.close()


def test_every_page(rig, served):
    addresses = {"pd": rig.cluster.plan.pd_address, "store": rig.cluster.stores[0].ports.status_address}
    open_pages = set()
    for process, routes in served[1].items():
        for method, path in routes - {route for route in routes if route[0] == "HEAD"}:
            if status_of(rig, "a", addresses[process], method, re.sub(r"\{.*?\}", "1", path)) != 403:
                open_pages.add((method, path))
    assert open_pages == {("GET", path) for path in (*OPEN_PAGES, *(route.path for route in file_routes()))}
    rig.rights("grant", "auditor", "--prefix", "")
    assert status_of(rig, "auditor", addresses["store"], "GET", "/slow") == 200
    assert Pd(rig.url("auditor")).get("/stores")["count"] == 1
    with pytest.raises(PdRefused, match="operator's certificate"):
        Pd(rig.url("auditor")).post("/rights/disable", {})


def test_the_safe_point_needs_its_own_right(rig):
    async def put(name):
        request = etcd.PutRequest(
            key=b"/tidb/store/gcworker/saved_safe_point", value=b"%d" % (rig.ts() - (300_000 << 18))
        )
        async with open_channel(rig.cluster.plan.pd_address, Tls(rig.files(name))) as channel:
            await channel.unary_unary("/etcdserverpb.KV/Put")(request.SerializeToString(), timeout=HANG_S)

    calls = [lambda name, method=method: rig.at_pd(name, method) for method in GC_CALLS]
    calls.append(lambda name: rig.at_pd(name, "UpdateServiceGCSafePoint", service_id=b"gc_worker", TTL=1))
    calls.append(lambda name: rig.at_pd(name, "DeleteGCBarrier", barrier_id="gc_worker"))
    calls.append(lambda name: asyncio.run(put(name)))
    rig.rights("grant", "collector", "--gc")
    for call in calls:
        with pytest.raises(RpcError, match='client "a" may not move the safe point'):
            call("a")
        call("collector")
    assert not rig.call("collector", "KvScanLock", max_version=1).HasField("error")
    assert "may not read" in rig.call("collector", "KvGet", key=b"a/k", version=1).error.abort


def test_barriers_belong_to_their_clients(rig):
    def names(name):
        found = rig.at_pd(name, "GetGCState").gc_state.gc_barriers
        return [barrier.barrier_id for barrier in found if "job" in barrier.barrier_id]

    for name in ("operator", "b"):
        rig.at_pd(name, "SetGCBarrier", barrier_id="job", barrier_ts=rig.ts(), ttl_seconds=600)
    for barrier in ("job", "@b:job"):
        rig.at_pd("a", "DeleteGCBarrier", barrier_id=barrier)
        rig.at_pd("a", "UpdateServiceGCSafePoint", service_id=barrier.encode(), TTL=0)
    assert (names("a"), names("b"), names("operator")) == ([], ["job"], ["@b:job", "job"])
    rig.at_pd("b", "DeleteGCBarrier", barrier_id="job")
    assert names("operator") == ["job"]
    with pytest.raises(RpcError, match="may not have barriers"):
        rig.at_pd("stranger", "SetGCBarrier", barrier_id="job", barrier_ts=rig.ts(), ttl_seconds=600)
