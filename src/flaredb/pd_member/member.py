"""One PD member: the store's core with a single region, and on top of it, while this member leads, PD's core.

The region holds PD's rows, so they are replicated like data. What a member does depends on its role:

- A follower applies the leader's writes, and answers no call.
- A newly elected leader first writes a row of its own. Once that is applied, this member has everything that earlier
  leaders wrote, and it creates PD's core from the rows.
- A leader passes calls to the core. The core's writes go through the region, and answers wait for them as they would
  wait for a sync. If a write fails, or leadership is lost, the core is dropped and all open calls end.

No answer leaves unless this member certainly led during its call: a lease covers the call, or a quorum confirms it.
So timestamps stay in real-time order, and no client reads state that a later leader has already changed.
"""

from collections.abc import Iterable, Sequence
from functools import partial
from random import Random
from typing import Any

from flaredb.engine.base import CF_DEFAULT, Engine
from flaredb.model.ids import ClusterId, StoreId
from flaredb.model.region import PeerRole
from flaredb.pd.cluster import messages as pd
from flaredb.pd.cluster.config import PdConfig
from flaredb.pd.core import PdCore
from flaredb.pd_member.config import GroupConfig
from flaredb.pd_member.leader_zones import ZoneReturn
from flaredb.pd_member.members import IDS_SURE_KEY, LEADERSHIP_KEY, read_cluster_id, read_last_term, read_members
from flaredb.pd_member.membership import Membership
from flaredb.pd_member.messages import MEMBER_CALLS, NOT_LEADING, Effect, Input
from flaredb.pd_member.recovery import backup_rows, forget_recovery, is_recovered, recover_rows
from flaredb.pd_member.region_writer import RegionWriter
from flaredb.pd_member.rows import ReplicatedRows, delete_operation, put_operation
from flaredb.pd_member.start import REGION_ID, REMOVED
from flaredb.store import messages as store
from flaredb.store.hibernation.sleep import update_partners
from flaredb.store.reads import leases
from flaredb.store.replicas.lifecycle import read_tombstone
from flaredb.store.replicas.peer import Peer
from flaredb.store.store import Store
from flaredb.wire.pd_members import MemberRecord
from flaredb.wire.records import dump_record

RETRY_MS = 50
"""Time between two attempts to create the core after a write has failed."""

PARKED_CALLS_MAX = 10_000
"""Calls that wait for the core of a new leader."""

EXIT_REMOVED = 1
"""Exit status of a member that was removed."""

_IGNORED = (
    store.ReportRegion,
    store.ReportSplit,
    store.AskClock,
    store.AskSplit,
    store.AskTimestamp,
    store.RefreshRoutes,
)
"""Effects in which a store reports its regions to PD. For PD's own region they are not needed."""


