"""Where the other replicas of a region are, and when they were last heard."""

from flaredb.model.ids import StoreId
from flaredb.model.region import Region


class Contacts:
    """By peer id: the members, and senders of messages that are not known here as members."""

    __slots__ = ("last_heard_ms", "store_of")

    def __init__(self, region: Region) -> None:
        self.store_of: dict[int, StoreId] = {}
        self.last_heard_ms: dict[int, int] = {}
        self.set_members(region)

    def set_members(self, region: Region) -> None:
        """Send to the region's members only, until others write."""
        self.store_of = {meta.id: meta.store_id for meta in region.peers}

    def keep_members(self, region: Region, now_ms: int) -> None:
        """Forget when others than the members were heard. The silence of new members counts from now."""
        self.last_heard_ms = {meta.id: self.last_heard_ms.get(meta.id, now_ms) for meta in region.peers}

    def learn(self, peer_id: int, store_id: StoreId) -> None:
        """Note where to answer a sender that is not known as a member."""
        self.store_of[peer_id] = store_id

    def hear(self, peer_id: int, now_ms: int) -> None:
        """Note that a replica is alive."""
        self.last_heard_ms[peer_id] = now_ms

    def silent_since(self, peer_id: int, default_ms: int) -> int:
        """When a replica was last heard. If it never was, its silence counts from ``default_ms`` from now on."""
        return self.last_heard_ms.setdefault(peer_id, default_ms)
