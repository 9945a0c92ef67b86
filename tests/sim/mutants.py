"""Known bugs of Raft, regions and PD, inserted as mutant.py does it."""

from dataclasses import replace
from typing import Any

from flaredb.sim.faults import nemesis

from .mutant import Mutant, Patches
from .shapes import (
    BROKEN_CONNECTIONS,
    CRASHES,
    DELAYED_SPLITS,
    EVERYTHING,
    INSTALLS,
    LATE_ANSWERS,
    LATE_MESSAGES,
    LATE_ORDERS,
    LATE_REPORTS,
    LONG_DEATHS,
    LOST_SYNCS,
    MOVES,
    MOVES_CUT_SHORT,
    OLD_COPIES,
    PATIENT_WRITERS,
    PAUSED_MACHINES,
    PD_DEPOSED,
    PD_FAILOVERS,
    PD_PAUSED,
    SLOW_CLOCKS,
    SLOW_FOLLOWERS,
    SLOW_SPLITS,
    SMALL_PARTS,
    SNAPSHOTS,
    SPLITS,
    SPLITS_CUT_SHORT,
    STALE_LEADERS,
    STALE_LEASES,
    SWAPS,
    TRANSFERS,
    with_faults,
)

# ------------------------------------------------ what is promised before it is durable


def _answer_before_sync() -> Patches:
    from flaredb.store.ready import ReadyStep

    def _await_sync(self: Any, peer: Any, ready: Any) -> None:
        self.must_sync = self.must_sync or ready.must_sync
        peer.node.on_persist_ready(ready.number)
        self._outbox.add(peer, ready.persisted_messages)

    true = ReadyStep.stage_steady

    def stage_steady(self: Any, peer: Any) -> bool:
        is_steady = true(self, peer)
        self.on_synced(peer, self.sequence)
        return is_steady

    return [(ReadyStep, "_await_sync", _await_sync), (ReadyStep, "stage_steady", stage_steady)]


def _vote_not_persisted() -> Patches:
    from flaredb.raft import HardState
    from flaredb.store.replication.raft_storage import RaftStorage

    true = RaftStorage.set_hard_state

    def set_hard_state(self: Any, state: HardState, batch: Any) -> None:
        true(self, HardState(state.term, 0, state.commit), batch)
        self.hard_state = state

    return [(RaftStorage, "set_hard_state", set_hard_state)]


def _term_not_persisted() -> Patches:
    from flaredb.raft import HardState
    from flaredb.store.replication.raft_storage import RaftStorage

    true = RaftStorage.set_hard_state

    def set_hard_state(self: Any, state: HardState, batch: Any) -> None:
        if state.commit != self.hard_state.commit:
            true(self, state, batch)
        self.hard_state = state

    return [(RaftStorage, "set_hard_state", set_hard_state)]


def _sync_does_nothing() -> Patches:
    from flaredb.sim.system.disk import Disk

    return [(Disk, "sync", lambda _disk, _engine: None)]


def _applied_index_seldom_written() -> Patches:
    """Data is written without the applied index, so that entries are applied again after a restart."""
    from flaredb.store.replication.raft_storage import RaftStorage

    true = RaftStorage.set_apply_state

    def set_apply_state(self: Any, batch: Any) -> None:
        if self.apply_state.applied_index % 20 == 0 or self.apply_state.applied_index < 7:
            true(self, batch)

    return [(RaftStorage, "set_apply_state", set_apply_state)]


# ------------------------------------------------ reads


def _unchecked_local_read() -> Patches:
    from flaredb.store.reads import rounds

    def start_round(peer: Any, now_ms: int) -> bool:
        if peer.reads.waiting and peer.is_leader:
            peer.reads.confirmed.append((peer.applied_index, peer.reads.waiting))
            peer.reads.waiting = []
            return False
        return true(peer, now_ms)

    true = rounds.start_round
    return [(rounds, "start_round", start_round)]


def _follower_reads_without_leader() -> Patches:
    from flaredb.store.reads import rounds

    def start_round(peer: Any, now_ms: int) -> bool:
        if peer.reads.waiting and not peer.is_leader:
            peer.reads.confirmed.append((peer.applied_index, peer.reads.waiting))
            peer.reads.waiting = []
            return False
        return true(peer, now_ms)

    true = rounds.start_round
    return [(rounds, "start_round", start_round)]


def _read_before_own_commit() -> Patches:
    from flaredb.raft.raft import Raft

    return [(Raft, "commit_to_current_term", lambda self: True)]


