"""Splits a raw region at many keys with one request to its leader."""

from functools import partial

import grpc
from bench.harness.demo import await_true
from bench.harness.flare_cluster import SETTLE_SECONDS_MAX, FlareCluster

from flaredb.wire.pb import kvrpcpb_pb2
from flaredb.wire.services import TIKV_METHODS


def split_at(cluster: FlareCluster, keys: list[bytes]) -> None:
    """Split the region of the first key at all ``keys``. Errors: SystemExit if its leader keeps refusing."""
    await_true(partial(_split, cluster, keys), SETTLE_SECONDS_MAX, "a region is split")


def _split(cluster: FlareCluster, keys: list[bytes]) -> bool:
    route = [route for route in cluster.routes() if route.start_key <= keys[0]][-1]
    method = TIKV_METHODS["SplitRegion"]
    request = kvrpcpb_pb2.SplitRegionRequest(context=route.context, split_keys=keys, is_raw_kv=True)
    with grpc.insecure_channel(route.address) as channel:
        call = channel.unary_unary(method.path, method.request.SerializeToString, method.response.FromString)
        return not call(request, timeout=30).HasField("region_error")
