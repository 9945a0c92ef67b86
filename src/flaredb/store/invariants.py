"""What must hold after every step. Run by tests and the simulator; a broken one stops the process (AssertionError)."""

from itertools import pairwise

from flaredb.store.hibernation.hibernated import Hibernated
from flaredb.store.parked import Awaited
from flaredb.store.replicas.peer import Peer
from flaredb.store.replication.roles import conf_state_of
from flaredb.store.state import StoreState


def check_store(store: StoreState) -> None:
    """Assert every invariant of the store and its peers."""
    regions = store.region_map.regions()
    for left, right in pairwise(regions):
        assert not left.overlaps(right), f"regions {left.id} and {right.id} overlap on store {store.store_id}"
    known = {peer.region.id: peer.region for peer in store.peers.values() if peer.is_initialised}
    assert {region.id: region for region in regions} == known, "region map and peers disagree"
    assert not store.early.released, "messages for new peers were not delivered"
    assert not store.appended, "entries were not staged"
    assert not store.replicas.reserved, "a range is reserved beyond its step"
    assert store.waiting_requests >= 0, "more answers than requests"
    assert store.waiting_write_bytes >= 0, "more write bytes answered than taken"
    assert len(store.value_budget.charges) <= store.waiting_requests, "an answered request holds room for values"
    assert len(store.windows.admitted) <= store.waiting_requests, "an answered request holds room on a link"
    awake = {region_id: peer for region_id, peer in store.peers.items() if isinstance(peer, Peer)}
    assert awake == store.awake, "replicas that do not hibernate and those that are ticked differ"
    assert store.syncs.unsaved_changes.keys() <= awake.keys(), (
        "a change waits for the disk of a region that sleeps, or is none"
    )
    assert store.touched.isdisjoint(store.peers.keys() - awake.keys()), "a region works in its sleep"
    assert store.delays.delayed.keys() <= awake.keys(), "writes are delayed in a region that sleeps, or is none"
    for reason in store.parked.queues:
        assert isinstance(reason, Awaited) or reason in awake, f"requests wait for region {reason}, which is not awake"
    for replica in store.peers.values():
        if isinstance(replica, Hibernated):
            check_hibernated(replica)
            continue
        kept = replica.region.id in store.touched or replica.region.id in store.delays.delayed
        assert not replica.writes.requests or kept, f"region {replica.region.id}: writes left over"
        if replica.region.id not in store.with_deadlines and replica.region.id not in store.touched:
            assert _has_no_requests(replica), f"region {replica.region.id}: a deadline that nobody looks at"
        check_peer(replica)
        check_members(replica)


def _has_no_requests(peer: Peer) -> bool:
    has_txns = peer.txns is not None and not peer.txns.is_idle()
    return not (peer.proposals or peer.split or has_txns) and peer.reads.is_idle()


def check_hibernated(replica: Hibernated) -> None:
    """Assert that nothing waits for a replica that hibernates."""
    rest, name = replica.rest, f"region {replica.region.id}"
    assert rest.index == replica.applied_index, f"{name}: hibernates at {rest.index}, applied {replica.applied_index}"
    assert rest.leader_id == replica.leader_id, f"{name}: hibernates under {rest.leader_id}"
    peer = replica.kept
    if peer is not None:
        idle = not (peer.writes or peer.proposals.by_index or peer.unsynced) and peer.reads.is_idle()
        assert idle, f"{name}: something waits for a replica that hibernates"
        assert peer.node.is_settled(), f"{name}: hibernates with something on its way"


def check_peer(peer: Peer) -> None:
    """Assert every invariant of one peer but that of its members."""
    state = peer.storage.apply_state
    name = f"region {peer.region.id}"
    assert state.truncated_index <= peer.applied_index <= peer.node.committed, f"{name}: applied {peer.applied_index}"
    assert peer.applied_index == state.applied_index, f"{name}: applied index in memory and staged differ"
    assert peer.synced_applied_index <= peer.applied_index, f"{name}: synced beyond applied"
    assert min(peer.stats.size_bytes, peer.stats.keys) >= 0, f"{name}: a sampled row was removed twice"
    numbers = [entry.ready_number for entry in peer.unsynced]
    assert numbers == sorted(numbers), f"{name}: unsynced Readys out of order"
    if peer.proposals.by_index:
        assert min(peer.proposals.by_index) > peer.applied_index, f"{name}: a proposal below the applied index"
    for index, proposals in peer.proposals.by_index.items():
        terms = [proposal.term for proposal in proposals]
        assert len(set(terms)) == len(terms), f"{name}: two proposals for entry {index} of one term"
    assert not peer.is_initialised or peer.meta in peer.region.peers, f"{name}: this peer is not in its region"
    assert not peer.is_destroyed, f"{name}: a destroyed replica is still here"
    assert peer.received_snapshot is None, f"{name}: a snapshot that Raft took was not installed"
    assert not peer.blocked_until or peer.blocked_until > peer.applied_index, f"{name}: blocked entries are applied"
    assert peer.long_write is None or peer.blocked_until, f"{name}: a long write that no step goes on with"


def check_members(peer: Peer) -> None:
    """Assert that Raft counts the members that the region names. Neither changes without being replaced."""
    if peer.is_initialised:
        state_now = conf_state_of(peer.region)
        raft_now = peer.node.conf_state()
        assert raft_now.equivalent(state_now), f"region {peer.region.id}: members {state_now}, Raft has {raft_now}"