def _read_before_apply() -> Patches:
    from flaredb.store.reads import rounds

    def take_runnable(peer: Any) -> list[Any]:
        runnable: list[Any] = []
        while peer.reads.confirmed:
            runnable += peer.reads.confirmed.popleft()[1]
        return runnable

    return [(rounds, "take_runnable", take_runnable)]


def _lease_twice_too_long() -> Patches:
    from flaredb.store import settings

    return [(settings, "lease_ms_max", lambda election_ticks, tick_ms: 2 * election_ticks * tick_ms)]


def _lease_by_the_own_clock() -> Patches:
    """The leader asks no client's clock, so it does not notice that its own has stood still."""
    from flaredb.store.reads import leases

    def covers(peer: Any, *_: Any) -> bool:
        return peer.node.raft.in_lease() and peer.node.commit_to_current_term()

    return [(leases, "covers", covers)]


def _lease_by_a_clock_of_the_same_machine() -> Patches:
    from flaredb.server.kv import batch_commands

    return [(batch_commands, "machine_in", lambda _metadata: -1)]


def _lease_from_the_answer() -> Patches:
    from flaredb.raft import leader

    true = leader.hear
    return [(leader, "hear", lambda raft, progress, tick: true(raft, progress, raft.lease_now()))]


# ------------------------------------------------ regions


def _epoch_not_checked_at_apply() -> Patches:
    from flaredb.store.applier import Applier

    true = Applier._apply_write

    def _apply_write(self: Any, peer: Any, version: int, *rest: Any) -> None:
        true(self, peer, peer.region.epoch.version, *rest)

    return [(Applier, "_apply_write", _apply_write)]


def _delayed_writes_pass_no_gate() -> Patches:
    from flaredb.store.writes import proposing

    return [(proposing, "_is_check_outdated", lambda peer: not peer.is_leader)]


def _split_metadata_not_atomic() -> Patches:
    """The newcomers' first states are one write, the parent's new state and what is applied another."""
    from flaredb.model.keys import raft_range, region_state_key
    from flaredb.store.ranges.split import SplitApplied
    from flaredb.store.ready import ReadyStep

    true = ReadyStep.write

    def write(self: Any) -> None:
        splits = [outcome for outcome in self.applier.outcomes if isinstance(outcome, SplitApplied)]
        born = [region for split in splits for region in split.results[:-1] if region.id not in split.not_created]
        range_records = [raft_range(region.id) for region in born]
        states = {region_state_key(region.id) for region in born}
        first, rest = self._engine.batch(), self._engine.batch()
        for operation in self._batch.operations:
            key = operation[1]
            is_born = key in states or any(start <= key < end for start, end in range_records)
            (first if is_born else rest).operations.append(operation)
        if first.operations:
            self._engine.write(first)
            self._engine.sync()  # a disk may do so at any time; by chance, few seeds lose power just here
        self._batch.operations = rest.operations
        true(self)

    return [(ReadyStep, "write", write)]


def _pd_accepts_older_epoch() -> Patches:
    """PD takes any report. Those of one leader arrive in order, so a late one mostly has an older term, too."""
    from flaredb.pd.cluster.region_tree import RegionTree

    return [(RegionTree, "_is_confirmed", lambda self, record: False)]


def _pd_repeats_ids() -> Patches:
    from flaredb.pd.cluster.state import ID_BOUND_KEY, PdState

    true = PdState.put
    return [(PdState, "put", lambda self, key, record: None if key == ID_BOUND_KEY else true(self, key, record))]


def _pd_does_not_listen() -> Patches:
    """PD ignores the ids and epochs that stores report, though its disk may be an old copy."""
    from flaredb.pd.cluster import ids
    from flaredb.pd.cluster.region_tree import RegionTree

    return [
        (ids.IdAllocator, "mark_used", lambda self, used: False),
        (ids, "UNSURE_GAP", 1),
        (RegionTree, "is_all_reported", lambda self: True),
    ]


def _read_of_a_split_region() -> Patches:
    """A read is not checked again when it runs, though its region may have split since it was admitted."""
    from flaredb.store.reads import serving

    return [(serving, "check_epoch", lambda region, request, regions: None)]


# ------------------------------------------------ writes


def _swap_decided_before_the_log() -> Patches:
    """Compare-and-swap reads only the engine, not the changes in the same batch."""
    from flaredb.store.writes.pending import PendingWrites

    def get(self: Any, cf: int, key: bytes) -> bytes | None:
        from flaredb.model.commands import DATA_CFS

        return self._engine.get(DATA_CFS[cf], key)

    return [(PendingWrites, "get", get)]


