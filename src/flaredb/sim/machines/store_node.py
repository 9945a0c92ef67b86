"""A simulated store process: the store core with its disk, clock and queue of inputs.

It does in virtual time what server/store/loop.py does: inputs that arrive close together share a step, and effects are
performed in order. The process may be killed between any two effects.
"""

from __future__ import annotations

from dataclasses import dataclass
from functools import partial
from typing import TYPE_CHECKING, Any

from flaredb.engine.base import Engine, EngineError
from flaredb.engine.memory import Keep
from flaredb.model.ids import StoreId
from flaredb.raft import MessageType
from flaredb.sim.machines.disk import Disk
from flaredb.sim.machines.links import SimLinks
from flaredb.sim.machines.pd_link import SimLink
from flaredb.sim.machines.process import Process
from flaredb.sim.machines.snapshots import KeptSnapshots
from flaredb.sim.world import SECOND, Clock
from flaredb.store.messages import (
    HEALTH_EVENTS,
    Effect,
    Fatal,
    Input,
    Note,
    PurgeRange,
    RangePurged,
    Reply,
    SendRaft,
    SendSnapshot,
    Sync,
    SyncDone,
)
from flaredb.store.pd_link.link import PdEffect
from flaredb.store.ranges.merging import MERGED
from flaredb.store.replication.incoming import CONTRADICTION
from flaredb.store.store import Store
from flaredb.wire.envelopes import RaftEnvelope

if TYPE_CHECKING:
    from flaredb.sim.machines.cluster import SimCluster

INPUTS_PER_STEP_MAX = 256
LATE_NEWS_US = 10_000
"""As in server/store/loop.py."""

INBOX_MAX = 20_000
WALL_CLOCK_SET_US = 5 * SECOND
"""How often a machine's Unix time is corrected."""


@dataclass(slots=True)
class Aim:
    """Kills the process right after the next effect of a kind. Of several messages in it, only some are sent."""

    what: str
    """vote, ack, append, answer, sync or any."""

    keep: Keep

    def hits(self, effect: Effect) -> bool:
        """True if the process is to be killed after this effect."""
        if isinstance(effect, SendRaft):
            return any(_WHAT.get(envelope.message.msg_type) == self.what for envelope in effect.envelopes)
        if isinstance(effect, Reply):
            return self.what == "answer"
        return self.what == "any" or (self.what == "sync" and isinstance(effect, Sync))


AIMS = ("vote", "ack", "append", "answer", "sync", "any")
_WHAT = {
    MessageType.MsgRequestVoteResponse: "vote",
    MessageType.MsgRequestVote: "vote",
    MessageType.MsgAppendResponse: "ack",
    MessageType.MsgAppend: "append",
}


