"""The parts of PD's HTTP API about PD itself and the whole cluster (wire facts 5), and its metrics."""

from collections.abc import Callable
from typing import TYPE_CHECKING, Any

from msgspec.structs import asdict

from flaredb import __version__
from flaredb.model.address import Address
from flaredb.model.ids import StoreId
from flaredb.pd.core import PdCore
from flaredb.rpc.channels import address_of_url
from flaredb.security.tls import NO_TLS, Tls
from flaredb.server.observe.prometheus import process_metrics, render_metrics
from flaredb.server.pd.backup_worker import BackupWorker
from flaredb.server.pd.loop import PdLoop
from flaredb.server.pd.order_streams import OrderStreams
from flaredb.server.pd.pages.clocks import wrong_clocks
from flaredb.server.pd.pages.metrics import clock_metrics, cluster_metrics, hold_metrics, member_metrics
from flaredb.server.pd.pages.shapes import member_labels, member_shape, rfc3339

if TYPE_CHECKING:
    from flaredb.model.holds import Hold


class PdApi:
    """Reads PD's state. Use it on the event loop's thread only; no method waits."""

    def __init__(
        self,
        loop: PdLoop,
        orders: OrderStreams,
        *,
        client_url: str,
        version: str,
        now_ms: Callable[[], int],
        started_at_s: int,
        foreign_cluster: Callable[[], int] = lambda: 0,
        is_connected: Callable[[StoreId], bool] = lambda _: False,
        tls: Tls = NO_TLS,
        backups: BackupWorker | None = None,
        group_id: int = 0,
    ) -> None:
        """``now_ms`` is the core's clock; ``started_at_s`` is a Unix time."""
        self.loop = loop
        self.group_id = group_id
        self._orders = orders
        self.client_url = client_url
        """The URL given to clients."""

        self.is_connected = is_connected
        """Whether the connection of a store's last heartbeat is open."""

        self._version = version
        self._now_ms = now_ms
        self.started_at_s = started_at_s
        self.foreign_cluster = foreign_cluster
        self._tls = tls
        self._backups = backups
        self.connections_refused = 0
        """Connections refused since the start because there were too many."""

    @property
    def core(self) -> PdCore:
        """The core, for reading only. Errors: LeadershipLost unless this member leads."""
        return self.loop.core

    @property
    def host(self) -> str:
        """The host in the URL given to clients."""
        return Address.given(address_of_url(self.client_url)).host

    def members(self) -> dict[str, Any]:
        """The list of members, and which of them leads."""
        leader = self.leader()
        return {
            "header": {"cluster_id": self.loop.cluster_id},
            "members": [member_shape(record) for record in self.loop.member.members()],
            "leader": leader,
            "etcd_leader": leader,
        }

    def leader(self) -> dict[str, Any]:
        """The leading member; empty if none is known."""
        leader = self.loop.leader()
        return {} if leader is None else member_shape(leader)

    def health(self) -> list[dict[str, Any]]:
        """Health of every member: whether the leader has heard from it lately."""
        alive, slow = self.loop.member.alive_ids(), self.loop.member.slow_ids()
        learners, full = self.loop.member.learner_ids(), self.loop.member.full_ids()
        return [
            {
                "name": record.name,
                "member_id": record.id,
                "client_urls": list(record.client_urls),
                "health": record.id in alive,
                **({"is_slow": True} if record.id in slow else {}),
                **({"is_learner": True} if record.id in learners else {}),
                **({"is_full": True} if record.id in full else {}),
                **member_labels(record),
            }
            for record in self.loop.member.members()
        ]

    def version(self) -> dict[str, Any]:
        """The version of the PD whose protocol this one speaks, and FlareDB's own."""
        return {"version": self._version, "release": __version__}

    def status(self) -> dict[str, Any]:
        """Version and start time of this process."""
        return {
            "build_ts": "",
            "version": self._version,
            "release": __version__,
            "git_hash": "",
            "start_timestamp": self.started_at_s,
            "kernel_type": "Classic",
        }

    def cluster(self) -> dict[str, Any]:
        """Cluster id and number of replicas per region."""
        return {"id": self.core.cluster_id, "max_peer_count": self.core.max_replicas}

    def cluster_status(self) -> dict[str, Any]:
        """Whether the cluster is bootstrapped, and since when."""
        at_ms = self.core.bootstrapped_at_ms
        return {
            "raft_bootstrap_time": rfc3339(at_ms / 1_000 if at_ms else 0),
            "is_initialized": at_ms is not None,
            "replication_status": "majority",
            **({"waits_for": self.core.waits_for, "foreign_cluster": self.foreign_cluster()} if at_ms is None else {}),
        }

    def backups(self) -> dict[str, Any]:
        """The newest backup of all data, and what PD does about the next. Times are unix seconds, 0 for none."""
        schedule = self.core.backups
        next_ms = schedule.next_ms(self.core.time.at(self._now_ms()))
        return {
            "newest_at": self.core.backed_up_at_ms / 1_000,
            "place": schedule.place,
            "next_at": (next_ms or 0) / 1_000,
            "running_since": self._backups.began_at_s if self._backups else 0,
            "error": schedule.error(self.loop.cluster_id),
            "ended_at": schedule.newest.ended_at_ms / 1_000,
            "window_seconds": schedule.window_ms / 1_000,
            "saved_until": self.core.logged_until_ms / 1_000,
            "log_error": schedule.log.error if schedule.window_ms else "",
            "log_lacks_base": bool(schedule.window_ms) and not schedule.log.record.saved_ts,
            "writer": asdict(self._backups.writer()) if self._backups else {},
            "forked_place": schedule.forked_place,
            "restores": self.core.unfinished_restores,
            "half_restored": self.core.half_restored,
        }

    def holds(self) -> list[Hold]:
        """What keeps garbage collection and the continuous backup behind."""
        return self.core.holds(self._now_ms())

    def clocks(self) -> dict[str, Any]:
        """The cluster time in unix seconds, the clocks that differ from it, and how far timestamps are ahead of it."""
        kept = self.core.time
        time_ms, offset = kept.at(self._now_ms()), self.loop.core.gc.offset
        return {
            "time": time_ms / 1_000,
            "wrong": [
                {"process": each.process, "ahead_seconds": each.ahead_s, "compared_with": each.compared_with}
                for each in wrong_clocks(self.loop.member, kept.clock)
            ],
            "timestamps_ahead_seconds": offset.at(time_ms) / 1_000 if offset.is_large else 0,
        }

    async def try_backup_place(self, place: str) -> bool:
        """See BackupWorker.try_place."""
        return await self._backups.try_place(place) if place and self._backups else False

    async def acknowledge_fork(self, place: str) -> None:
        """See BackupWorker.acknowledge_fork."""
        if self._backups:
            await self._backups.acknowledge_fork(place)

    def metrics(self) -> str:
        """Prometheus text."""
        store = self.loop.member.store
        is_slow, is_full = store.speed.has_slow_disk, store.space.lacks_reserve
        metrics = member_metrics(self.loop.serves, self.connections_refused, is_slow, is_full)
        metrics += process_metrics(self._tls)
        if self.loop.serves:
            health = {member["name"]: int(member["health"]) for member in self.health()}
            orders = {"sent": self._orders.sent, "dropped": self._orders.dropped}
            metrics += cluster_metrics(self.core, self._now_ms(), health, orders)
            metrics += hold_metrics(self.holds())
            metrics += clock_metrics({one["process"]: one["ahead_seconds"] for one in self.clocks()["wrong"]})
        return render_metrics(metrics)
