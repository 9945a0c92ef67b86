"""Limits the large writes on each link to what it carries in about an election timeout (docs/design/leaders.md).

A write in the log can no longer be refused, and all later ones of its region wait for it. So large writes wait in front
of the log, where small ones pass them. The regions on a link share its window, which grows by what they commit and
shrinks with time. A write stops counting soon if the link is not what it waits for, so disks and CPUs are not limited.
Regions take turns on a link, so each may use its share of the link even if others have filled the window.
"""

from collections.abc import Mapping

from flaredb.model.commands import Request
from flaredb.model.ids import RegionId, StoreId
from flaredb.model.limits import KIB, MIB
from flaredb.model.region import PeerRole, has_majority
from flaredb.raft import ProgressState
from flaredb.store.health.links import Links
from flaredb.store.replicas.peer import Peer

FIRST_BYTES = 2 * MIB
CONGESTED_BYTES_MIN = 64 * KIB

OVERDUE = 1.5
"""A window is closed while one of its writes is so many horizons old: the link may have become much slower."""

PARKED_MAX = 4
LATENCY_MAX = 5.5
"""Horizons that a write may wait for room, and may be expected to take in all: a bit less than clients wait."""

FORGET_AFTER = 10
"""Horizons without a write."""


class _Window:
    __slots__ = ("region_bytes", "size_bytes", "used_bytes", "used_ms", "writes")

    def __init__(self) -> None:
        self.size_bytes = FIRST_BYTES
        self.used_bytes = self.used_ms = 0
        self.region_bytes: dict[RegionId, int] = {}
        self.writes: dict[int, tuple[int, int, RegionId]] = {}
        """(time of admission, size, region) by the ``id`` of the request, oldest first."""

    def has_room(self, overdue_ms: float) -> bool:
        oldest = next(iter(self.writes.values()), None)
        return oldest is None or (self.used_bytes < self.size_bytes and oldest[0] > overdue_ms)

    def has_share(self, region_id: RegionId, size_bytes: int, carried_bytes: float) -> bool:
        """True if less than ``carried_bytes`` delay a write while the regions take turns.

        Each other region sends at most as much as this one meanwhile, and none counts for more than half of the link.
        """
        own_bytes = self.region_bytes.get(region_id, 0)
        others = len(self.region_bytes) - bool(own_bytes)
        return others > 0 and own_bytes + others * min(own_bytes + size_bytes, carried_bytes / 2) < carried_bytes

    def add(self, key: int, region_id: RegionId, size_bytes: int, now_ms: int) -> None:
        self.writes[key] = now_ms, size_bytes, region_id
        self.region_bytes[region_id] = self.region_bytes.get(region_id, 0) + size_bytes
        self.used_bytes += size_bytes
        self.used_ms = now_ms

    def remove(self, key: int, is_delivered: bool) -> None:
        if key in self.writes:
            _, size_bytes, region_id = self.writes.pop(key)
            if left_bytes := self.region_bytes.pop(region_id) - size_bytes:
                self.region_bytes[region_id] = left_bytes
            self.used_bytes -= size_bytes
            self.size_bytes += size_bytes * is_delivered