def _client_repeats_unknown_writes() -> Patches:
    from flaredb.client.core.retry import Core

    true = Core.call_with_retry

    def call_with_retry(self: Any, *rest: Any, **named: Any) -> Any:
        return true(self, *rest, **{**named, "idempotent": True})

    return [(Core, "call_with_retry", call_with_retry)]


def _overtaken_proposal_is_confirmed() -> Patches:
    """A proposal is confirmed when any entry is applied at its index, even one of another leader."""
    from flaredb.store.applier import Applier
    from flaredb.store.replication.proposals import Proposals

    def _take_proposal(self: Any, peer: Any, entry: Any) -> Any:
        proposals = peer.proposals.by_index.pop(entry.index, ())
        for proposal in proposals[:-1]:
            for request in proposal.requests:
                self._answer(request, None)
        return proposals[-1] if proposals else None

    return [(Applier, "_take_proposal", _take_proposal), (Proposals, "pop_before_term", lambda *_: [])]


# ------------------------------------------------ elections and membership


def _log_not_compared_in_votes() -> Patches:
    from flaredb.raft.raft_log import RaftLog

    return [(RaftLog, "is_up_to_date", lambda self, index, term: True)]


def _learner_counts() -> Patches:
    from flaredb.store.replication import raft_storage, roles

    true = roles.conf_state_of

    def conf_state_of(region: Any) -> Any:
        state = true(region)
        if not state.voters_outgoing and not state.learners_next:
            state.voters += state.learners
            state.learners = []
        return state

    return [(raft_storage, "conf_state_of", conf_state_of)]


def _tombstone_forgotten() -> Patches:
    from flaredb.store.replicas import lifecycle
    from flaredb.store.replication import incoming

    def forget(engine: Any, region_id: Any) -> None:
        return None

    return [(lifecycle, "read_tombstone", forget), (incoming, "read_tombstone", forget)]


def _snapshot_over_neighbour() -> Patches:
    from flaredb.store.replicas.region_map import RegionMap

    return [(RegionMap, "overlapping", lambda self, start, end: [])]


def _snapshot_range_not_wiped() -> Patches:
    from flaredb.store.snapshots import install

    return [(install, "wipe_range", lambda start, end, batch: None)]


def _destroyed_range_not_wiped() -> Patches:
    from flaredb.store.replicas import lifecycle

    return [(lifecycle, "wipe_range", lambda start, end, batch: None)]


def _install_not_resumed() -> Patches:
    from flaredb.store import store

    return [(store, "unfinished_installs", lambda engine: {})]


def _wrong_replica_takes_messages() -> Patches:
    """Messages for an earlier replica on this store are delivered to the later one."""
    from flaredb.store.replication import incoming

    true = incoming._receiver

    def _receiver(store: Any, envelope: Any) -> Any:
        peer = store.peers.get(envelope.region_id)
        return peer if peer is not None else true(store, envelope)

    return [(incoming, "_receiver", _receiver)]


def _conf_change_applied_twice() -> Patches:
    """The leader that proposed a membership change increases conf_ver twice for it."""
    from flaredb.store import applier
    from flaredb.store.replicas.bootstrap import write_region

    true = applier.apply_change

    def apply_change(peer: Any, entry: Any, batch: Any, request: Any) -> Any:
        applied = true(peer, entry, batch, request)
        if applied is None or request is None:
            return applied
        epoch = replace(applied.after.epoch, conf_ver=applied.after.epoch.conf_ver + 1)
        peer.set_region(replace(applied.after, epoch=epoch))
        write_region(peer.region, batch)
        return replace(applied, after=peer.region)

    return [(applier, "apply_change", apply_change)]


def _change_at_any_epoch() -> Patches:
    """A leader carries out an order for a membership change even if the region's epoch has changed."""
    from flaredb.model.orders import ChangePeers
    from flaredb.store.placement import orders

    true = orders.on_order

    def on_order(store: Any, order: Any) -> None:
        peer = store.peers.get(order.region_id)
        if peer is not None and isinstance(order.step, ChangePeers):
            order = replace(order, epoch=peer.region.epoch)
        true(store, order)

    return [(orders, "on_order", on_order)]


def _quorum_not_looked_at() -> Patches:
    from flaredb.store.replication import conf_change

    return [
        (conf_change, "_check_quorum_lives", lambda peer, after: None),
        (conf_change, "_check_promotions", lambda peer, after: None),
    ]


# ------------------------------------------------ what was true once


