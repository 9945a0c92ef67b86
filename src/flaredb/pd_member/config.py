"""Settings of PD's own Raft group."""

from flaredb.model.limits import GIB
from flaredb.store.config import StoreConfig
from flaredb.store.settings import FlowControlConfig
from flaredb.support.lazy_dataclasses import dataclass

_SPREAD_TICKS_MIN = 4
"""Least random part of the election timeout, in ticks. It makes split votes rare."""


@dataclass(frozen=True, slots=True)
class GroupConfig:
    """How fast the group notices that its leader is lost."""

    tick_ms: int = 100
    """Between two heartbeats of the leader."""

    election_ms: int = 1_000
    """After this long without a heartbeat the other members elect a new leader."""

    @property
    def store(self) -> StoreConfig:
        """The configuration of the store core below PD: one region that never splits, hibernates or refuses work."""
        ticks = max(self.election_ms // self.tick_ms, 2)
        return StoreConfig().changed(
            raft_base_tick_interval_ms=self.tick_ms,
            raft_heartbeat_ticks=1,
            raft_election_timeout_ticks=ticks,
            raft_max_election_timeout_ticks=ticks + max(ticks // 3, _SPREAD_TICKS_MIN),
            hibernate_regions=False,
            region_split_size_bytes=0,
            flow_control=_NEVER,
            heeds_space=False,
        )


_NEVER = FlowControlConfig(
    memtables_threshold=1 << 20,
    l0_files_threshold=1 << 20,
    soft_pending_compaction_bytes_limit_bytes=(1 << 20) * GIB,
    hard_pending_compaction_bytes_limit_bytes=(1 << 21) * GIB,
)
