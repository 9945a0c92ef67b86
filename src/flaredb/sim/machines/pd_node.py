"""A simulated PD process. It runs the real server of one member, and checks each step of that member."""

from typing import TYPE_CHECKING, Any, cast

from flaredb.model.cluster import SplitIds
from flaredb.model.timestamps import LOGICAL_BITS
from flaredb.pd.cluster.messages import Answer, Called, FinishGc, Timestamps
from flaredb.pd.cluster.messages import Fatal as PdFatal
from flaredb.pd.cluster.messages import Note as PdNote
from flaredb.pd.cluster.schedule_messages import SendOrder
from flaredb.pd.core import PdCore
from flaredb.pd_member.member import PdMember
from flaredb.pd_member.messages import Effect, Input
from flaredb.server.pd import gc_worker, timestamp_proxies
from flaredb.server.pd import node as real
from flaredb.server.pd.loop import PdLoop
from flaredb.server.settings.settings import load_pd_settings
from flaredb.sim.faults.mover import show_step
from flaredb.sim.machines.server import ServerProcess
from flaredb.sim.options import SimOptions
from flaredb.sim.system.threads import running_loop
from flaredb.sim.world import Patch
from flaredb.store.messages import Fatal, Note

if TYPE_CHECKING:
    from flaredb.sim.machines.pd_group import PdGroup

PORT = 2379
GC_POLL_SECONDS = 0.5


class PdNode(ServerProcess):
    """A PD process. ``member`` is None while it is down."""

    def __init__(self, group: PdGroup, name: str) -> None:
        super().__init__(group.cluster, name)
        self.group = group
        self.wall_offset_ms = 0
        """Sum of all jumps of the wall clock."""
        self.member: PdMember | None = None
        self.server_settings: dict[str, str] = {}
        """More settings, from the next start on."""

    def _make_server(self) -> real.PdNode:
        times, names = self.cluster.options.pd_group, [node.name for node in self.group.nodes]
        flags = {
            "name": self.name,
            "data-dir": str(self.disk.directory),
            "client-urls": f"http://{self.name}:{PORT}",
            "peer-urls": f"http://{self.name}:{PORT + 1}",
            "initial-cluster": ",".join(f"{name}=http://{name}:{PORT + 1}" for name in names),
            "tick-interval": f"{times.tick_ms}ms",
            "election-interval": f"{times.election_ms}ms",
            "labels": dict(self.cluster.zones.labels_of(self.name)),
            "security": {"insecure": True},
        }
        server = _Server(load_pd_settings(None, flags | self.server_settings))
        server._config = self.cluster.options.pd
        return server

    def _forget_server(self) -> None:
        if self.member is not None:
            self.server.loop.stop()
            self.member.close()
            self.member = None
        self.group.invariants.after_death(self)  # type: ignore[arg-type]
        self.cluster.invariants.after_pd_death()

    def wall_error_ms(self) -> int:
        """See Process."""
        return self.cluster.wall_clocks.error_ms(self.name) + self.wall_offset_ms


def _node() -> PdNode:
    return cast(PdNode, running_loop().process)


class _Member(PdMember):
    """The real member, with the run's checks."""

    def __init__(self, *arguments: Any) -> None:
        super().__init__(*arguments)
        node = self._node = _node()
        self._seen_core: PdCore | None = None
        node.member = self
        node.check(node.group.invariants.after_start, node, self.store)

    def step(self, now_ms: int, wall_ms: int, inputs: Any) -> list[Effect]:
        node = self._node
        for item in inputs:
            if type(item) is Called and type(item.call) is FinishGc:
                node.group.collected_ts = max(node.group.collected_ts, item.call.target)
        effects = super().step(now_ms, wall_ms, inputs)
        if not any(isinstance(effect, Fatal | PdFatal) for effect in effects):
            node.check(self._check_step, effects)
        node.charge_step(inputs, effects)
        return effects

    def _check_step(self, effects: list[Any]) -> None:
        node, group, cluster = self._node, self._node.group, self._node.cluster
        group.invariants.after_step(node, self.store, effects)  # type: ignore[arg-type]
        if self.core is not self._seen_core:
            self._seen_core = self.core
            if self.core is not None:
                group.on_new_core(node, self)
        if self.core is not None and self.core is group.core:
            cluster.invariants.after_pd_step(self.core)
            cluster.wall_clocks.check_pd(node.name, self.core)
        for effect in effects:
            if isinstance(effect, Answer):
                if isinstance(effect.result, tuple) and effect.result and isinstance(effect.result[0], SplitIds):
                    cluster.invariants.after_grant(effect.result)
                elif isinstance(stamp := effect.result, Timestamps):
                    group.issued_ts = max(group.issued_ts, stamp.physical_ms << LOGICAL_BITS | stamp.logical)
            elif isinstance(effect, SendOrder):
                order = effect.order
                cluster.invariants.after_order(order)
                node.world.trace(
                    node.name, "order", f"r{order.region_id} store {effect.store_id} {show_step(order.step)}"
                )
            elif isinstance(effect, Note | PdNote):
                fields = " ".join(f"{name}={value}" for name, value in effect.fields)
                node.world.trace(node.name, "note", f"{effect.event} {node.plain(fields)}")
                group.on_note(effect)


class _Loop(PdLoop):
    def submit(self, item: Input) -> None:
        _node().expose_to_weather(super().submit, item)


class _Server(real.PdNode):
    def _fatal(self, reason: str, exit_status: int) -> None:
        if running_loop().is_alive:
            _node().exit(reason, exit_status)


def patches(options: SimOptions) -> list[Patch]:
    """What PD's server gets in a run. Versions may live for seconds only, and a few clients may count as a crowd."""
    result: list[Patch] = [(real, "PdMember", _Member), (real, "PdLoop", _Loop)]
    if options.pd.schedule.gc_life_time_ms < gc_worker.LIFE_MS_MIN:  # type: ignore[attr-defined]
        result += [(gc_worker, "LIFE_MS_MIN", 0), (gc_worker, "POLL_SECONDS", GC_POLL_SECONDS)]
    if options.timestamp_proxies:
        in_a_row = timestamp_proxies.CLIENTS_IN_A_ROW // options.timestamp_proxies
        result += [(timestamp_proxies, "EXCESS_MAX", 0), (timestamp_proxies, "CLIENTS_IN_A_ROW", in_a_row)]
    return result