class PdMember:
    """The core of a PD process: Raft for PD's rows, and PD's core while it leads. Not thread-safe: one loop owns it.

    Invariants: every call is answered exactly once; ``core`` exists only while this member leads; of the requests to
    the region at most one is under way.
    """

    def __init__(
        self,
        config: PdConfig,
        group: GroupConfig,
        member_id: int,
        engine: Engine,
        rng: Random,
        now_ms: int,
        files: store.SnapshotFiles,
    ) -> None:
        """Load the rows on disk. Pre: the directory was prepared (start.py).

        Errors: StateCorrupted, EngineError, ConfigError.
        """
        config.validate()
        self.me = MemberRecord(member_id)
        """This member's record, as the others get it. Set it before the first step."""

        self.store = Store(group.store, StoreId(member_id), engine, rng, now_ms, files, eager=True)
        self.store.time.clock.expect("pd", ())
        update_partners(self.store)
        self._store_due_ms = now_ms
        """When the store's next step is due. Nothing but a step changes that."""

        self.core: PdCore | None = None
        """PD's core, for reading only; None unless this member leads."""

        self._config = config
        self._election_ms = group.election_ms
        self._engine = engine
        self._rng = rng
        self._writer = RegionWriter(0)
        self._term = 0
        """The term in which this member leads; 0 if it does not."""

        self._elected_at_ms = now_ms
        self._last_term_at_start = read_last_term(engine)
        self._are_ids_sure = False
        """IDS_SURE_KEY exists."""

        self._zone_return = ZoneReturn()
        self._retry_ms = now_ms
        self._unreached: set[int] = set()
        """Members whose connection broke, until they send something again."""

        self._open: dict[Any, None] = {}
        """Tokens of the calls that are not answered yet."""

        self._wall_ms = 0
        self._core_inputs: list[pd.Input] = []
        self._effects: list[Effect] = []

    # ------------------------------------------------------------ facts for the server, read only

    @property
    def cluster_id(self) -> ClusterId:
        """The cluster's id; 0 until the first leader has chosen it."""
        return read_cluster_id(self._engine)

    @property
    def is_leader(self) -> bool:
        """True if this member leads, also before its core is ready."""
        return self._term != 0

    @property
    def term(self) -> int:
        """The term in which this member leads; 0 if it does not."""
        return self._term

    def members(self) -> list[MemberRecord]:
        """All members as this one knows them, by id."""
        return read_members(self._engine)

    def leader_id(self, now_ms: int) -> int:
        """The member that leads; 0 if its last heartbeats are missing, or the connection to it is broken.

        A client that is sent to a dead leader fails, but waits if no leader is named. A leader that a quorum has not
        answered for an election timeout does not name itself: it may have been paused, and replaced.
        """
        peer = self._peer()
        if peer is None:
            return 0
        if self._term:
            silence_ms = min(
                peer.node.quorum_silence() + self.store.ms_since_step(now_ms), now_ms - self._elected_at_ms
            )
            return self.me.id if silence_ms < self._election_ms else 0
        if peer.is_leader or not peer.hears_leader():
            return 0
        leader_id = int(peer.node.leader_id)
        return 0 if leader_id in self._unreached else leader_id

    def backup_rows(self) -> list[tuple[bytes, bytes]]:
        """What only PD knows, as keys and values; recovery.begin_from_rows takes it."""
        return backup_rows(self._engine)

    def alive_ids(self) -> set[int]:
        """The members that this one has heard from lately and still reaches, and itself. Only a leader hears all."""
        peer = self._peer()
        if peer is None:
            return {self.me.id}
        progress = peer.node.progress if peer.is_leader else {}
        leader_id = int(peer.node.leader_id) if peer.hears_leader() else self.me.id
        heard = {member_id for member_id, pr in progress.items() if pr.is_alive()}
        return {self.me.id, leader_id, *heard.difference(self._unreached)}

    def slow_ids(self) -> set[int]:
        """The members whose disks are slow or hang, or have not been fast again for long."""
        speed = self.store.speed
        others = {record.id for record in self.members() if speed.of(StoreId(record.id)).is_slow}
        return others | {self.me.id} if speed.own.is_slow else others

    def full_ids(self) -> set[int]:
        """The members whose disks are full or nearly so."""
        space = self.store.space
        return {*space.members_lacking, *([self.me.id] if space.lacks_reserve else [])}

    def learner_ids(self) -> set[int]:
        """The members that have no vote yet, because they have not caught up."""
        peer = self._peer()
        voters = {int(meta.id) for meta in peer.region.peers if meta.role is PeerRole.VOTER} if peer else set()
        return {record.id for record in self.members()} - voters

    def next_deadline_ms(self) -> int:
        """Latest time of the next call of ``step``, even without inputs."""
        due = [self._store_due_ms, self._writer.next_deadline_ms()]
        if self.core is not None:
            due.append(self.core.next_deadline_ms())
        return min(moment_ms for moment_ms in due if moment_ms is not None)

    def close(self) -> None:
        """Close all engine snapshots. The caller closes the engine itself."""
        self.store.close()

    # ------------------------------------------------------------ the step

    def step(self, now_ms: int, wall_ms: int, inputs: Sequence[Input]) -> list[Effect]:
        """Handle the inputs and return the effects, in the order in which to carry them out.

        Units: ``now_ms`` is monotonic time; ``wall_ms`` is unix time, which may go back.
        """
        self._effects = []
        self._wall_ms = wall_ms
        region_inputs: list[store.Input] = []
        for item in inputs:
            if isinstance(item, pd.Called):
                self._take_call(item)
                continue
            if isinstance(item, store.StoreUnreached):
                self._unreached.add(item.store_id)
            elif isinstance(item, store.RaftReceived) and item.envelopes:
                self._unreached.discard(item.envelopes[0].from_store)
            region_inputs.append(item)
        while True:
            if region_inputs or self._store_due_ms <= now_ms:
                self._step_store(now_ms, region_inputs)
            self._follow_role(now_ms)
            self._step_core(now_ms, wall_ms)
            region_inputs = self._next_region_inputs(now_ms)
            if not region_inputs:
                return self._effects

    def _next_region_inputs(self, now_ms: int) -> list[store.Input]:
        """The inputs of this step for the region: the next write, and changes of members."""
        peer = self._peer()
        if peer is None or not self._term:
            return []
        inputs: list[store.Input] = []
        if self.core is not None:
            self._membership.poll(peer, now_ms, self.core.scheduling.view.config.leader_zones)
            inputs, self._membership.inputs = self._membership.inputs, inputs
        request = self._writer.take_request(peer, now_ms)
        if request is not None:
            inputs.append(store.RequestsReceived([request]))
        return inputs

    def _take_call(self, called: pd.Called) -> None:
        if not self._term or len(self._core_inputs) >= PARKED_CALLS_MAX:
            self._effects.append(pd.Answer(called.token, NOT_LEADING))
            return
        self._open[called.token] = None
        self._core_inputs.append(called)

    def _step_store(self, now_ms: int, inputs: Iterable[store.Input]) -> None:
        for effect in self.store.step(now_ms, inputs, self._wall_ms):
            if isinstance(effect, store.Reply):
                for on_result, result in effect.answers:
                    on_result(result)
            elif isinstance(effect, store.Note) and effect.event == store.LEADER_CHANGED:
                self._note_leader(**dict(effect.fields))
            elif isinstance(effect, store.Note) and effect.event == store.REPLICA_DESTROYED:
                self._check_removed()
            elif not isinstance(effect, _IGNORED):
                self._effects.append(effect)
        self._store_due_ms = self.store.next_deadline_ms()

    def _check_removed(self) -> None:
        """Stop the process once this member has been removed: its data is deleted."""
        if not self.store.peers and read_tombstone(self._engine, REGION_ID) is not None:
            self._effects.append(store.Fatal(REMOVED, EXIT_REMOVED))

    def _note_leader(self, leader_id: int, term: int, **_: Any) -> None:
        names = {member.id: member.name for member in self.members()}
        if leader_id not in (0, self.me.id):
            self._note("another member leads PD", member=names.get(leader_id, "") or leader_id, term=term)

    # ------------------------------------------------------------ leadership

    def _peer(self) -> Peer | None:
        return self.store.awake.get(REGION_ID)

    def _follow_role(self, now_ms: int) -> None:
        peer = self._peer()
        term = peer.term if peer is not None and peer.is_leader else 0
        if term != self._term:
            self._drop_core("")
            self._term = term
            self._elected_at_ms = now_ms
            self._retry_ms = now_ms
            self._writer.close()
            self._writer = RegionWriter(0)
        elif self._writer.failure:
            self._drop_core(self._writer.failure)
            self._retry_ms = now_ms + RETRY_MS
            self._writer = RegionWriter(0)
        if term and not self._writer.term and now_ms >= self._retry_ms:
            self._writer = RegionWriter(term)
            self._writer.stage([put_operation(LEADERSHIP_KEY, dump_record(term))])
            if read_last_term(self._engine) == self._last_term_at_start:
                self._writer.stage([delete_operation(IDS_SURE_KEY)])
            self._writer.when_applied(self._create_core)

    def _create_core(self) -> None:
        """Create PD's core from the rows. Pre: everything that earlier leaders wrote is applied here."""
        writer = self._writer
        if is_recovered(self._engine):
            writer.stage(recover_rows(self._engine, self.me.id, self._wall_ms))
            writer.when_applied(self._go_on_recovered)
            return
        self._membership = Membership(self.me.id, self._engine, writer, self._rng, self.store.speed, self._zone_return)
        if has_moved := self._membership.has_moved(self.me):
            self._membership.await_reports(self.me)
        self._are_ids_sure = self._engine.get(CF_DEFAULT, IDS_SURE_KEY) is not None
        rows = ReplicatedRows(self._engine, writer.stage)
        clock = self.store.time.clock
        core = PdCore(self._config, rows, self._rng, ids_are_sure=self._are_ids_sure, has_moved=has_moved, clock=clock)
        self._membership.write_own(self.me)  # last, because afterwards nothing shows that it has moved

        def serve() -> None:
            self.core = core
            self._note("this member leads PD", term=self._term, cluster_id=core.cluster_id)

        writer.when_applied(serve)

    def _go_on_recovered(self) -> None:
        forget_recovery(self._engine)
        self._create_core()

    def _drop_core(self, reason: str) -> None:
        if self._term:
            why = {"reason": reason} if reason else {}
            self._note("this member does not lead PD any more", term=self._term, **why)
        self.core = None
        self.store.time.clock.expect("store", ())
        self._core_inputs.clear()
        self._effects += [pd.Answer(token, NOT_LEADING) for token in self._open]
        self._open.clear()

    # ------------------------------------------------------------ PD's core

    def _step_core(self, now_ms: int, wall_ms: int) -> None:
        core = self.core
        if core is None:
            return
        if not self._core_inputs:
            deadline_ms = core.next_deadline_ms()
            if deadline_ms is None or deadline_ms > now_ms:
                return
        peer = self._peer()
        assert peer is not None, "a leader has a replica"
        inputs, self._core_inputs = self._take_member_calls(peer, self._core_inputs), []
        self.store.set_time(now_ms)
        clocks = self.store.time.clock
        for effect in core.step(now_ms, wall_ms, inputs, lambda stamp: leases.covers(peer, stamp, clocks)):
            if isinstance(effect, pd.Sync):
                self._confirm(effect.sequence)
                continue
            if isinstance(effect, pd.Answer):
                self._answer(effect.token, effect.result)
            else:
                self._effects.append(effect)
        self._record_sure_ids(core)

    def _record_sure_ids(self, core: PdCore) -> None:
        if core.ids_are_sure and not self._are_ids_sure:
            self._are_ids_sure = True
            self._writer.stage([put_operation(IDS_SURE_KEY, b"")])

    def _take_member_calls(self, peer: Peer, inputs: list[pd.Input]) -> list[pd.Input]:
        """Handle the calls about members. Returns the other inputs."""
        others: list[pd.Input] = []
        for item in inputs:
            if isinstance(item, pd.Called) and isinstance(item.call, MEMBER_CALLS):
                self._membership.handle(item.call, peer, partial(self._answer, item.token))
            else:
                others.append(item)
        return others

    def _answer(self, token: Any, result: Any) -> None:
        """Answer an open call. One that ended with an earlier leadership has been answered already."""
        if token in self._open:
            del self._open[token]
            self._effects.append(pd.Answer(token, result))

    def _confirm(self, sequence: int) -> None:
        self._writer.when_applied(lambda: self._core_inputs.append(pd.SyncDone(sequence)))

    def _note(self, event: str, **fields: Any) -> None:
        self._effects.append(pd.Note(event, tuple(fields.items())))