class StoreNode(Process):
    """A store process that may be down.

    Invariants: ``store`` is None while the process is down, or up without a store id yet. No event from before a
    restart is delivered after it.
    """

    def __init__(self, cluster: SimCluster, number: int) -> None:
        super().__init__(cluster.world, f"s{number}")
        self.cluster = cluster
        self._rng = self.world.rng(self.name)
        self.disk = Disk(self.world, self.world.rng(f"{self.name}/disk"), cluster.options.disk, self.name)
        options = cluster.options
        factor = self.world.rng(f"{self.name}/disk size").randint(1, options.disk_spread)
        self.disk.set_size(options.disk_bytes * factor, options.reserve_bytes)
        self.files = KeptSnapshots()
        self.clock = Clock(self.world, self._rng.randrange(1_000, 1_000_000))
        self._wall_rng = self.world.rng(f"{self.name}/wall clock")
        self._wall_offset_ms = 0
        self._wall_set_us = -WALL_CLOCK_SET_US
        self.store: Store | None = None
        self.store_id = StoreId(0)
        """0 until PD has allocated one."""
        self.link = SimLink(self)
        self.aim: Aim | None = None
        self.is_up = False
        self.is_draining = False
        """True if PD was asked to drain this store."""

        self.deaths = 0
        self.died_us = 0
        """Time of the last crash."""

        self.fatal_reason = ""
        self._earlier_refusals = 0
        self._inbox: list[Input] = []
        self._late_news: list[Input] = []
        """Inputs that wait for the next step, but need not cause one soon."""
        self._is_scheduled = False
        self._wake_us = 0
        """When the newest timer wakes the process; older timers are ignored."""

    # ------------------------------------------------ starts and crashes

    def start(self) -> None:
        """Start a new process with the data on disk. The core is created once the store's id is known."""
        assert not self.is_up, f"{self.name} runs already"
        self.next_incarnation()
        self.is_up = True
        self.fatal_reason = ""
        self._wake_us = 0
        self._inbox.clear()
        self._late_news.clear()
        self._is_scheduled = False
        self.world.trace(self.name, "start")
        cluster = self.cluster
        self.links = SimLinks(self, cluster.network, cluster.options.links, partial(cluster.send_raft, self))
        self.link = SimLink(self)
        self.link.start(self.disk.open())

    def engine(self) -> Engine:
        """The engine as the core sees it."""
        return self.disk.engine

    def open_store(self, store_id: StoreId) -> None:
        """Load the core. Called once the store's id is known."""
        self.store_id = store_id
        try:
            self.store = self.cluster.make_store(self)
        except EngineError as error:
            self.die("synced", str(error))
            return
        self.cluster.on_store_opened(self)
        self._schedule(0)

    def die(self, keep: Keep, why: str) -> None:
        """End the process between two effects. ``keep`` says which unsynced batches survive."""
        if not self.is_up:
            return
        self.is_up = False
        self.deaths += 1
        self.died_us = self.world.now_us
        self.next_incarnation()
        self.aim = None
        self.fatal_reason = why
        if self.store is not None:
            self._earlier_refusals = self.engine_refusals
            self.store.close()
            self.store = None
        kept, lost = self.disk.crash(keep)
        self.world.trace(self.name, "dies", f"{why}; of the unsynced batches {kept} kept, {lost} lost")
        self.cluster.on_death(self)

    @property
    def engine_refusals(self) -> int:
        """Writes refused with ServerIsBusy because of the engine's backlog, over all restarts."""
        return self._earlier_refusals + (self.store.busy_counts.get("engine", 0) if self.store is not None else 0)

    # ------------------------------------------------ the loop

    def submit(self, item: Input) -> None:
        """Queue an input for the next step. It is dropped if the store is down or the queue is full."""
        if self.store is None or len(self._inbox) >= INBOX_MAX:
            return
        self._inbox.append(item)
        self._schedule(self.cluster.options.step_delay_us)

    def _schedule(self, delay_us: int) -> None:
        if not self._is_scheduled:
            self._is_scheduled = True
            self.later(delay_us, self._run)

    def _run(self) -> None:
        self._is_scheduled = False
        store = self.store
        if store is None:
            return
        inputs, self._inbox = self._inbox[:INPUTS_PER_STEP_MAX], self._inbox[INPUTS_PER_STEP_MAX:]
        if self._late_news:
            inputs, self._late_news = self._late_news + inputs, []
        self.cluster.drift.look(self, store)
        effects = store.step(self.clock.now_ms(), inputs, self._wall_ms())
        self.cluster.drift.look(self, store)
        self.world.trace(self.name, "step", f"{len(inputs)} {len(effects)}")
        if not (effects and isinstance(effects[0], Fatal)):
            self.cluster.invariants.after_step(self, store, effects)
            self.cluster.upgrades.after_step(self, store)
            self.cluster.spans.after_step(self, store)
            self.cluster.indexes.after_step(self, store)
            self.cluster.wall_clocks.check_store(self.name, store)
        if self._perform_all(store, effects):
            self._plan_next(store)

    def _wall_ms(self) -> int:
        """Unix time as this machine has it. It may go back when it is corrected."""
        now_us = self.world.now_us
        if now_us >= self._wall_set_us + WALL_CLOCK_SET_US:
            skew_ms = self.cluster.options.wall_skew_ms
            self._wall_set_us, self._wall_offset_ms = now_us, self._wall_rng.randint(-skew_ms, skew_ms)
        return self.cluster.wall_clocks.read_ms(self.name) + self._wall_offset_ms

    def _perform_all(self, store: Store, effects: list[Effect]) -> bool:
        """Perform all effects. False if the process has ended meanwhile."""
        for effect in effects:
            if self.aim is not None and self.aim.hits(effect):
                self._die_at(effect)
                return False
            self._perform(effect)
            if self.store is not store:
                return False
        return True

    def _plan_next(self, store: Store) -> None:
        deadline_ms = store.next_deadline_ms()
        if self._inbox or deadline_ms <= store.now_ms:
            self._schedule(self.cluster.options.step_delay_us)
            return
        now_us = self.world.now_us
        when_us = max(self.clock.when_us(deadline_ms), now_us)
        if when_us == self._wake_us > now_us:
            return
        self._wake_us = when_us

        def wake() -> None:
            if when_us == self._wake_us:
                self._wake_us = 0
                self._schedule(0)

        self.later(when_us - now_us, wake)

    def _die_at(self, effect: Effect) -> None:
        assert self.aim is not None
        aim = self.aim
        if isinstance(effect, SendRaft) and len(effect.envelopes) > 1:
            some = self._rng.randrange(1, len(effect.envelopes) + 1)
            self._perform(SendRaft(effect.to_store, effect.envelopes[:some]))
        else:
            self._perform(effect)
        self.die(aim.keep, f"aimed: {aim.what}")

    def _perform(self, effect: Effect) -> None:
        if isinstance(effect, SendRaft):
            self.links.send(effect.to_store, effect.envelopes)
        elif isinstance(effect, Sync):
            self.disk.sync(effect.sequence, self._on_synced, self._on_sync_failed)
        elif isinstance(effect, Reply):
            self.cluster.deliver_answers(self, effect.answers)
        elif isinstance(effect, PdEffect):
            self.link.perform(effect)
        elif isinstance(effect, PurgeRange):
            self.submit(RangePurged(effect.region_id, effect.cf))  # the engine in memory keeps no deleted rows
        elif isinstance(effect, Note):
            assert effect.event != CONTRADICTION, _fields(effect)
            if effect.event in HEALTH_EVENTS:
                self.link.beat_soon()
            if effect.event == MERGED:
                self.cluster.invariants.merged.add(dict(effect.fields)["source_id"])
            self.world.trace(self.name, "note", f"{effect.event} {_fields(effect)}")
        elif isinstance(effect, SendSnapshot):
            self.cluster.snapshots.send(self, effect)
        else:
            assert isinstance(effect, Fatal), f"unknown effect {effect!r}"
            self.cluster.on_fatal(self, effect)

    def _on_synced(self, sequence: int) -> None:
        self.link.syncs += 1
        if self.cluster.options.optimisations["early_acks"]:
            self.later(0, lambda: self._send_synced_messages(sequence))
        else:
            self.submit(SyncDone(sequence))

    def _send_synced_messages(self, sequence: int) -> None:
        """Send what waited for the sync at once, as an idle process does. The store's own SyncDone may come later."""
        store = self.store
        if store is None:
            return
        effects = [] if self._inbox else store.take_synced_messages(sequence)
        # Not after_step, because the core's time is still that of its last step, perhaps before a pause.
        self.cluster.invariants.check_promises(self, effects)
        if not self._perform_all(store, effects):
            return
        if not effects or store.waiting_requests:
            self.submit(SyncDone(sequence))
            return
        self._late_news.append(SyncDone(sequence))
        self.later(LATE_NEWS_US, lambda: self._schedule(0))

    def _on_sync_failed(self, error: EngineError) -> None:
        self.cluster.on_fatal(self, Fatal(f"the storage engine failed to sync: {error}", error.exit_status))


def _fields(note: Note) -> str:
    return " ".join(f"{name}={value}" for name, value in note.fields)


def summary(envelopes: list[RaftEnvelope]) -> str:
    """Short description of messages, for the trace."""
    return ", ".join(_one(envelope) for envelope in envelopes)


def _one(envelope: RaftEnvelope) -> str:
    message: Any = envelope.message
    name = message.msg_type.name[3:]
    extra = f"+{len(message.entries)}" if message.entries else ""
    refusal = "!" if message.reject else ""
    return f"r{envelope.region_id}:{name}{refusal} t{message.term} i{message.index}{extra} c{message.commit}"