class LinkWindows:
    """Invariant: ``release`` has removed every request that is answered."""

    def __init__(self, links: Links, election_ms: int) -> None:
        self._links, self._election_ms = links, election_ms
        self._windows: dict[StoreId, _Window] = {}
        self.admitted: dict[int, list[_Window]] = {}
        """By the ``id`` of the request."""
        self.parked_bytes: dict[RegionId, int] = {}
        """Size of the writes that wait for room. They are parked (store/parked.py)."""
        self.may_have_room = False
        """Those writes should be looked at again."""

    @property
    def horizon_ms(self) -> int:
        """About how long a link takes for a full window."""
        return self._election_ms + self._links.longest_delay_ms

    def admit(self, peer: Peer, request: Request, size_bytes: int, now_ms: int) -> bool:
        """Count a write, if the links to a majority have any room. So no write is too large."""
        if id(request) in self.admitted:
            return True
        overdue_ms = now_ms - OVERDUE * self.horizon_ms
        roomy: dict[StoreId, _Window] = {}
        for store_id in _followers(peer):
            window = self._windows.get(store_id) or self._windows.setdefault(store_id, _Window())
            carried_bytes = max(self._links.bytes_per_ms.get(store_id, 0) * self.horizon_ms, CONGESTED_BYTES_MIN)
            if window.has_room(overdue_ms) or window.has_share(peer.region.id, size_bytes, carried_bytes):
                roomy[store_id] = window
        if not has_majority(peer.region, (peer.meta.store_id, *roomy)):
            return False
        for window in roomy.values():
            window.add(id(request), peer.region.id, size_bytes, now_ms)
        self.admitted[id(request)] = list(roomy.values())
        return True

    def release(self, request: Request, is_done: bool) -> None:
        """Forget a request that is answered."""
        for window in self.admitted.pop(id(request), ()):
            window.remove(id(request), is_done)
            self.may_have_room = bool(self.parked_bytes)

    def withdraw(self, request: Request) -> None:
        """Undo ``admit`` for a write that waits for an earlier one, whose room it must not take."""
        for window in self.admitted.pop(id(request), ()):
            window.remove(id(request), False)

    def is_overloaded(self, peer: Peer, size_bytes: int, awake: Mapping[RegionId, Peer], now_ms: int) -> bool:
        """True if a write would take too long behind those that wait already. Pre: ``admit`` has returned False."""
        links, free = self._links, []
        for store_id in _followers(peer):
            if now_ms - links.congested.get(store_id, now_ms) >= self.horizon_ms:
                window, region_id = self._windows[store_id], peer.region.id
                parked = {
                    key: size
                    for key, size in self.parked_bytes.items()
                    if key in awake and awake[key].region.peer_on(store_id)
                }
                own_bytes = window.region_bytes.get(region_id, 0) + parked.get(region_id, 0) + size_bytes
                round_robin_bytes = own_bytes * len({region_id, *parked, *window.region_bytes})
                all_bytes = min(window.used_bytes + sum(parked.values()) + size_bytes, round_robin_bytes)
                if parked and all_bytes > links.bytes_per_ms.get(store_id, 0) * LATENCY_MAX * self.horizon_ms:
                    continue
            free.append(store_id)
        return not has_majority(peer.region, (peer.meta.store_id, *free))

    def note_parked(self, region_id: RegionId, size_bytes: int) -> None:
        """Count a write that waits."""
        self.parked_bytes[region_id] = self.parked_bytes.get(region_id, 0) + size_bytes

    def forget_parked(self) -> None:
        """All writes that wait are being admitted anew."""
        self.parked_bytes, self.may_have_room = {}, False

    def tick(self, now_ms: int, tick_ms: int) -> None:
        """Shrink the windows, and stop counting the writes that have left."""
        self.may_have_room, horizon_ms = bool(self.parked_bytes), self.horizon_ms
        for store_id, window in list(self._windows.items()):
            shrunk_bytes = window.size_bytes - window.size_bytes * tick_ms // horizon_ms
            if store_id in self._links.congested:
                window.size_bytes = max(shrunk_bytes, CONGESTED_BYTES_MIN)
            elif window.writes or now_ms - window.used_ms < FORGET_AFTER * horizon_ms:
                window.size_bytes = max(shrunk_bytes, min(window.size_bytes, max(FIRST_BYTES, 2 * window.used_bytes)))
                left_ms = now_ms - self._election_ms // 2
                for key in [key for key, (at_ms, _, _) in window.writes.items() if at_ms <= left_ms]:
                    window.remove(key, True)
            else:
                del self._windows[store_id]


def _followers(peer: Peer) -> list[StoreId]:
    """The stores of the other voters, without those that take no entries if the region can do without them."""
    voters = [meta for meta in peer.region.peers if meta.id != peer.meta.id and meta.role is not PeerRole.LEARNER]
    taking = [
        meta.store_id
        for meta in voters
        if (progress := peer.node.progress.get(meta.id)) is not None
        and progress.state is ProgressState.Replicate
        and progress.is_alive()
    ]
    return taking if has_majority(peer.region, (peer.meta.store_id, *taking)) else [meta.store_id for meta in voters]
