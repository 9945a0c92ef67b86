"""When hibernating replicas wake, are reported to PD, and are checked for membership: a few at a time."""

from collections import OrderedDict
from collections.abc import Iterator, Mapping
from heapq import heappop, heappush

from flaredb.model.ids import RegionId
from flaredb.model.region import Region
from flaredb.store.config import StoreConfig
from flaredb.store.hibernation.hibernated import Hibernated
from flaredb.store.replicas.peer import Peer

REPORTS_PER_TICK_MIN = 16

CHECK_INTERVAL_MS_MIN = 1_000
"""Between two requests to PD about members."""

WAKES_PER_STEP_MAX = 256
"""Takes about 20 ms."""


class HibernationSchedule:
    """Queues of region ids. A replica that has woken or gone meanwhile is skipped when its turn comes."""

    __slots__ = ("_check_interval_ms", "_config", "_next_check_ms", "_reports", "_to_check", "to_wake")

    def __init__(self, config: StoreConfig, now_ms: int) -> None:
        self._config = config.raftstore
        self.to_wake: OrderedDict[RegionId, None] = OrderedDict()
        """Replicas that wake in the next steps, in this order."""
        self._reports: list[tuple[int, RegionId]] = []
        """A heap of (earliest time of the next report to PD, region)."""
        self._to_check: list[RegionId] = []
        """Replicas that PD is still to be asked about in this round, from the end of the list."""
        self._check_interval_ms = 0
        self._next_check_ms = now_ms + self._config.abnormal_leader_missing_duration_ms

    def wake_soon(self, region_id: RegionId) -> None:
        """Have a replica woken in one of the next steps."""
        self.to_wake[region_id] = None

    def take_wakes(self) -> list[RegionId]:
        """Remove and return the replicas that wake in this step."""
        return [self.to_wake.popitem(last=False)[0] for _ in range(min(len(self.to_wake), WAKES_PER_STEP_MAX))]

    def queue_report(self, replica: Hibernated) -> None:
        """Give a leader a turn when its next report is due, unless it has one."""
        if not replica.is_report_queued:
            replica.is_report_queued = True
            heappush(self._reports, (replica.reports.next_ms, replica.region.id))

    def take_reports(self, peers: Mapping[RegionId, Peer | Hibernated], now_ms: int) -> Iterator[Hibernated]:
        """Remove and yield the leaders whose turn it is: a share per tick, so that reports spread over time."""
        queue, config = self._reports, self._config
        share = 2 * len(queue) * config.raft_base_tick_interval_ms // config.pd_heartbeat_tick_interval_ms
        for _ in range(max(share, REPORTS_PER_TICK_MIN)):
            if not queue or queue[0][0] > now_ms:
                return
            replica = peers.get(heappop(queue)[1])
            if replica is not None and replica.is_report_queued:
                replica.is_report_queued = False
                if isinstance(replica, Hibernated) and replica.is_leader:
                    yield replica

    def take_check(self, peers: Mapping[RegionId, Peer | Hibernated], now_ms: int) -> Region | None:
        """The region to ask PD about now, if any. Each has its turn every ``abnormal-leader-missing-duration``; if
        there are many, one every CHECK_INTERVAL_MS_MIN.
        """
        if now_ms < self._next_check_ms:
            return None
        if not self._to_check:
            self._to_check = [region_id for region_id, replica in peers.items() if _could_be_removed(replica)]
            pause_ms = self._config.abnormal_leader_missing_duration_ms // max(len(self._to_check), 1)
            self._check_interval_ms = max(pause_ms, CHECK_INTERVAL_MS_MIN)
        self._next_check_ms = now_ms + self._check_interval_ms
        replica = peers.get(self._to_check.pop()) if self._to_check else None
        return replica.region if isinstance(replica, Hibernated) else None


def _could_be_removed(replica: Peer | Hibernated) -> bool:
    return isinstance(replica, Hibernated) and len(replica.region.peers) > 1
