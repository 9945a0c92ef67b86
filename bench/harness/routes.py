"""What a load generator needs to know of a cluster: its regions, their leaders and addresses, asked of PD."""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from functools import partial
from typing import Any

import grpc
from bench.harness.demo import await_true

from flaredb.wire.pb import kvrpcpb_pb2, metapb_pb2, pdpb_pb2
from flaredb.wire.services import PD_METHODS

LEADER_SECONDS_MAX = 60.0


@dataclass(frozen=True, slots=True)
class Route:
    """One region as a client addresses it."""

    start_key: bytes
    end_key: bytes
    address: str
    context: kvrpcpb_pb2.Context


@contextmanager
def calls_of_pd(pd_address: str, timeout_s: float = 5) -> Iterator[Callable[..., Any]]:
    """Makes calls of PD: the name and the request's fields without the header. Errors: grpc.RpcError."""
    with grpc.insecure_channel(pd_address) as channel:

        def call(name: str, **fields: Any) -> Any:
            method = PD_METHODS[name]
            send = channel.unary_unary(
                method.path,
                request_serializer=method.request.SerializeToString,
                response_deserializer=method.response.FromString,
            )
            return send(method.request(**fields), timeout=timeout_s)

        header = pdpb_pb2.RequestHeader(cluster_id=call("GetMembers").header.cluster_id)
        yield partial(call, header=header)


def find_routes(pd_address: str) -> list[Route]:
    """All regions in key order. Errors: grpc.RpcError; SystemExit if a region has no leader."""
    with calls_of_pd(pd_address) as call:
        addresses = {store.id: store.address for store in call("GetAllStores").stores}
        return [_route(region, addresses) for region in call("ScanRegions").regions]


def await_routes(pd_address: str) -> list[Route]:
    """All regions in key order, once each has a leader. Errors: SystemExit if one has none for a minute."""
    found: list[list[Route]] = []

    def has_all() -> bool:
        try:
            found.append(find_routes(pd_address))
        except SystemExit:
            return False
        return True

    await_true(has_all, LEADER_SECONDS_MAX, "every region has a leader")
    return found[-1]


def _route(found: pdpb_pb2.Region, addresses: dict[int, str]) -> Route:
    region = found.region
    if not found.leader.id:
        raise SystemExit(f"region {region.id} has no leader yet")
    peer = metapb_pb2.Peer(id=found.leader.id, store_id=found.leader.store_id)
    context = kvrpcpb_pb2.Context(region_id=region.id, region_epoch=region.region_epoch, peer=peer)
    return Route(region.start_key, region.end_key, addresses[found.leader.store_id], context)
