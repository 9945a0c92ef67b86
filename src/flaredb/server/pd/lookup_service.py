"""PD's region lookups. Each shows the regions in the form that its client can read (bounds.py)."""

from collections.abc import Callable, Sequence
from dataclasses import replace
from typing import Any

from google.protobuf.message import DecodeError

from flaredb.model.cluster import RegionRoute
from flaredb.pd.cluster import messages as m
from flaredb.server.grpc.call import Status
from flaredb.server.grpc.coroutines import CallFailed, UnaryCoroutine
from flaredb.server.grpc.stream import Stream
from flaredb.server.pd.bounds import ClientBounds, Form
from flaredb.server.pd.loop import PdLoop
from flaredb.wire.encoded_bounds import encoded_region, is_encoded, real_id
from flaredb.wire.pb import pdpb_pb2
from flaredb.wire.pd_convert import route_to_pb
from flaredb.wire.services import PD_METHODS

QUERY_ITEMS_MAX = 10_000

_KEYS: dict[str, Callable[[Any], list[bytes]]] = {
    "GetRegion": lambda request: [request.region_key],
    "GetPrevRegion": lambda request: [request.region_key],
    "GetRegionByID": lambda _request: [],
    "ScanRegions": lambda request: [request.start_key],
    "BatchScanRegions": lambda request: [part.start_key for part in request.ranges],
}


def keys_looked_up(path: str, data: bytes) -> list[bytes] | None:
    """The keys in the request of a unary call; None unless it is a valid lookup."""
    name = path.rpartition("/")[2]
    try:
        return _KEYS[name](PD_METHODS[name].request.FromString(data)) if name in _KEYS else None
    except DecodeError:
        return None


