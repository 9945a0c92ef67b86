"""Requests of clients that got rounded bounds from PD, which their region id shows (docs/design/clients.md).

These bounds are exact for transactions. A raw client would skip the rows between the region's end and the rounded one,
so it is refused with the real bounds.
"""

import time
from collections.abc import Callable, Iterable, Sequence
from dataclasses import replace
from functools import lru_cache
from itertools import pairwise

from flaredb.engine.base import Engine, TooManyDeleted
from flaredb.model.commands import CLIENT_CFS, DATA_CFS, TXN_LATEST, TXN_LOCK, Scan
from flaredb.model.region import Region
from flaredb.server.grpc.call import Reply
from flaredb.server.kv.split_scan import ANY_OTHER_VERSION
from flaredb.server.kv.user_agents import learns_bounds_from_errors
from flaredb.wire.encoded_bounds import encoded_region, real_id
from flaredb.wire.keyspaces import KeyspacesInUse
from flaredb.wire.raw_calls import RawCall
from flaredb.wire.records import dump_record
from flaredb.wire.requests import Route
from flaredb.wire.txn_calls import TxnCall

REFUSALS_MAX = 256
"""Regions whose last refusal is remembered."""

DELETED_MAX = 1_000
"""A column family that begins with more deleted rows counts as used."""

RegionsIn = Callable[[bytes, bytes], Sequence[Region]]
"""The store's regions that overlap [start, end), in key order."""


def no_regions(_start: bytes, _end: bytes) -> Sequence[Region]:
    """RegionsIn of a store without regions."""
    return ()


@lru_cache(maxsize=4096)
def real_route(route: Route) -> Route:
    """The route with the id by which the store knows the region."""
    return route._replace(region_id=real_id(route.region_id))


class RoundedRoutes:
    """Finds the real region of a request with a rounded id, and notes where raw clients were refused.

    Use it on the event loop's thread only.
    """

    def __init__(self, regions_in: RegionsIn) -> None:
        self._regions_in = regions_in
        self._refused_s: dict[int, float] = {}

    def resolve(self, call: RawCall, route: Route, command: object, user_agent: str) -> Route:
        """The route for the store. That of a raw call leads to EpochNotMatch."""
        route = real_route(route)
        if isinstance(call, TxnCall):
            return route
        if not learns_bounds_from_errors(user_agent) or self._begins_beyond(route, command):
            self._refused_s.pop(route.region_id, None)
            self._refused_s[route.region_id] = time.monotonic()
            if len(self._refused_s) > REFUSALS_MAX:
                del self._refused_s[next(iter(self._refused_s))]
        return route._replace(version=ANY_OTHER_VERSION)

    def _begins_beyond(self, route: Route, command: object) -> bool:
        """True for a reverse scan that begins behind the region's real end, where the error names no region."""
        if not isinstance(command, Scan) or not command.reverse:
            return False
        regions = self._regions_in(command.start, command.end)
        return not regions or regions[-1].id != route.region_id or not regions[-1].contains_as_end(command.end)

    def cover(self, scan: Scan, region: Region) -> tuple[Scan, Sequence[Region]] | None:
        """The scan up to the rounded end of the region, and the regions that it reads. None if some are not here."""
        rounded = encoded_region(region)
        if rounded is None or scan.reverse:
            return None
        end = min(filter(None, (scan.end, rounded.end_key)), default=b"")
        regions = self._regions_in(scan.start, end)
        if not regions or not regions[0].contains(scan.start) or not regions[-1].contains_as_end(end):
            return None
        if any(left.end_key != right.start_key for left, right in pairwise(regions)):
            return None
        return replace(scan, end=end), regions

    def report(self, engine: Engine, _data: bytes, reply: Reply) -> None:
        """Serve KEYSPACES_IN_USE."""
        now_s = time.monotonic()
        used = KeyspacesInUse(
            has_rows(engine, CLIENT_CFS),
            has_rows(engine, (DATA_CFS[TXN_LATEST], DATA_CFS[TXN_LOCK])),
            {region_id: int((now_s - at_s) * 1000) for region_id, at_s in self._refused_s.items()},
        )
        reply.answer(dump_record(used))


def has_rows(engine: Engine, families: Iterable[str]) -> bool:
    """Whether any of the column families has a row, or too many deleted ones to tell quickly."""
    try:
        return any(list(engine.scan(cf, b"", None, limit=1, deleted_max=DELETED_MAX)) for cf in families)
    except TooManyDeleted:
        return True
