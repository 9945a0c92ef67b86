"""The calls of pdpb.PD that split and scatter regions, and show operators."""

from typing import Any

from flaredb.pd.cluster import schedule_messages as m
from flaredb.pd.cluster.messages import PdError, PdErrorKind
from flaredb.server.grpc.coroutines import UnaryCoroutine
from flaredb.server.grpc.stream import Stream
from flaredb.server.pd.loop import PdLoop
from flaredb.wire.encoded_bounds import real_id
from flaredb.wire.pb import pdpb_pb2

WAIT_MS_MAX = 180_000
WAY_BACK_MS = 500
"""Part of the client's deadline reserved for sending the response."""


class SchedulingCalls:
    """Handlers that return a response without a header, as ``service`` expects."""

    def __init__(self, loop: PdLoop) -> None:
        self._loop = loop

    def table(self) -> dict[str, UnaryCoroutine]:
        """Handlers by method name."""
        return {
            "SplitRegions": self._split_regions,
            "SplitAndScatterRegions": self._split_and_scatter_regions,
            "ScatterRegion": self._scatter_region,
            "GetOperator": self._get_operator,
        }

    async def _split_regions(self, request: pdpb_pb2.SplitRegionsRequest, stream: Stream) -> Any:
        call = m.SplitRegions(tuple(request.split_keys), wait_ms_of(stream.remaining_s), request.may_merge)
        result = await self._loop.call(call)
        return pdpb_pb2.SplitRegionsResponse(
            finished_percentage=result.finished_percentage, regions_id=result.region_ids
        )

    async def _split_and_scatter_regions(self, request: pdpb_pb2.SplitAndScatterRegionsRequest, stream: Stream) -> Any:
        call = m.SplitAndScatterRegions(tuple(request.split_keys), request.group, wait_ms_of(stream.remaining_s))
        result = await self._loop.call(call)
        return pdpb_pb2.SplitAndScatterRegionsResponse(
            split_finished_percentage=result.finished_percentage,
            scatter_finished_percentage=result.scatter_finished_percentage,
            regions_id=result.region_ids,
        )

    async def _scatter_region(self, request: pdpb_pb2.ScatterRegionRequest, _stream: Stream) -> Any:
        """Scatter regions. TiKV's old clients name one region and check the header's error; newer ones name several
        and read the list of failed regions."""
        ids = tuple(real_id(region_id) for region_id in request.regions_id or [request.region_id])
        result = await self._loop.call(m.ScatterRegion(ids, request.group, request.skip_store_limit))
        if not request.regions_id and result.failed_region_ids:
            raise PdError(PdErrorKind.UNKNOWN, f"region {ids[0]} cannot be scattered now; try again")
        return pdpb_pb2.ScatterRegionResponse(
            finished_percentage=result.finished_percentage, failed_regions_id=result.failed_region_ids
        )

    async def _get_operator(self, request: pdpb_pb2.GetOperatorRequest, _stream: Stream) -> Any:
        found = await self._loop.call(m.GetOperator(real_id(request.region_id)))
        return pdpb_pb2.GetOperatorResponse(
            region_id=found.region_id,
            desc=found.desc.encode(),
            status=int(found.status),  # type: ignore[arg-type]
            kind=found.kind.encode(),
        )


def wait_ms_of(remaining_seconds: float | None) -> int:
    """How long a response may be delayed, given the time until the client's deadline (None: it set none)."""
    if remaining_seconds is None:
        return WAIT_MS_MAX
    return max(min(int(remaining_seconds * 1000) - WAY_BACK_MS, WAIT_MS_MAX), 0)
