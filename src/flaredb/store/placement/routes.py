"""Caches where regions are according to PD, for the error message to a client that asks the wrong store."""

from collections import OrderedDict
from collections.abc import Iterable

from flaredb.model.cluster import RegionRoute
from flaredb.model.ids import RegionId

ROUTES_MAX = 65_536


class RouteCache:
    """At most ROUTES_MAX routes; the oldest are dropped. An older epoch never replaces a newer one."""

    __slots__ = ("_routes", "first")

    def __init__(self) -> None:
        self._routes: OrderedDict[RegionId, RegionRoute] = OrderedDict()
        self.first: RegionRoute | None = None
        """The region with the lowest keys, as last heard of."""

    def __len__(self) -> int:
        return len(self._routes)

    def learn(self, routes: Iterable[RegionRoute]) -> None:
        """Add routes received from PD."""
        for route in routes:
            known = self._routes.get(route.region.id)
            if known is not None and route.region.epoch.is_older_than(known.region.epoch):
                continue
            self._routes[route.region.id] = route
            if not route.region.start_key:
                self.first = route
            self._routes.move_to_end(route.region.id)
        while len(self._routes) > ROUTES_MAX:
            self._routes.popitem(last=False)

    def describe(self, region_id: RegionId) -> str:
        """Where the region is, as a clause for an error message; empty if that is unknown."""
        route = self._routes.get(region_id)
        if route is None:
            return ""
        stores = ", ".join(str(peer.store_id) for peer in route.region.peers)
        leader = f", led by store {route.leader.store_id}" if route.leader else ""
        return f"PD last placed it on stores {stores}{leader}"