class LookupCalls:
    """The handlers. PdService checks the cluster id and adds the header."""

    def __init__(self, loop: PdLoop, bounds: ClientBounds) -> None:
        self._loop = loop
        self._bounds = bounds

    def table(self) -> dict[str, UnaryCoroutine]:
        """The unary handlers by method name."""
        return {
            "GetRegion": self._get_region,
            "GetPrevRegion": self._get_previous_region,
            "GetRegionByID": self._get_region_by_id,
            "ScanRegions": self._scan_regions,
            "BatchScanRegions": self._batch_scan_regions,
        }

    async def query(self, request: pdpb_pb2.QueryRegionRequest, stream: Stream) -> pdpb_pb2.QueryRegionResponse:
        """Answer one request of a QueryRegion stream. Errors: PdError, CallFailed."""
        keys, prev_keys, ids = tuple(request.keys), tuple(request.prev_keys), tuple(request.ids)
        items = len(keys) + len(prev_keys) + len(ids)
        if items > QUERY_ITEMS_MAX:
            text = f"{items} regions asked for at once, the limit is {QUERY_ITEMS_MAX}"
            raise CallFailed(Status.INVALID_ARGUMENT, text)
        found = await self._loop.call(m.QueryRegions(keys, prev_keys, tuple(map(real_id, ids))))
        routes = {route.region.id: route for route in found.routes}
        before = [routes.get(region_id) for region_id in found.prev_key_ids]
        before_txn = [await self._before_for_txn(*pair) for pair in zip(prev_keys, before, strict=True)]
        form = await self._form(stream, [*before_txn, *found.routes], keys + prev_keys, ids)
        response = pdpb_pb2.QueryRegionResponse()

        def add(route: RegionRoute | None, asked_id: int = 0) -> int:
            shown = _shown(route, form)
            if shown is None:
                return 0
            listed_id = asked_id or shown.region.id
            if listed_id not in response.regions_by_id:
                response.regions_by_id[listed_id].CopyFrom(route_to_pb(shown, pdpb_pb2.RegionResponse))
            return listed_id

        response.key_id_map.extend([add(routes.get(region_id)) for region_id in found.key_ids])
        response.prev_key_id_map.extend([add(route) for route in (before if form is Form.PLAIN else before_txn)])
        for region_id in ids:
            add(routes.get(real_id(region_id)), region_id)
        return response

    async def _form(
        self, stream: Stream, routes: Sequence[RegionRoute | None], keys: Sequence[bytes], ids: Sequence[int] = ()
    ) -> Form:
        return await self._bounds.form(stream, [route.region for route in routes if route], keys, ids)

    async def _get_region(self, request: pdpb_pb2.GetRegionRequest, stream: Stream) -> Any:
        route = await self._loop.call(m.GetRegion(request.region_key))
        return _response(route, await self._form(stream, [route], [request.region_key]))

    async def _get_previous_region(self, request: pdpb_pb2.GetRegionRequest, stream: Stream) -> Any:
        route = await self._loop.call(m.GetPrevRegion(request.region_key))
        for_txn = await self._before_for_txn(request.region_key, route)
        form = await self._form(stream, [route, for_txn], [request.region_key])
        return _response(route if form is Form.PLAIN else for_txn, form)

    async def _before_for_txn(self, key: bytes, route: RegionRoute | None) -> RegionRoute | None:
        """Go back from ``route``, the region before that of ``key``, to one in which transactions can have keys."""
        while route is not None and is_encoded(key) and encoded_region(route.region) is None:
            route = await self._loop.call(m.GetPrevRegion(route.region.start_key))
        return route

    async def _get_region_by_id(self, request: pdpb_pb2.GetRegionByIDRequest, stream: Stream) -> Any:
        route = await self._loop.call(m.GetRegionById(real_id(request.region_id)))
        return _response(route, await self._form(stream, [route], (), [request.region_id]))

    async def _scan(
        self, stream: Stream, ranges: tuple[m.KeyRange, ...], limit: int, must_cover: bool = False
    ) -> list[Any]:
        """The regions in the ranges. Those that are left out do not count for the limit."""
        routes = await self._loop.call(m.ScanRegions(ranges, limit, must_cover))
        form = await self._form(stream, routes, [part.start for part in ranges])
        found: list[RegionRoute] = []
        while routes:
            found += filter(None, (_shown(route, form) for route in routes))
            end = routes[-1].region.end_key
            ranges = tuple(m.KeyRange(max(part.start, end), part.end) for part in ranges if not b"" < part.end <= end)
            if form is Form.PLAIN or len(found) >= limit or not end or not ranges:
                break
            routes = await self._loop.call(m.ScanRegions(ranges, limit - len(found), must_cover))
        return [route_to_pb(route, pdpb_pb2.Region) for route in found]

    async def _scan_regions(self, request: pdpb_pb2.ScanRegionsRequest, stream: Stream) -> Any:
        regions = await self._scan(stream, (m.KeyRange(request.start_key, request.end_key),), max(request.limit, 0))
        return pdpb_pb2.ScanRegionsResponse(
            region_metas=[region.region for region in regions],
            leaders=[region.leader for region in regions],
            regions=regions,
        )

    async def _batch_scan_regions(self, request: pdpb_pb2.BatchScanRegionsRequest, stream: Stream) -> Any:
        ranges = tuple(m.KeyRange(part.start_key, part.end_key) for part in request.ranges)
        regions = await self._scan(stream, ranges, max(request.limit, 0), request.contain_all_key_range)
        return pdpb_pb2.BatchScanRegionsResponse(regions=regions)


def _shown(route: RegionRoute | None, form: Form) -> RegionRoute | None:
    if route is None or form is Form.PLAIN:
        return route
    region = form.of(route.region)
    return None if region is None else replace(route, region=region)


def _response(route: RegionRoute | None, form: Form) -> Any:
    shown = _shown(route, form)
    return pdpb_pb2.GetRegionResponse() if shown is None else route_to_pb(shown, pdpb_pb2.GetRegionResponse)
