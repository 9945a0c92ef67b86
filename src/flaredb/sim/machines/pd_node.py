"""A simulated PD process: one member of PD."""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Any

from flaredb.engine.base import EngineError
from flaredb.engine.memory import Keep
from flaredb.model.cluster import SplitIds
from flaredb.pd.cluster.messages import Answer
from flaredb.pd.cluster.messages import Fatal as PdFatal
from flaredb.pd.cluster.messages import Note as PdNote
from flaredb.pd.cluster.schedule_messages import SendOrder
from flaredb.pd.core import PdCore
from flaredb.pd_member.member import PdMember
from flaredb.pd_member.messages import Effect, Input, PutMember
from flaredb.pd_member.start import begin_alone, begin_with, read_local_member
from flaredb.sim.faults.mover import show_step
from flaredb.sim.faults.wall_clocks import machine_of
from flaredb.sim.machines.disk import Disk
from flaredb.sim.machines.links import SimLinks
from flaredb.sim.machines.pd_wire import answer_over_wire, order_over_wire
from flaredb.sim.machines.process import Process
from flaredb.sim.machines.snapshots import KeptSnapshots
from flaredb.sim.world import MS, Clock
from flaredb.store.messages import (
    CheckRegion,
    Fatal,
    Note,
    PurgeRange,
    RangePurged,
    SendRaft,
    SendSnapshot,
    Sync,
    SyncDone,
)
from flaredb.wire.pd_members import MemberRecord

if TYPE_CHECKING:
    from flaredb.sim.machines.cluster import SimCluster
    from flaredb.sim.machines.pd_group import PdGroup

TELL_MS = 1_000


