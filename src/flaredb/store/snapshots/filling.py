"""Lets a leader know which replicas are being filled, so that it neither promotes them nor hands over to them.

A replica acknowledges a snapshot, and the entries after it, before it has written the rows: so the leader need not
keep its log for that long. Until it has the rows, and has applied what was committed meanwhile, it could not serve.
It says so at every heartbeat interval, and once more at the end. The leader reports it to PD as lagging.
A follower that is far behind in applying its log does the same (replication/backlog.py).

Notices affect no safety. If the last one is lost, the one before it expires.
"""

from flaredb.model.ids import PeerId
from flaredb.store.hibernation.sleep import wake
from flaredb.store.replicas.peer import Peer
from flaredb.store.state import StoreState
from flaredb.wire.peers.messages import (
    FillingNotice,
)

VALID_ELECTIONS = 2
"""Election timeouts for which a notice holds. By then Raft does not take a silent replica for alive."""


def tell_leaders(store: StoreState) -> None:
    """Send the notices that are due. They leave before the acknowledgements of this step."""
    raftstore, fillings = store.config.raftstore, store.installer.fillings
    interval_ms = raftstore.raft_heartbeat_ticks * raftstore.raft_base_tick_interval_ms
    for region_id, filling in list(fillings.items()):
        if region_id not in store.peers:
            del fillings[region_id]
            continue
        peer = wake(store, store.peers[region_id])
        is_filling = peer.install is not None or peer.applied_index < filling.until_index
        if not is_filling:
            del fillings[region_id]
        elif not filling.claim_notice((peer.term, peer.node.leader_id), store.now_ms, interval_ms):
            continue
        if not peer.is_leader:
            _send_notice(store, peer, is_filling)


def _send_notice(store: StoreState, peer: Peer, is_filling: bool) -> None:
    leader = PeerId(peer.node.leader_id)
    if (to_store := peer.contacts.store_of.get(leader)) is not None:
        notice = FillingNotice(
            store.store_id,
            to_store,
            region_id=peer.region.id,
            from_peer=peer.meta.id,
            to_peer=leader,
            epoch=peer.region.epoch,
            term=peer.term,
            is_filling=is_filling,
        )
        store.outbox.put(notice)


def on_notice(store: StoreState, notice: FillingNotice) -> None:
    """Take the notice of a member."""
    replica, sender = store.peers.get(notice.region_id), notice.from_peer
    if replica is None or replica.meta.id != notice.to_peer or replica.region.peer(sender) is None:
        return
    peer = wake(store, replica)
    if not peer.is_leader or notice.term != peer.term:
        return
    peer.idle.end()
    if notice.is_filling:
        peer.reports.note_filling(sender, store.now_ms + VALID_ELECTIONS * store.speed.election_ms)
    elif peer.reports.note_filled(sender):
        store.report(peer)
