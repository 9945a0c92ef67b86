"""Tells PD of this store's damage, and has the store replaced once that loses nothing (ADR 103).

A running store only stops. Files are given up by the next start alone, right after it has checked everything again.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable
from contextlib import asynccontextmanager

from flaredb.engine.rocks_options import RocksOptions
from flaredb.model.damage import REPORT_DAMAGE, DamageReport
from flaredb.model.errors import FlareDBError
from flaredb.model.ids import ClusterId, StoreId
from flaredb.model.region import Region
from flaredb.rpc.admin import StoreAdmin
from flaredb.rpc.background import Background
from flaredb.rpc.errors import RpcError
from flaredb.rpc.pd import PdClient
from flaredb.security.tls import Tls
from flaredb.server.observe.logs import log_event
from flaredb.server.settings.settings import StoreSettings
from flaredb.server.store.damaged_directory import Health, read_health, set_aside, stored_regions, write_health
from flaredb.server.store.other_replicas import ANSWER_S, StillNeeded, check_dispensable, is_vouched_for
from flaredb.store.health.findings import REASONS_MAX
from flaredb.wire.http2 import Status
from flaredb.wire.records import dump_record, load_record

PAUSE_S_MIN, PAUSE_S_MAX = 0.5, 5.0
CHECKING = "the other replicas are not checked yet"
TURNED_OFF = "it does not replace itself (storage.replace-damaged): see docs/recovery.md, Files are damaged"

log = logging.getLogger(__name__)


class Replacement:
    """Use it on the event loop's thread only."""

    def __init__(self, settings: StoreSettings, tls: Tls, advice: str = "") -> None:
        self._settings = settings
        self._tls = tls
        self._directory = settings.storage.data_dir
        self._may_replace = settings.storage.replace_damaged
        self._obstacle = CHECKING if self._may_replace else f"it has the only copy: {advice}" if advice else TURNED_OFF
        self._logged = ""
        self._is_damaged = asyncio.Event()
        self._background = Background(log)
        self.health = Health()

    # ------------------------------------------------ start and stop

    async def prepare_directory(self, options: RocksOptions) -> None:
        """Give up the files if damage has ended the last process, and nothing needs them. Errors: ConfigError."""
        set_aside(self._directory)
        self.health = read_health(self._directory)
        if self.health.stopped_by and self._may_replace:
            async with self._own_client() as pd:
                if (checked := await self._get_turn(pd)) is not None:
                    stored = stored_regions(self._directory, self.health, options)
                    may_delete = stored is not None and is_vouched_for(stored, checked, StoreId(self.health.store_id))
                    set_aside(self._directory, is_allowed=True, may_delete=may_delete)
                    self.health, self._obstacle = Health(), CHECKING

    def identify(self, cluster_id: ClusterId, store_id: StoreId) -> None:
        """Note whose data the engine has."""
        if (self.health.cluster_id, self.health.store_id) != (cluster_id, store_id):
            self.health = Health(cluster_id, store_id)
            if self._may_replace:
                write_health(self._directory, self.health)

    async def fail_start(self, reason: str) -> None:
        """Record and report damage that keeps the store from starting."""
        if self.health.store_id:
            self.health.stopped_by = reason
            write_health(self._directory, self.health)
            async with self._own_client() as pd:
                await self._report(pd)

    def start(self, pd: PdClient, leave: Callable[[str], Awaitable[None]]) -> None:
        """Begin to wait for damage. ``leave`` takes the reason, and ends the process."""
        if self.health.stopped_by:
            self.health.stopped_by, self.health.stalled_regions = "", []
            write_health(self._directory, self.health)
        self._background.keep_up("reporting damage", lambda: self._keep_reporting(pd))
        if self._may_replace:
            self._background.keep_up("leaving a damaged store", lambda: self._leave_when_possible(pd, leave))

    async def stop(self) -> None:
        """End the reports and checks."""
        await self._background.stop()

    # ------------------------------------------------ damage

    def note_damage(self, reason: str) -> None:
        """Record damage, and begin to report it."""
        if reason not in self.health.damage:
            self.health.damage = [*self.health.damage[-REASONS_MAX:], reason]
            write_health(self._directory, self.health)
        self._is_damaged.set()

    def note_stop(self, reason: str, stalled_regions: Iterable[int]) -> None:
        """Record damage that ends the process."""
        self.health.stopped_by, self.health.stalled_regions = reason, sorted(stalled_regions)
        self.note_damage(reason)
        write_health(self._directory, self.health)

    def note_repair(self, pd: PdClient, reason: str) -> None:
        """Tell PD of a replica that is rebuilt."""
        report = DamageReport(self.health.cluster_id, self.health.store_id, reason, "", is_repaired=True)

        async def repeat() -> None:
            while await _call(pd, report):
                await asyncio.sleep(PAUSE_S_MAX)

        self._background.run("reporting a rebuilt replica", repeat())

    async def _keep_reporting(self, pd: PdClient) -> None:
        await self._is_damaged.wait()
        while True:
            await self._report(pd)
            await asyncio.sleep(PAUSE_S_MAX)

    async def _leave_when_possible(self, pd: PdClient, leave: Callable[[str], Awaitable[None]]) -> None:
        await self._is_damaged.wait()
        pause_s = PAUSE_S_MIN
        while await self._get_turn(pd) is None:
            await asyncio.sleep(pause_s)
            pause_s = min(2 * pause_s, PAUSE_S_MAX)
        await leave(self.health.damage[0])

    async def _get_turn(self, pd: PdClient) -> list[Region] | None:
        """The regions that other replicas have vouched for; None if the store must stay.

        The first check can take long, and gets the turn. The second is quick, and is made with the turn.
        """

        async def connect(store_id: StoreId) -> StoreAdmin:
            return StoreAdmin((await pd.get_store(store_id)).address, self._tls)

        for _ in range(2):
            try:
                await pd.leader()
                checked = await check_dispensable(pd, connect, StoreId(self.health.store_id))
                self._obstacle = ""
            except FlareDBError as error:
                self._obstacle = str(error) if isinstance(error, StillNeeded) else f"{CHECKING}: {error}"
            if obstacle := await self._report(pd) or self._obstacle:
                if obstacle != self._logged:
                    log_event(log, logging.ERROR, "a damaged store is still needed", reason=obstacle)
                self._obstacle = self._logged = obstacle
                return None
        return checked

    async def _report(self, pd: PdClient) -> str:
        health = self.health
        reason = health.stopped_by or health.damage[0]
        return await _call(pd, DamageReport(health.cluster_id, health.store_id, reason, self._obstacle))

    @asynccontextmanager
    async def _own_client(self) -> AsyncIterator[PdClient]:
        pd = PdClient(list(self._settings.pd_addresses), cluster_id=ClusterId(self.health.cluster_id), tls=self._tls)
        try:
            yield pd
        finally:
            await pd.close()


async def _call(pd: PdClient, report: DamageReport) -> str:
    """What the store has to wait for; "" only if PD has said so."""
    try:
        call = pd.channel(await pd.leader()).unary_unary(REPORT_DAMAGE)
        return load_record(await call(dump_record(report), timeout=ANSWER_S), str)
    except (RpcError, FlareDBError) as error:
        if isinstance(error, RpcError) and error.code is Status.UNIMPLEMENTED:
            return "PD is too old to allow a replacement: upgrade it"
        return f"PD does not take the report: {error}"