class PdNode(Process):
    """A PD process. ``member`` is None while it is down."""

    def __init__(self, group: PdGroup, name: str) -> None:
        super().__init__(group.world, name)
        self.group = group
        self.cluster: SimCluster = group.cluster
        self._rng = self.world.rng(self.name)
        self.disk = Disk(self.world, self.world.rng(f"{name}/disk"), self.cluster.options.disk, name)
        self.files = KeptSnapshots()
        self.clock = Clock(self.world, 1_000)
        self.wall_offset_ms = 0
        """Sum of all jumps of the wall clock."""
        self.member: PdMember | None = None
        self._core: PdCore | None = None
        self._inbox: list[Input] = []
        self._is_scheduled = False
        self._timer = 0

    # ------------------------------------------------ starts and crashes

    def start(self) -> None:
        """Start a new process with the data on disk."""
        assert self.member is None, f"{self.name} runs already"
        self.next_incarnation()
        self.links = SimLinks(
            self, self.cluster.network, self.cluster.options.links, partial(self.group.send_raft, self)
        )
        self._inbox.clear()
        self._is_scheduled = False
        self.world.trace(self.name, "start")
        try:
            self.member = self._open()
        except EngineError as error:
            self.group.on_death(self, str(error))
            return
        self.group.invariants.after_start(self, self.member.store)  # type: ignore[arg-type]
        self._schedule(0)
        if self.cluster.options.zones:
            self._tell_labels()

    def _tell_labels(self) -> None:
        """Send this member's record to the leader until it is known, as the server does."""
        member = self.member
        if member is not None and not any(known.labels for known in member.members() if known.id == member.me.id):
            call: Any = PutMember(member.me)
            self.group.call(self.name, call, lambda _answer: None, TELL_MS)
            self.later(TELL_MS * MS, self._tell_labels)

    def _open(self) -> PdMember:
        engine = self.disk.open()
        me = read_local_member(engine)
        if me is None and len(self.group.initial) == 1:
            me = begin_alone(engine, self._rng)
        elif me is None:
            me = begin_with(engine, self.group.initial, "sim", self.name)
        config, times = self.cluster.options.pd, self.cluster.options.pd_group
        member = PdMember(config, times, me.member_id, engine, self._rng, self.clock.now_ms(), self.files)
        member.store.time.clock.machine = machine_of(self.name)
        self.files.sweep(member.store.snapshot_names)
        url, labels = f"http://{self.name}", self.cluster.zones.labels_of(self.name)
        member.me = MemberRecord(me.member_id, self.name, f"{url}:2380", (f"{url}:2379",), labels=labels)
        return member

    def die(self, keep: Keep, why: str) -> None:
        """End the process. Waiting calls get no answer."""
        if self.member is None:
            return
        self.member.close()
        self.member = self._core = None
        self.next_incarnation()
        kept, lost = self.disk.crash(keep)
        self.world.trace(self.name, "dies", f"{why}; of the unsynced batches {kept} kept, {lost} lost")
        self.group.on_death(self, why)

    # ------------------------------------------------ the loop

    def submit(self, item: Input) -> None:
        """Queue an input for the next step; dropped if the process is down."""
        if self.member is not None:
            self._inbox.append(item)
            self._schedule(self.cluster.options.step_delay_us)

    def _schedule(self, delay_us: int) -> None:
        if not self._is_scheduled:
            self._is_scheduled = True
            self.later(delay_us, self._run)

    def _run(self) -> None:
        self._is_scheduled = False
        member = self.member
        if member is None:
            return
        inputs, self._inbox = self._inbox, []
        wall_ms = self.cluster.wall_clocks.read_ms(self.name) + self.wall_offset_ms
        effects = member.step(self.clock.now_ms(), wall_ms, inputs)
        self.world.trace(self.name, "step", f"{len(inputs)} {len(effects)}")
        if not any(isinstance(effect, Fatal | PdFatal) for effect in effects):
            self._check(member, effects)
        for effect in effects:
            self._perform(effect)
            if self.member is not member:
                return
        self._plan_next(member)

    def _check(self, member: PdMember, effects: list[Effect]) -> None:
        sent: list[Any] = effects
        self.group.invariants.after_step(self, member.store, sent)  # type: ignore[arg-type]
        if member.core is not self._core:
            self._core = member.core
            if member.core is not None:
                self.group.on_new_core(self, member)
        if member.core is not None and member.core is self.group.core:
            self.cluster.invariants.after_pd_step(member.core)
            self.cluster.wall_clocks.check_pd(self.name, member.core)

    def _plan_next(self, member: PdMember) -> None:
        if self._inbox:
            self._schedule(self.cluster.options.step_delay_us)
            return
        self._timer += 1
        timer = self._timer

        def wake() -> None:
            if timer == self._timer:
                self._schedule(0)

        deadline_us = self.clock.when_us(member.next_deadline_ms())
        self.later(max(deadline_us - self.world.now_us, self.cluster.options.step_delay_us), wake)

    def _perform(self, effect: Effect) -> None:
        if isinstance(effect, Answer):
            source, finish = effect.token
            if isinstance(effect.result, tuple) and effect.result and isinstance(effect.result[0], SplitIds):
                self.cluster.invariants.after_grant(effect.result)
            result = answer_over_wire(effect.result)
            self.cluster.network.send_call(self.name, source, lambda: finish(result))
        elif isinstance(effect, Sync):
            self.disk.sync(effect.sequence, lambda sequence: self.submit(SyncDone(sequence)), self._on_sync_failed)
        elif isinstance(effect, SendRaft):
            self.links.send(effect.to_store, effect.envelopes)
        elif isinstance(effect, SendSnapshot):
            self.group.send_snapshot(self, effect)
        elif isinstance(effect, SendOrder):
            self._send_order(effect)
        elif isinstance(effect, Note | PdNote):
            fields = " ".join(f"{name}={value}" for name, value in effect.fields)
            self.world.trace(self.name, "note", f"{effect.event} {fields}")
            self.group.on_note(effect)
        elif isinstance(effect, PurgeRange):
            self.submit(RangePurged(effect.region_id, effect.cf))
        elif not isinstance(effect, CheckRegion):  # no member is ever removed here
            self.die("prefix", effect.reason)

    def _send_order(self, effect: SendOrder) -> None:
        order = order_over_wire(effect.order)
        self.cluster.invariants.after_order(order)
        node = self.cluster.find(effect.store_id)
        if node is not None:
            target = node
            self.world.trace(self.name, "order", f"r{order.region_id} {target.name} {show_step(order.step)}")
            self.cluster.network.send_call(self.name, target.name, lambda: target.link.pd.on_order(order))

    def _on_sync_failed(self, error: EngineError) -> None:
        self.die("prefix", str(error))
