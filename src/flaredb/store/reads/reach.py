"""Lets a read without a timestamp use other regions that the store leads, besides the one that it names.

Such a read runs within one step, so it finds all regions in one state of the engine. A region joins it on the terms of
a lone get: a lease covers the request, and all committed rows are applied. Nothing is waited for.
See docs/design/tables.md#pages.
"""

from bisect import bisect_left
from operator import itemgetter
from typing import Any

from flaredb.model.keys import plain_key_from
from flaredb.model.pages import size_of_rows
from flaredb.model.region import MergeRole, Region
from flaredb.store.reads import leases
from flaredb.store.reads.rounds import count_by_lease
from flaredb.store.replicas.peer import Peer
from flaredb.store.state import StoreState
from flaredb.txn.rows import encode_key

_KEY = itemgetter(0)


class Reach:
    """The regions of one read. Pre: it is used in the step in which it was made."""

    __slots__ = ("_own", "_stamp", "_store", "joined", "lease_ms")

    def __init__(self, store: StoreState, own: Peer, stamp: leases.Stamp | None) -> None:
        self._store, self._own, self._stamp = store, own, stamp
        self.joined: dict[Peer, tuple[bytes, bytes]] = {}
        """The other regions, each with a range that holds what is read there."""
        self.lease_ms = leases.left_ms(own, stamp) if leases.covers(own, stamp, store.time.clock) else 0
        """For so long after the request was sent, no other store can lead any of the regions."""

    def __call__(self, keys: list[bytes]) -> list[bytes]:
        """Those of the keys that can be read now, in their order."""
        ordered, at = sorted(keys), 0
        reached: list[bytes] = []
        while at < len(ordered):
            region, end = self._store.region_map.find(encode_key(ordered[at])), at + 1
            if region is not None:
                end = bisect_left(ordered, plain_key_from(region.end_key), end) if region.end_key else len(ordered)
                if self._join(region, ordered[at], ordered[end - 1] + b"\x00"):
                    reached += ordered[at:end]
            at = end
        return keys if len(reached) == len(keys) else list(filter(set(reached).__contains__, keys))

    def has_range(self, low: bytes, high: bytes) -> bool:
        """Whether the range lies in one region, and can be read now."""
        region = self._store.region_map.find(encode_key(low))
        if region is None or (region.end_key and high > plain_key_from(region.end_key)):
            return False
        return self._join(region, low, high)

    def _join(self, region: Region, low: bytes, high: bytes) -> bool:
        store, peer = self._store, self._store.awake.get(region.id)
        if peer is self._own:
            return True
        if peer is None or not peer.is_leader or not self.lease_ms:
            return False
        if not leases.can_read(peer, self._stamp, store.time.clock):
            return False
        if peer.stats.is_damaged or (peer.region.merge is not None and peer.region.merge.role is MergeRole.SOURCE):
            return False
        if (range_records := peer.range_records) is not None:  # the read sees only the range deletes of its own region
            bounds = encode_key(low), encode_key(high)
            if any(range_records.tombstones.find(*bounds)) or range_records.deleting.overlapping(*bounds):
                return False
        if not store.pd_time.answered(store.pd_time.request_once(peer)):  # its time and safe point, as leader
            return False
        self.lease_ms = min(self.lease_ms, leases.left_ms(peer, self._stamp))
        first, end = self.joined.get(peer, (low, high))
        self.joined[peer] = min(first, low), max(end, high)
        return True

    def count(self, pairs: list[Any]) -> None:
        """Count the pairs of an answer as the traffic of the regions that hold them, and keep these awake."""
        ordered, own = sorted(pairs, key=_KEY) if self.joined else [], self._own.stats.traffic
        for peer, (low, high) in self.joined.items():
            part = ordered[bisect_left(ordered, low, key=_KEY) : bisect_left(ordered, high, key=_KEY)]
            own.move_reads(peer.stats.traffic, size_of_rows(part), len(part))
            if peer.idle.ticks:
                peer.idle.end()
            count_by_lease(peer)