def _old_route_is_served() -> Patches:
    """A former leader still answers reads of clients whose region cache is out of date."""
    from flaredb.model.commands import BatchGet, Get
    from flaredb.store import checks, intake
    from flaredb.store.reads import rounds

    true_check, true_round = checks.check, rounds.start_round

    def check(peer: Any, store_id: Any, request: Any, regions: Any) -> None:
        if peer.is_leader or not isinstance(request.command, Get | BatchGet):
            true_check(peer, store_id, request, regions)

    def start_round(peer: Any, now_ms: int) -> bool:
        if peer.reads.waiting and not peer.is_leader:
            peer.reads.confirmed.append((peer.applied_index, peer.reads.waiting))
            peer.reads.waiting = []
            return False
        return true_round(peer, now_ms)

    return [(intake, "check", check), (rounds, "start_round", start_round)]


def _lease_kept_after_transfer() -> Patches:
    """The lease stays valid although the leader has asked another replica to campaign at once."""
    from flaredb.raft import reads

    true = reads.in_lease

    def in_lease(raft: Any) -> bool:
        kept = raft.lead_transferee, raft.lease_void, raft.lease_since
        raft.lead_transferee, raft.lease_void, raft.lease_since = None, False, 0
        try:
            return true(raft)
        finally:
            raft.lead_transferee, raft.lease_void, raft.lease_since = kept

    return [(reads, "in_lease", in_lease)]


def _promises_with_an_earlier_sync() -> Patches:
    """Messages are sent after a sync that did not cover them, because they were written while it ran."""
    from flaredb.server.store.loop import StoreLoop

    true = StoreLoop._on_synced
    return [(StoreLoop, "_on_synced", lambda loop, _sequence: true(loop, loop._syncer._wanted))]


def _lease_though_clocks_differ() -> Patches:
    """The store reads by lease although it knows that clock rates differ too much."""
    from flaredb.raft import reads

    true = reads.in_lease

    def in_lease(raft: Any) -> bool:
        clock = raft.lease_clock
        if clock is None:
            return true(raft)
        kept, clock.is_trusted = clock.is_trusted, True
        try:
            return true(raft)
        finally:
            clock.is_trusted = kept

    return [(reads, "in_lease", in_lease)]


def _pd_core_without_barrier() -> Patches:
    """A new PD leader reads its rows before it has applied everything that earlier leaders wrote."""
    from flaredb.pd_member.region_writer import RegionWriter

    true = RegionWriter.when_applied

    def when_applied(writer: RegionWriter, then: Any) -> None:
        if getattr(then, "__name__", "") == "_create_core":
            then()
        else:
            true(writer, then)

    return [(RegionWriter, "when_applied", when_applied)]


def _pd_answers_unconfirmed() -> Patches:
    """PD answers without knowing whether it still leads. Its successor's wait for the bound would hide that."""
    from flaredb.pd.cluster.tso import TimestampOracle
    from flaredb.pd.core import PdCore

    true = PdCore.step

    def step(core: Any, now_ms: int, wall_ms: int, inputs: Any, _is_sure: Any) -> Any:
        return true(core, now_ms, wall_ms, inputs)

    return [(PdCore, "step", step), (TimestampOracle, "wait_ms", 0)]


def _long_write_ends_early() -> Patches:
    """An entry counts as applied with its first part."""
    from flaredb.store.writes.long_write import BegunWrite

    return [(BegunWrite, "is_over", True)]


_LONG_PAUSES = ((nemesis, "MACHINE_PAUSES", 1.0), (nemesis, "PAUSES_S", (8.0,)))

