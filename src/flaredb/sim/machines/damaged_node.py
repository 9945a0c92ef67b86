"""A store whose disk can be damaged. It runs the plans of store/replacement/, as server/store/replacement.py does."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING, Any, cast

from flaredb.engine.base import CF_DEFAULT, BadBlock, Engine
from flaredb.model.cluster import RegionRoute, StoreMeta
from flaredb.model.damage import DamageReport
from flaredb.model.errors import FlareDBError
from flaredb.model.ids import StoreId
from flaredb.model.pd_errors import PdError
from flaredb.model.region import Region
from flaredb.sim.machines.bad_blocks import BadBlocks
from flaredb.sim.machines.link_driver import Resume, SimDriver, Wait
from flaredb.sim.machines.pd_calls import SimPd
from flaredb.sim.machines.store_node import StoreNode
from flaredb.sim.world import MS
from flaredb.store.messages import (
    DAMAGE_FOUND,
    Effect,
    Input,
    Note,
    ReadFailed,
    RowsChecked,
    SendSnapshot,
    SnapshotSent,
)
from flaredb.store.replacement.decision import Decision, Files
from flaredb.store.replacement.other_replicas import replica_to_read
from flaredb.store.replacement.ports import ANSWER_MS
from flaredb.store.replacement.removal_guard import RemovalGuard
from flaredb.store.replicas.bootstrap import load_regions
from flaredb.store.replicas.recovery import carry_out
from flaredb.wire.admin import ListReplicas, ReadReplica

if TYPE_CHECKING:
    from flaredb.sim.machines.cluster import SimCluster


class DamagedNode(StoreNode):
    """One store with its files. A new node takes its place once ``on_given_up`` is called."""

    def __init__(self, cluster: SimCluster, number: int, on_given_up: Callable[[DamagedNode, Files], None]) -> None:
        super().__init__(cluster, number)
        self.number = number
        self.bad_keys: set[bytes] = set()
        self.has_bad_log = False
        """The engine does not open."""
        self._on_given_up = on_given_up
        self._damage = ""
        self._is_stopped_by_damage = False
        """These two outlast the process, as in the file HEALTH."""
        self._is_leaving = False

    def engine(self) -> Engine:
        return cast(Engine, BadBlocks(self.disk.engine, CF_DEFAULT, self.bad_keys))

    def is_damaged(self) -> bool:
        """Whether the store has met damage, or still has a row that it cannot read."""
        return bool(self._damage or any(self.disk.engine.multi_get(CF_DEFAULT, [*self.bad_keys])))

    def start(self) -> None:
        self.is_up, self._is_leaving = True, False
        SimDriver(self).run("start", self._start())

    def open_store(self, store_id: StoreId) -> None:
        self._guard = RemovalGuard(self.link.pd.get_store, SimDriver(self), store_id, super().submit)
        super().open_store(store_id)
        if self._damage:
            self.submit(ReadFailed(BadBlock(self._damage)))

    def submit(self, item: Input) -> None:
        if self.store is not None:
            self._guard.submit(item)

    async def _start(self) -> None:
        if self._is_stopped_by_damage:
            files = await Decision(SimDriver(self)).judge_files(_Calls(self), self.store_id, self._stored_regions)
            if files is not Files.NEEDED:
                self._on_given_up(self, files)
                return
        self._is_stopped_by_damage = self.has_bad_log
        if self.has_bad_log:
            self.die("all", "its log is damaged")
        else:
            self.is_up = False
            super().start()

    def _stored_regions(self) -> list[Region]:
        return [] if self.has_bad_log else load_regions(self.disk.engine, self.store_id)

    async def _leave(self) -> None:
        await Decision(SimDriver(self)).await_turn(_Calls(self), self.store_id, lambda: True)
        self._is_stopped_by_damage = True
        self.die("all", self._damage)

    def _perform(self, effect: Effect) -> None:
        try:
            super()._perform(effect)
        except BadBlock as error:
            assert isinstance(effect, SendSnapshot)
            self.submit(ReadFailed(error, effect.envelope.region_id))
            self.submit(SnapshotSent(effect.envelope.region_id, effect.envelope.to_peer, False))
        if isinstance(effect, Note) and effect.event == DAMAGE_FOUND and not self._is_leaving:
            self._damage, self._is_leaving = dict(effect.fields)["reason"], True
            SimDriver(self).keep_up("leaving", self._leave)


def read_rows(node: StoreNode, region: Region) -> bool:
    """Read a replica, as server/store/replica_checks.py does. False if it is damaged."""
    try:
        list(node.engine().scan(CF_DEFAULT, region.start_key, region.end_key or None))
    except BadBlock as error:
        node.submit(RowsChecked(region, str(error)))
        return False
    return True


class _Calls:
    """Implements replacement.ports.Cluster over the simulated network."""

    def __init__(self, node: StoreNode) -> None:
        self._node = node
        self._pd = SimPd(node, SimDriver(node))

    async def scan_regions(self, start_key: bytes, end_key: bytes, limit: int) -> Sequence[RegionRoute]:
        return await self._pd.scan_regions(start_key, end_key, limit)

    async def stores(self) -> Sequence[StoreMeta]:
        return await self._pd.get_all_stores()

    async def report(self, obstacle: str) -> str:
        try:
            return await self._pd.report_damage(DamageReport(1, self._node.store_id, "damage", obstacle))
        except PdError as error:
            return f"PD does not take the report: {error}"

    async def ask(self, store_id: StoreId, question: ListReplicas | ReadReplica) -> Any:
        node, send = self._node, self._node.cluster.network.send_call

        def respond(other: StoreNode, resume: Resume) -> None:
            response = _response(other, question)
            send(other.name, node.name, lambda: resume(response))

        def begin(resume: Resume) -> None:
            node.later(ANSWER_MS * MS, lambda: resume(FlareDBError("timed out")))
            if (other := node.cluster.find(store_id)) is not None:
                send(node.name, other.name, lambda: other.later(0, lambda: respond(other, resume)))

        if isinstance(result := await Wait(begin), FlareDBError):
            raise result
        return result


def _response(node: StoreNode, question: ListReplicas | ReadReplica) -> object:
    if node.store is None:
        return FlareDBError("it is down")
    try:
        if isinstance(question, ListReplicas):
            return carry_out(node.store, question)
        region = replica_to_read(node.store, question)
    except FlareDBError as error:
        return error
    return region is not None and read_rows(node, region)
