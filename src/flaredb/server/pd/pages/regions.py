"""Pages about regions: all, one, those of a range or a store, the largest, those in an abnormal state."""

from collections.abc import Callable, Iterator

from aiohttp import web

from flaredb.model.cluster import StoreState
from flaredb.model.ids import RegionId, StoreId
from flaredb.model.region import PeerRole
from flaredb.pd.cluster.region_tree import RegionRecord
from flaredb.server.pd.pages.answers import API, json_answer, json_list, not_found
from flaredb.server.pd.pages.api import PdApi
from flaredb.server.pd.pages.bodies import BadRequest, limit, path_id, path_key, query_key
from flaredb.server.pd.pages.shapes import MIB, region_shape

LIST_DEFAULT = 16
LIST_MAX = 10_240
INDENTED_MAX = 256
"""A longer list has a line for each region."""

_TOP: dict[str, Callable[[RegionRecord], int]] = {
    "confver": lambda record: record.region.epoch.conf_ver,
    "keys": lambda record: record.approximate_keys,
    "readflow": lambda record: record.bytes_read,
    "size": lambda record: record.approximate_size_bytes,
    "version": lambda record: record.region.epoch.version,
    "writeflow": lambda record: record.bytes_written,
}
"""Sort keys for the pages of largest regions, by path."""

_HOLDS: dict[str, Callable[[RegionRecord, StoreId], bool]] = {
    "all": lambda record, store_id: record.region.peer_on(store_id) is not None,
    "leader": lambda record, store_id: record.leader is not None and record.leader.store_id == store_id,
    "learner": lambda record, store_id: any(
        peer.store_id == store_id and peer.role == PeerRole.LEARNER for peer in record.region.peers
    ),
    "pending": lambda record, store_id: any(peer.store_id == store_id for peer in record.pending_peers),
}


class RegionPages:
    """One method per page."""

    def __init__(self, api: PdApi) -> None:
        self._api = api

    def routes(self) -> Iterator[web.RouteDef]:
        """Fixed names before those with a variable in their place."""
        yield web.get(f"{API}/regions", self.all)
        yield web.get(f"{API}/regions/count", self.count)
        yield web.get(f"{API}/regions/key", self.range)
        yield web.get(f"{API}/regions/range-holes", self.holes)
        yield web.get(f"{API}/regions/store/{{id}}", self.of_store)
        yield web.get(f"{API}/regions/sibling/{{id}}", self.siblings)
        yield web.get(f"{API}/regions/check/{{state}}", self.check)
        for name in _TOP:
            yield web.get(f"{API}/regions/{name}", self.top)
        yield web.get(f"{API}/region/id/{{id}}", self.one)
        yield web.get(f"{API}/region/key/{{key:.*}}", self.of_key)

    async def all(self, _request: web.Request) -> web.Response:
        """All regions, by key."""
        return await _list(list(self._api.core.regions))

    async def count(self, _request: web.Request) -> web.Response:
        """Number of regions."""
        return json_answer({"count": len(self._api.core.regions)})

    async def range(self, request: web.Request) -> web.Response:
        """Regions between ?key= and ?end_key=, at most ?limit=."""
        start, end = query_key(request, "key"), query_key(request, "end_key")
        if end and end <= start:
            raise BadRequest("end_key must be after key")
        return await _list(self._api.core.regions.scan(start, end, limit(request, LIST_DEFAULT, LIST_MAX)))

    async def holes(self, _request: web.Request) -> web.Response:
        """Ranges that no known region covers, as pairs of hexadecimal keys."""
        holes, behind = [], b""
        for record in self._api.core.regions:
            if record.region.start_key != behind:
                holes.append([_hex(behind), _hex(record.region.start_key)])
            behind = record.region.end_key
            if not behind:
                return json_answer(holes)
        return json_answer([*holes, [_hex(behind), ""]])

    async def of_store(self, request: web.Request) -> web.Response:
        """Regions with a replica on a store. ?type=leader, learner or pending selects the kind of replica."""
        store_id = StoreId(path_id(request, "store"))
        kind = request.query.get("type", "all")
        if kind not in _HOLDS:
            raise BadRequest(f'type "{kind}" is not known: write {", ".join(_HOLDS)}')
        if self._api.core.stores.find(store_id) is None:
            return not_found(f"store {store_id} does not exist")
        return await _list([record for record in self._api.core.regions if _HOLDS[kind](record, store_id)])

    async def siblings(self, request: web.Request) -> web.Response:
        """The left and right neighbours of a region."""
        region_id = RegionId(path_id(request, "region"))
        tree = self._api.core.regions
        record = tree.by_id(region_id)
        if record is None:
            return not_found(f"region {region_id} does not exist")
        left = tree.before(record.region.start_key)
        right = tree.by_key(record.region.end_key) if record.region.end_key else None
        return await _list([found for found in (left, right) if found is not None])

    async def check(self, request: web.Request) -> web.Response:
        """Regions in the abnormal state that the path names."""
        state = request.match_info["state"]
        needs_care = self._checks().get(state)
        if needs_care is None:
            raise BadRequest(f'check "{state}" is not known: write one of {", ".join(self._checks())}')
        return await _list([record for record in self._api.core.regions if needs_care(record)])

    async def top(self, request: web.Request) -> web.Response:
        """The ?limit= largest regions by the measure that the path names, largest first."""
        most = limit(request, LIST_DEFAULT, LIST_MAX)
        by = _TOP[request.path.rpartition("/")[2]]
        return await _list(sorted(self._api.core.regions, key=by, reverse=True)[:most])

    async def one(self, request: web.Request) -> web.Response:
        """One region, or null if it does not exist, as in PD."""
        record = self._api.core.regions.by_id(RegionId(path_id(request, "region")))
        return json_answer(region_shape(record) if record else None)

    async def of_key(self, request: web.Request) -> web.Response:
        """The region of a key; 404 if none is known."""
        record = self._api.core.regions.by_key(path_key(request, "/region/key/"))
        return json_answer(region_shape(record)) if record else not_found("no region is known to hold this key")

    def _checks(self) -> dict[str, Callable[[RegionRecord], bool]]:
        replicas = self._api.core.max_replicas
        offline = {store.meta.id for store in self._api.core.stores if store.meta.state == StoreState.OFFLINE}
        return {
            "miss-peer": lambda record: len(record.region.peers) < replicas,
            "extra-peer": lambda record: len(record.region.peers) > replicas,
            "down-peer": lambda record: bool(record.down_peers),
            "pending-peer": lambda record: bool(record.pending_peers),
            "learner-peer": lambda record: any(peer.role == PeerRole.LEARNER for peer in record.region.peers),
            "offline-peer": lambda record: any(peer.store_id in offline for peer in record.region.peers),
            "empty-region": lambda record: record.approximate_size_bytes <= MIB,
        }


async def _list(records: list[RegionRecord]) -> web.Response:
    return await json_list("regions", records, region_shape, is_indented=len(records) <= INDENTED_MAX)


def _hex(key: bytes) -> str:
    return key.hex().upper()
