"""Updates the state in memory after the batch of a step is written: splits, membership changes and snapshots."""

from flaredb.store.applier import CompareReached, Outcome
from flaredb.store.intake import admit, admit_parked
from flaredb.store.messages import INSTALLED, INSTALLING
from flaredb.store.ranges.merge import MergeApplied, MergeMarked
from flaredb.store.ranges.merging import finish_mark, finish_merge
from flaredb.store.ranges.split import SplitApplied, finish_split
from flaredb.store.reads.rounds import confirm_again, take_unconfirmed
from flaredb.store.replicas.lifecycle import finish_destruction
from flaredb.store.replicas.peer import Peer
from flaredb.store.replication.conf_change import ChangeApplied, on_change_applied
from flaredb.store.snapshots.filling import tell_leaders
from flaredb.store.snapshots.install import InstallBegun, await_snapshot, take_received, wipe_unfinished
from flaredb.store.state import StoreState
from flaredb.wire.records import StateCorrupted

SNAPSHOT_LOST = "received snapshot is damaged, the replica asks for another"
"""Event name of the log line."""


def finish(store: StoreState, outcome: Outcome, sequence: int) -> None:
    """Finish what a batch has staged. ``sequence`` names the sync that will make that batch durable.

    Pre: the batch is written. Outcomes are finished in the order in which they were staged.
    """
    if isinstance(outcome, SplitApplied):
        finish_split(store, outcome)
        _admit_again(store, outcome.parent)
    elif isinstance(outcome, ChangeApplied):
        _finish_change(store, outcome, sequence)
    elif isinstance(outcome, CompareReached):
        store.region_views.open(outcome.peer.region, outcome.index)
    elif isinstance(outcome, MergeMarked):
        finish_mark(store, outcome)
        if outcome.before.epoch != outcome.after.epoch and not outcome.peer.is_destroyed:
            _admit_again(store, outcome.peer)
    elif isinstance(outcome, MergeApplied):
        finish_merge(store, outcome)
        _admit_again(store, outcome.peer)
    else:
        _finish_install(store, outcome)


def _admit_again(store: StoreState, peer: Peer) -> None:
    """Check the waiting requests of a region again, because its range has changed."""
    again = take_unconfirmed(peer) + peer.take_txns()
    admit_parked(store, peer.region.id)
    for request in again:
        admit(store, request)


def _finish_change(store: StoreState, applied: ChangeApplied, sequence: int) -> None:
    peer, after = applied.peer, applied.after
    if applied.request is not None:
        store.answer(applied.request, after)
    if after.peer(peer.meta.id) is None:
        finish_destruction(store, peer, applied.before, "it was removed from its region")
        return
    store.replicas.change_region(applied.before, after)
    store.syncs.await_change(after.id, sequence)
    on_change_applied(applied, store.now_ms)
    if peer.is_leader:
        peer.reports.members_changed()
        peer.node.ping()
        store.touched.add(after.id)
    peers = [f"{meta.id}@{meta.store_id}:{meta.role.name.lower()}" for meta in after.peers]
    store.note("members changed", region_id=after.id, conf_ver=after.epoch.conf_ver, peers=peers)


def report_synced_changes(store: StoreState, synced: int) -> None:
    """Report the membership changes to PD that sync ``synced`` has made durable."""
    for region_id in store.syncs.take_saved_changes(synced):
        peer = store.peers[region_id]
        if peer.is_leader:
            store.report(peer)


def _finish_install(store: StoreState, begun: InstallBegun) -> None:
    """Give the replica its new range and start to write its rows."""
    peer, after = begun.peer, begun.after
    for merged in begun.replaced:
        finish_destruction(store, merged, merged.region, "its region was merged, and a snapshot has its range")
    store.replicas.change_region(begun.before, after)
    store.merges.expect(after, store.now_ms)
    peer.set_members(after)
    store.readiness.note_snapshot(after.id)
    store.split_checks.cancel(after.id)
    store.answer_undetermined(peer, peer.take_proposed(up_to_index=peer.applied_index))
    store.installer.start(peer, take_received(peer))
    tell_leaders(store)
    store.note(INSTALLING, region_id=after.id, peer_id=peer.meta.id, index=peer.applied_index)


# ------------------------------------------------ received snapshots


def continue_installs(store: StoreState) -> None:
    """Write one slice of a received snapshot. If the file is damaged, the replica asks for another."""
    try:
        installed = store.installer.run_slice(store.now_ms, store.space.is_full)
    except StateCorrupted as error:
        peer = store.installer.give_up()
        store.syncs.want()
        store.note(SNAPSHOT_LOST, "ERROR", region_id=peer.region.id, error=str(error))
        return
    if store.index.take_sync_due():
        store.syncs.want()
    if installed is None:
        return
    peer, keys = installed
    peer.node.advance_apply_to(peer.applied_index)
    confirm_again(peer)
    store.syncs.want()
    store.touched.add(peer.region.id)
    store.note(INSTALLED, region_id=peer.region.id, keys=keys)


def resume_install(store: StoreState, peer: Peer, name: str) -> None:
    """Repeat an installation that a crash interrupted. If its file is lost, the replica asks for another snapshot."""
    file = wipe_unfinished(peer, name, store.engine, store.files)
    if file is not None:
        store.installer.start(peer, file)
        return
    await_snapshot(peer)
    store.note(SNAPSHOT_LOST, "ERROR", region_id=peer.region.id, error=f"the file {name} is gone")