MUTANTS = (
    Mutant("an answer before the sync", _answer_before_sync, 5, "its disk", CRASHES),
    Mutant("a sync that does nothing", _sync_does_nothing, 5, "its disk", CRASHES),
    Mutant(
        "acknowledgements with an earlier sync",
        _promises_with_an_earlier_sync,
        20,
        "its disk",
        LOST_SYNCS,
        10,
        first_seed=1,
    ),
    Mutant("a vote that is not on disk", _vote_not_persisted, 10, "vote", CRASHES),
    Mutant("a term that is not on disk", _term_not_persisted, 10, "its disk", CRASHES),
    Mutant("an applied index behind its data", _applied_index_seldom_written, 20, "", CRASHES),
    Mutant("a leader's read that is not confirmed", _unchecked_local_read, 20, "linearizable", LOST_SYNCS, 10),
    Mutant("a follower's read that is not confirmed", _follower_reads_without_leader, 10, "", SLOW_FOLLOWERS),
    Mutant("a read before the leader's own commit", _read_before_own_commit, 40, "linearizable", LOST_SYNCS, 10),
    Mutant("a read before its index is applied", _read_before_apply, 20, "linearizable", SLOW_FOLLOWERS, first_seed=1),
    Mutant("a lease that is twice too long", _lease_twice_too_long, 40, "lease", STALE_LEASES, is_slow=True),
    Mutant("a lease that counts from the answer", _lease_from_the_answer, 80, "lease", LATE_ANSWERS, is_slow=True),
    Mutant(
        "a lease by the leader's clock alone",
        _lease_by_the_own_clock,
        20,
        "linearizable",
        PAUSED_MACHINES,
        20,
        setup=_LONG_PAUSES,
    ),
    Mutant(
        "a lease by a clock beside it",
        _lease_by_a_clock_of_the_same_machine,
        40,
        "linearizable",
        PAUSED_MACHINES,
        20,
        setup=_LONG_PAUSES,
    ),
    Mutant("an epoch that is not compared when applied", _epoch_not_checked_at_apply, 40, "writes for", SPLITS, 3),
    Mutant("a write delayed over a split", _delayed_writes_pass_no_gate, 20, "writes for", DELAYED_SPLITS, 3),
    Mutant("a read of a region split meanwhile", _read_of_a_split_region, 20, "reads for", SLOW_SPLITS, 3),
    Mutant("a split whose states come apart", _split_metadata_not_atomic, 20, "overlaps", SPLITS_CUT_SHORT),
    Mutant("PD takes an older epoch", _pd_accepts_older_epoch, 20, "goes back", LATE_REPORTS, 10),
    Mutant("PD hands out ids again", _pd_repeats_ids, 20, "twice", with_faults(pd_crash_ms=2_000)),
    Mutant("PD on an old copy does not listen", _pd_does_not_listen, 20, "twice", OLD_COPIES),
    Mutant("a PD leader that has not caught up", _pd_core_without_barrier, 20, "", PD_FAILOVERS),
    Mutant("a PD that answers though deposed", _pd_answers_unconfirmed, 40, "before", PD_DEPOSED, 60, first_seed=1),
    Mutant(
        "timestamps by the lease of PD's own clock",
        _lease_by_the_own_clock,
        20,
        "before",
        PD_PAUSED,
        setup=(*_LONG_PAUSES, (nemesis.Nemesis, "_victim", nemesis.Nemesis._pd_victim)),
    ),
    Mutant("a long write that ends early", _long_write_ends_early, 10, "linearizable", SMALL_PARTS, first_seed=3),
    Mutant("swaps that do not see each other", _swap_decided_before_the_log, 20, "linearizable", SWAPS, 2),
    Mutant(
        "a client that repeats unknown writes",
        _client_repeats_unknown_writes,
        20,
        "linearizable",
        BROKEN_CONNECTIONS,
        4,
    ),
    Mutant("a proposal confirmed by its index alone", _overtaken_proposal_is_confirmed, 40, "", PATIENT_WRITERS),
    Mutant("votes for shorter logs", _log_not_compared_in_votes, 10, "without entry", EVERYTHING),
    Mutant("learners that count", _learner_counts, 20, "Raft has", MOVES_CUT_SHORT, 10),
    Mutant("a forgotten tombstone", _tombstone_forgotten, 40, "is back", LATE_MESSAGES, 10),
    Mutant("a snapshot over a neighbour", _snapshot_over_neighbour, 20, "region", EVERYTHING),
    Mutant("a snapshot beside old rows", _snapshot_range_not_wiped, 20, "", SNAPSHOTS, 5),
    Mutant("a destroyed replica whose rows stay", _destroyed_range_not_wiped, 10, "", EVERYTHING, first_seed=1),
    Mutant(
        "an install that is not resumed",
        _install_not_resumed,
        40,
        "",
        INSTALLS,
        5,
        setup=((nemesis, "AIMS", ("install",)),),
    ),
    Mutant("messages for a replica that is gone", _wrong_replica_takes_messages, 20, "", LATE_MESSAGES, 10),
    Mutant("a change of members applied twice", _conf_change_applied_twice, 20, "", MOVES),
    Mutant("an order for another epoch", _change_at_any_epoch, 20, "nobody ordered", LATE_ORDERS, first_seed=1),
    Mutant("a change of members that leaves no quorum", _quorum_not_looked_at, 40, "without a quorum", LONG_DEATHS),
    Mutant("an old route that is served", _old_route_is_served, 20, "linearizable", STALE_LEADERS),
    Mutant("a lease though clocks differ", _lease_though_clocks_differ, 40, "lease", SLOW_CLOCKS, is_slow=True),
    Mutant("a lease kept after a transfer", _lease_kept_after_transfer, 10, "lease", TRANSFERS, 10),
)
