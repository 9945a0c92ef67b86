"""Pages about traffic: the hot regions of each store, and what each store has to do."""

from collections import defaultdict
from collections.abc import Iterator
from typing import Any

from aiohttp import web

from flaredb.model.ids import StoreId
from flaredb.model.region import Peer, PeerRole
from flaredb.pd.cluster.region_tree import RegionRecord
from flaredb.server.pd.pages.answers import API, json_answer
from flaredb.server.pd.pages.api import PdApi

HOT_KEYS_PER_S = 500
"""From so many keys in a second, a region is listed as hot."""

READ, WRITE = "read", "write"


class TrafficPages:
    """Rates are per second, from the last reports of the regions' leaders. Leaders serve reads, all replicas write."""

    def __init__(self, api: PdApi) -> None:
        self._api = api

    def routes(self) -> Iterator[web.RouteDef]:
        """All routes."""
        yield web.get(f"{API}/hotspot/regions/{{kind:{READ}|{WRITE}}}", self.hot_regions)
        yield web.get(f"{API}/hotspot/stores", self.stores)

    async def hot_regions(self, request: web.Request) -> web.Response:
        """The hot regions of all stores, or of those in ?store_id=: as peers, and as leaders."""
        kind = request.match_info["kind"]
        wanted = request.query.getall("store_id", [])
        found: dict[str, dict[StoreId, list[Any]]] = {"as_peer": defaultdict(list), "as_leader": defaultdict(list)}
        for record in self._api.core.regions:
            size, keys = _rates(record, kind)
            if keys < HOT_KEYS_PER_S:
                continue
            for peer in _busy_peers(record, kind):
                if wanted and str(peer.store_id) not in wanted:
                    continue
                is_leader = peer == record.leader
                shown = {
                    "store_id": peer.store_id,
                    "stores": [other.store_id for other in record.region.peers],
                    "is_leader": is_leader,
                    "is_learner": peer.role == PeerRole.LEARNER,
                    "region_id": record.region.id,
                    "flow_bytes": size,
                    "flow_keys": keys,
                }
                found["as_peer"][peer.store_id].append(shown)
                if is_leader:
                    found["as_leader"][peer.store_id].append(shown)
        return json_answer(
            {role: {store: _with_totals(hot) for store, hot in stores.items()} for role, stores in found.items()}
        )

    async def stores(self, _request: web.Request) -> web.Response:
        """Bytes and keys that each store reads and writes."""
        rates: dict[str, dict[StoreId, float]] = {
            f"{unit}-{kind}-rate": {store.meta.id: 0.0 for store in self._api.core.stores}
            for kind in (WRITE, READ)
            for unit in ("bytes", "keys")
        }
        for record in self._api.core.regions:
            for kind in (WRITE, READ):
                size, keys = _rates(record, kind)
                for peer in _busy_peers(record, kind):
                    rates[f"bytes-{kind}-rate"][peer.store_id] += size
                    rates[f"keys-{kind}-rate"][peer.store_id] += keys
        return json_answer(rates)


def _rates(record: RegionRecord, kind: str) -> tuple[float, float]:
    """Bytes and keys per second."""
    amounts = (record.bytes_read, record.keys_read) if kind == READ else (record.bytes_written, record.keys_written)
    size, keys = (round(amount / max(1, record.interval_s), 1) for amount in amounts)
    return size, keys


def _busy_peers(record: RegionRecord, kind: str) -> tuple[Peer, ...]:
    if kind == WRITE:
        return record.region.peers
    return (record.leader,) if record.leader else ()


def _with_totals(hot: list[Any]) -> dict[str, Any]:
    return {
        "total_flow_bytes": sum(shown["flow_bytes"] for shown in hot),
        "total_flow_keys": sum(shown["flow_keys"] for shown in hot),
        "regions_count": len(hot),
        "statistics": hot,
    }
