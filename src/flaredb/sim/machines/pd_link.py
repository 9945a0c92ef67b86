"""Starts a simulated store with the real link to PD, as server/store/node.py does, and makes its statistics."""

from __future__ import annotations

from typing import TYPE_CHECKING

from flaredb.engine.base import Engine
from flaredb.model.cluster import StoreMeta, StoreStats
from flaredb.model.ids import ClusterId
from flaredb.model.pd_errors import PdError, PdStoreDuplicate
from flaredb.sim.machines.link_driver import SimDriver
from flaredb.sim.machines.pd_calls import SimPd
from flaredb.store.health.report import health_of
from flaredb.store.pd_link.generation import Generation
from flaredb.store.pd_link.link import LinkSettings, PdEffect, PdLink
from flaredb.store.pd_link.registration import claim_store_id
from flaredb.store.placement.split_sizes import with_split_sizes
from flaredb.store.replicas.bootstrap import read_store_ident

if TYPE_CHECKING:
    from flaredb.sim.machines.store_node import StoreNode

RELEASE = "0.3.0"
"""The version of FlareDB that simulated stores report. PD uses a feature only if all stores have it."""

REGIONS_PER_PAGE = 4
"""So few that the regions of a run fill several pages."""


class SimLink:
    """The link of one process."""

    def __init__(self, node: StoreNode) -> None:
        self._node = node
        self._driver = SimDriver(node)
        self.pd = SimPd(node, self._driver)
        self.syncs = 0
        """Syncs that the process has completed."""

    def start(self, engine: Engine) -> None:
        """Get the store's id, load its core, and register."""
        self._driver.run("start", self._start(engine))

    def perform(self, effect: PdEffect) -> None:
        """Perform an effect of the core."""
        self._link.perform(effect)

    def beat_soon(self) -> None:
        """Send a store heartbeat now."""
        self._link.beat_soon()

    async def _start(self, engine: Engine) -> None:
        node = self._node
        ident = read_store_ident(engine)
        store_id = ident[1] if ident else await claim_store_id(self.pd, self._driver, engine, ClusterId(1))
        self._generation = Generation(engine, node.incarnation, RELEASE)
        self.pd.process = lambda: self._generation.process
        node.open_store(store_id)
        if node.store is None:
            return
        heartbeat_ms = node.cluster.options.store_heartbeat_ms
        version = node.cluster.upgrades.version_of(node)
        labels = node.cluster.zones.labels_of(node.name)
        self._link = PdLink(
            self.pd,
            self._driver,
            StoreMeta(store_id, f"{node.name}:20160", f"{node.name}:20170", version=version, labels=labels),
            self._report_stats,
            node.submit,
            has_regions=node.store.is_started,
            on_expelled=self._on_expelled,
            settings=LinkSettings(heartbeat_ms, routes_interval_ms=heartbeat_ms, regions_per_page=REGIONS_PER_PAGE),
        )
        try:
            await self._link.start()
        except PdStoreDuplicate as error:
            self._on_expelled(str(error))
        except PdError as error:
            node.die("all", str(error))

    def _on_expelled(self, reason: str) -> None:
        self._generation.take_back()
        self._node.die("all", reason)

    def _report_stats(self) -> StoreStats:
        node = self._node
        assert node.store is not None
        self._generation.advance(self.syncs)
        space = node.store.space.disk
        stats = StoreStats(
            node.store_id,
            capacity_bytes=space.capacity_bytes,
            available_bytes=space.available_bytes,
            reserve_bytes=space.reserve_bytes,
            is_full=node.store.space.is_full,
            used_size_bytes=node.disk.engine.used_bytes,
            region_count=len(node.store.peers),
            health=health_of(node.store),
            safe_point=node.store.read_times.safe_point,
            cpu=node.store.load.report(),
        )
        return with_split_sizes(stats, node.store)
