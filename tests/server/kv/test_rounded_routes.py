"""Requests that name a region by its rounded id."""

from types import SimpleNamespace

import grpc
import pytest

from flaredb.engine.memory import MemoryEngine
from flaredb.model.commands import Scan
from flaredb.model.errors import EpochNotMatch
from flaredb.model.keys import encode_memcomparable
from flaredb.server.kv.limits import KvServiceSettings
from flaredb.server.kv.rounded_routes import RoundedRoutes
from flaredb.wire.encoded_bounds import ROUNDED_IDS
from flaredb.wire.keyspaces import KeyspacesInUse
from flaredb.wire.pb import kvrpcpb_pb2 as pb
from flaredb.wire.pb import tikvpb_pb2
from flaredb.wire.records import load_record
from flaredb.wire.requests import Route
from flaredb.wire.txn_calls import DATA_CALLS
from tests.server.kv_rig import context, serve
from tests.store.harness import region

ROUNDED_END = encode_memcomparable(b"user:000")
REGIONS = [region(1, b"", b"user:0001"), region(2, b"user:0001", b"user:0002"), region(3, b"user:0002")]
ROUTE = Route(ROUNDED_IDS + 1, 7, 1, 1, 0, False)


def routes_of(regions):
    return RoundedRoutes(lambda start, end: [each for each in regions if each.overlaps(region(9, start, end))])


def report(routes, engine):
    said = []
    routes.report(engine, b"", SimpleNamespace(answer=said.append))
    return load_record(said[0], KeyspacesInUse)


@pytest.mark.parametrize("name", DATA_CALLS)
def test_only_calls_of_transactions_keep_their_epoch(name):
    route = routes_of(REGIONS).resolve(DATA_CALLS[name], ROUTE, None, "")
    assert (route.region_id, route.version) == (1, 0 if name.startswith("Raw") else 7)


@pytest.mark.parametrize(
    ("user_agent", "end", "reverse", "refused"),
    [
        ("tonic/0.12", b"z", False, [1]),
        ("grpc-go/1", b"z", False, []),
        ("grpc-go/1", b"b", True, []),
        ("grpc-go/1", ROUNDED_END, True, [1]),
    ],
)
def test_pd_hears_of_the_clients_that_will_ask_it_again(user_agent, end, reverse, refused):
    routes = routes_of(REGIONS)
    routes.resolve(DATA_CALLS["RawScan"], ROUTE, Scan(0, b"a", end, 9, reverse, False), user_agent)
    assert list(report(routes, MemoryEngine()).refused_ms) == refused


@pytest.mark.parametrize("cf", ["default", "write", "txn-lock", "txn-latest"])
def test_pd_hears_of_the_first_row(cf):
    engine = MemoryEngine()
    batch = engine.batch()
    batch.put(cf, b"k", b"v")
    engine.write(batch)
    assert report(routes_of([]), engine) == KeyspacesInUse("txn" not in cf, "txn" in cf, {})


def test_a_scan_up_to_the_rounded_end_needs_all_regions():
    scan = Scan(0, b"a", b"", 9, False, False)
    assert routes_of(REGIONS).cover(scan, REGIONS[0]) == (Scan(0, b"a", ROUNDED_END, 9, False, False), REGIONS)
    for missing in REGIONS:
        assert routes_of([each for each in REGIONS if each is not missing]).cover(scan, REGIONS[0]) is None


async def test_a_scan_that_would_skip_rows_is_refused():
    async with serve(KvServiceSettings(raw_scan_region_error="status")) as rig:
        rig.store.decide = lambda request: [] if request.version else EpochNotMatch(1, 0, REGIONS[:1])
        request = pb.RawScanRequest(context=context(), limit=9)
        request.context.region_id += ROUNDED_IDS
        with pytest.raises(grpc.aio.AioRpcError, match="raw-client-urls"):
            await rig.channel.unary_unary("/tikvpb.Tikv/RawScan")(request.SerializeToString())
        stream = rig.batch()
        await stream.write(tikvpb_pb2.BatchCommandsRequest(requests=[{"RawScan": request}], request_ids=[1]))
        error = (await stream.read()).responses[0].RawScan.region_error
        assert error.epoch_not_match.current_regions[0].end_key == b"user:0001"
        await stream.done_writing()


async def test_a_replica_that_is_behind_a_merge_does_not_end_a_scan_at_its_old_bound(monkeypatch):
    cover = routes_of(REGIONS).cover
    monkeypatch.setattr(RoundedRoutes, "cover", staticmethod(cover))
    async with serve(KvServiceSettings(raw_scan_region_error="status")) as rig:
        rig.store.decide = lambda request: [] if request.version else EpochNotMatch(1, 0, REGIONS[:1])
        request = pb.RawScanRequest(context=context(), limit=9)
        request.context.region_id += ROUNDED_IDS
        request.context.peer.store_id = 1
        request.context.region_epoch.version = REGIONS[0].epoch.version
        scan = rig.channel.unary_unary("/tikvpb.Tikv/RawScan")
        await scan(request.SerializeToString())
        request.context.region_epoch.version += 1
        with pytest.raises(grpc.aio.AioRpcError, match="UNAVAILABLE"):
            await scan(request.SerializeToString())
