"""Who has said that a replica was removed from its region, or that the region was merged (removal.py)."""

from flaredb.model.ids import RegionId
from flaredb.support.lazy_dataclasses import dataclass

_NEVER = -(1 << 62)


@dataclass(slots=True)
class RemovalNotices:
    """Times are ticks of the replica's Raft node. A notice is void once the replica hears a leader again."""

    by_member_tick: int = _NEVER
    by_pd_tick: int = _NEVER
    merged_into: tuple[RegionId, int] | None = None
    """The region that has taken this one's range, and its version since then."""

    def prove_merge(self, target_id: RegionId, version: int, tick: int) -> None:
        """Note a merge that this store has found in the target's log. Nobody needs to confirm it."""
        self.merged_into = (target_id, version)
        self.by_member_tick = self.by_pd_tick = tick
