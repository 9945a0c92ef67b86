"""What a store does when a region gets another leader, and when it reaches or loses another store."""

from flaredb.model.errors import NotLeader
from flaredb.model.ids import StoreId
from flaredb.store.intake import admit, admit_parked
from flaredb.store.messages import LEADER_CHANGED
from flaredb.store.placement.heartbeat import note_return
from flaredb.store.ranges.split import give_up_split
from flaredb.store.reads import rounds
from flaredb.store.replicas.peer import Peer
from flaredb.store.state import StoreState


def led_awake(store: StoreState) -> list[Peer]:
    """The leaders here that do not hibernate."""
    return [peer for peer in store.awake.values() if peer.is_leader]


def awaits_new_leaders(store: StoreState) -> bool:
    """True if clients wait for writes that former leaders here proposed. Only their successors know the results."""
    return any(not peer.is_leader and peer.proposals.has_requests() for peer in store.awake.values())


def on_unreached(store: StoreState, store_id: StoreId) -> None:
    """Tell the leaders here that messages to a store were lost. Hibernating ones sent nothing; they wake if the
    store stays silent.
    """
    for peer in led_awake(store):
        for meta in peer.region.peers:
            if meta.store_id == store_id and meta.id in peer.node.progress:
                peer.node.report_unreachable(meta.id)
                store.touched.add(peer.region.id)


def on_reached(store: StoreState, store_id: StoreId) -> None:
    """Let the intended first leader of a new region campaign again, because another replica is reachable now.

    Leaders tell PD if the store has missed entries, so that it gets no leaders while it catches up.
    """
    for peer in store.awake.values():
        if peer.is_leader:
            note_return(peer, store_id)
        if peer.eager and not peer.node.leader_id and store_id in peer.contacts.store_of.values():
            peer.node.campaign()
            store.touched.add(peer.region.id)


def on_soft_state(store: StoreState, peer: Peer) -> None:
    """React to a new leader: check the waiting requests again, and report to PD if this replica leads now."""
    leader_id = peer.node.leader_id
    if leader_id == peer.leader_id:
        return
    peer.leader_id = leader_id
    if leader_id:
        peer.eager = False
    if leader_id != peer.meta.id:
        give_up_split(store, peer, NotLeader(peer.region.id, peer.leader()))
    for request in rounds.take_unconfirmed(peer) + peer.take_txns():
        admit(store, request)
    if leader_id:
        admit_parked(store, peer.region.id)
    if leader_id == peer.meta.id:
        for meta in peer.region.peers:
            peer.contacts.hear(meta.id, store.now_ms)
        if peer.history is not None:
            peer.history.asked_ms = store.now_ms
        store.pd_time.request_once(peer)  # now, so that its first request need not wait for PD
        store.report(peer)
    store.note(LEADER_CHANGED, region_id=peer.region.id, leader_id=leader_id, term=peer.term)


def let_first_members_campaign(store: StoreState) -> None:
    """Let the first member of each loaded region campaign as soon as it reaches another, like that of a new one."""
    for peer in store.awake.values():
        peer.eager = peer.region.peers[:1] == (peer.meta,)


def on_transfer_changed(store: StoreState, peer: Peer) -> None:
    """Note that a transfer has begun or ended. If it ends without a new leader, the parked requests go on here."""
    peer.transfer_was_running = not peer.transfer_was_running
    if not peer.transfer_was_running:
        admit_parked(store, peer.region.id)
