"""Calls about a region rather than its data: SplitRegion."""

from __future__ import annotations

from functools import partial
from typing import Any

from google.protobuf.message import DecodeError

from flaredb.model.errors import InvalidRequest
from flaredb.server.grpc.call import Reply, Status
from flaredb.server.kv.context import ServiceContext
from flaredb.server.kv.rounded_routes import real_route
from flaredb.server.kv.unary import UnaryCalls
from flaredb.wire.requests import WrongCluster
from flaredb.wire.split_calls import encode_split_result, read_split


class RegionCalls:
    """Handlers of region calls. The store answers them through ``unary``, like other unary calls."""

    def __init__(self, context: ServiceContext, unary: UnaryCalls) -> None:
        self._context = context
        self._unary = unary

    def split_region(self, data: bytes, reply: Reply) -> None:
        """Split a region at the given keys. SplitRegionResponse has no field for an invalid request, so that is
        answered with a gRPC status.
        """
        try:
            encoded_context, command, is_raw = read_split(data)
            route = real_route(self._context.routes.read(encoded_context))
        except (WrongCluster, DecodeError, InvalidRequest) as error:
            reply.fail(Status.INVALID_ARGUMENT, f"SplitRegion: {error}")
            return
        self._unary.ask(command, route, len(data), partial(_finish_split, is_raw), reply, 0.0)


def _finish_split(is_raw: bool, reply: Reply, result: Any, _arrived_s: float) -> None:
    reply.answer(encode_split_result(result, is_raw))
