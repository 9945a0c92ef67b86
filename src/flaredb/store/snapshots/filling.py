"""Lets a leader know which replicas are being filled, so that it neither promotes them nor hands over to them.

A replica acknowledges a snapshot, and the entries after it, before it has written the rows: so the leader need not
keep its log for that long. Until it has the rows, and has applied what was committed meanwhile, it could not serve.
It says so at every heartbeat interval, and once more at the end. The leader reports it to PD as lagging.
A follower that is far behind in applying its log does the same (replication/backlog.py).

A notice is a MsgReadIndexResp without entries, which the leaders of FlareDB 0.2 ignore; ``reject``: not filled yet.
Notices affect no safety. If the last one is lost, the one before it expires.
"""

from __future__ import annotations

from flaredb.model.ids import PeerId
from flaredb.raft import Message, MessageType
from flaredb.store.hibernation.sleep import wake
from flaredb.store.replicas.peer import Peer
from flaredb.store.state import StoreState
from flaredb.wire.envelopes import RaftEnvelope

NOTICE = MessageType.MsgReadIndexResp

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
        elif not filling.take_turn((peer.term, peer.node.leader_id), store.now_ms, interval_ms):
            continue
        if not peer.is_leader:
            store.outbox.add(peer, [Message(NOTICE, peer.node.leader_id, peer.meta.id, peer.term, reject=is_filling)])


def on_notice(store: StoreState, peer: Peer, envelope: RaftEnvelope) -> None:
    """Take the notice of a member."""
    sender, message = PeerId(envelope.from_peer), envelope.message
    if not peer.is_leader or message.term != peer.term or peer.region.peer(sender) is None:
        return
    peer.idle.end()
    if message.reject:
        peer.reports.note_filling(sender, store.now_ms + VALID_ELECTIONS * store.speed.election_ms)
    elif peer.reports.note_filled(sender):
        store.report(peer)
