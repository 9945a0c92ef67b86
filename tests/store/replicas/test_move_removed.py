"""Replicas that were removed and do not know it, and old messages for them."""

import pytest

from flaredb.model.ids import PeerId, StoreId
from flaredb.model.orders import ChangePeers, PeerChange, TransferLeader
from flaredb.model.region import Peer, PeerRole, RegionEpoch
from flaredb.raft import Message, MessageType
from flaredb.store.messages import RaftReceived, RegionChecked
from flaredb.store.replication.dropped import CONTRADICTION_SHOWN_MS
from flaredb.wire.peers.envelopes import RaftEnvelope
from tests.store.harness import Cluster, region
from tests.store.move_rig import (
    LEARNER,
    NEW,
    R1,
    REMOVE,
    cluster,
    fill,
    follower_of,
    removed_but_not_synced,
    syncs_again,
)

# ------------------------------------------------ removed and unaware


def removed_while_cut_off(made: Cluster) -> Peer:
    """A follower that was removed while it heard nothing; it is cut off still."""
    fill(made, 5)
    gone = follower_of(made, 1)
    made.drop = lambda envelope: gone.store_id in (envelope.from_store, envelope.to_store)
    made.move(1, NEW, gone)
    return gone


def test_a_peer_removed_while_cut_off_is_told_by_its_members_and_asks_pd() -> None:
    made = cluster()
    gone = removed_while_cut_off(made)
    node = made.nodes[gone.store_id]
    term = made.await_leader(1).store.peers[R1].term
    made.drop = lambda envelope: False
    made.run_until(lambda: R1 not in node.store.peers)
    assert made.rows(gone.store_id) == []
    assert node.checked == [R1], "one word is not enough"
    assert made.await_leader(1).store.peers[R1].term == term, "it deposed nobody"


def test_a_peer_ends_although_its_last_message_had_the_epoch_of_its_removal() -> None:
    """The leader may respond to its read in the step that applies the removal."""
    made = cluster()
    gone = removed_while_cut_off(made)
    node, leader = made.nodes[gone.store_id], made.await_leader(1).store.peers[R1]
    own, epoch = leader.meta, leader.region.epoch
    late = Message(MessageType.MsgHeartbeat, gone.id, own.id, leader.term)
    address = own.id, own.store_id, gone.id, gone.store_id, epoch.conf_ver, epoch.version
    node.inbox.append(RaftReceived([RaftEnvelope(R1, *address, late)]))
    made.run_until(lambda: node.store.peers[R1].heard_conf_ver == epoch.conf_ver)
    made.drop = lambda envelope: False
    made.run_until(lambda: R1 not in node.store.peers)


def test_a_peer_removed_while_cut_off_is_told_by_pd_and_asks_the_members() -> None:
    """It asks those whom PD names: of those it knew nobody may be left."""
    made = cluster(stores=7, abnormal_leader_missing_duration_ms=2_000)
    fill(made, 5)
    old = made.await_leader(1).store.peers[R1].region.peers
    gone = follower_of(made, 1)
    made.drop = lambda envelope: gone.store_id in (envelope.from_store, envelope.to_store)
    stay = [peer for peer in old if peer.id != gone.id]
    made.move(1, NEW, gone)
    leader = made.await_leader(1)
    for store_id, peer in zip((5, 6), sorted(stay, key=lambda peer: peer.store_id == leader.id), strict=True):
        if made.await_leader(1).id == peer.store_id:
            made.order(1, TransferLeader((NEW,)))
            made.run_until(lambda: (led := made.leader_of(1)) is not None and led.id == NEW.store_id)
        made.move(1, Peer(PeerId(1000 + store_id), StoreId(store_id), PeerRole.LEARNER), peer)
    made.run_until(lambda: all(R1 not in made.nodes[peer.store_id].store.peers for peer in stay))
    for peer in stay:
        made.crash(peer.store_id)
    node = made.nodes[gone.store_id]
    assert R1 in node.store.peers
    made.drop = lambda envelope: False
    made.run_until(lambda: R1 not in node.store.peers)


def test_a_learner_removed_while_cut_off_learns_of_it() -> None:
    """It asks nobody for votes, and its last leader is its leader for ever: PD's answer makes it ask the members."""
    made = cluster(abnormal_leader_missing_duration_ms=1_000)
    made.change(1, (LEARNER, NEW))
    made.await_caught_up(1, NEW)
    made.drop = lambda envelope: envelope.to_store == 4
    made.change(1, (REMOVE, NEW))
    node = made.nodes[StoreId(4)]
    made.run_until(lambda: node.checked)
    assert R1 in node.store.peers, "PD's word alone deletes nothing"
    made.drop = lambda envelope: False
    made.run_until(lambda: R1 not in node.store.peers)


@pytest.mark.thorough
@pytest.mark.parametrize(("cut", "limit"), [(0, 4), (20, 7)], ids=["at once", "after lost questions"])
def test_a_removed_learner_ends_within_some_election_timeouts(cut: int, limit: int) -> None:
    made = cluster(abnormal_leader_missing_duration_ms=3_600_000, hibernate_regions=False)
    made.change(1, (LEARNER, NEW))
    made.await_caught_up(1, NEW)
    node = made.nodes[NEW.store_id]
    election_ms = node.store.speed.election_ms
    made.drop = lambda envelope: envelope.to_store == NEW.store_id
    made.change(1, (REMOVE, NEW))
    made.run_for(cut * election_ms)
    made.drop = lambda envelope: False
    made.run_until(lambda: R1 not in node.store.peers, limit * election_ms)


@pytest.mark.parametrize("asleep", [False, True], ids=["awake", "asleep"])
def test_a_removed_learner_soon_makes_way_for_another_region_in_its_range(asleep: bool) -> None:
    made = cluster(abnormal_leader_missing_duration_ms=3_600_000, hibernate_regions=asleep)
    fill(made, 5)
    made.change(1, (LEARNER, NEW))
    made.await_caught_up(1, NEW)
    node = made.nodes[NEW.store_id]
    made.run_until(lambda: (R1 not in node.store.awake) == asleep)
    made.drop = lambda envelope: envelope.to_store == NEW.store_id and envelope.region_id == R1
    made.split(made.change(1, (REMOVE, NEW)), b"m")
    other = next(each for each in made.regions_of(made.await_leader(1).id) if each.id != R1)
    assert R1 in node.store.peers
    later = Peer(PeerId(3000), NEW.store_id, PeerRole.LEARNER)
    made.drop = lambda envelope: False
    made.change(other.id, (LEARNER, later))
    made.run_until(lambda: R1 not in node.store.peers, limit_ms=2_000)
    made.await_caught_up(other.id, later)


def test_a_member_that_is_behind_a_split_is_kept_and_seldom_asks_pd() -> None:
    made = cluster(stores=3, abnormal_leader_missing_duration_ms=3_600_000, hibernate_regions=False)
    fill(made, 5)
    node = made.nodes[follower_of(made, 1).store_id]
    rows = made.rows(made.await_leader(1).id)
    made.run_until(lambda: made.rows(node.id) == rows)
    made.drop = lambda envelope: envelope.to_store == node.id and envelope.region_id == R1
    made.split(made.newest(1), b"m")
    made.run_for(3_000)
    assert 1 <= len(node.checked) <= 4
    assert made.rows(node.id) == rows
    made.drop = lambda envelope: False
    made.run_until(lambda: len(made.regions_of(node.id)) == 2)
    assert made.rows(node.id) == rows


# ------------------------------------------------ told so though it is not true


def forged(peer: Peer, to_peer: int, is_tombstone: bool) -> RaftReceived:
    """A message as of a member of a much later time, about the replica ``peer`` or for a later one in its place."""
    heartbeat = Message(MessageType.MsgHeartbeat, to_peer, 999, 1)
    receiver = (PeerId(to_peer), peer.store_id)
    return RaftReceived(
        [RaftEnvelope(R1, PeerId(999), StoreId(9), *receiver, 10_000, 1, heartbeat, (b"", b""), is_tombstone)]
    )


@pytest.mark.thorough
@pytest.mark.parametrize("hibernate", [False, True])
@pytest.mark.parametrize("is_tombstone", [False, True])
def test_no_message_deletes_replicas_that_lead_or_hear_their_leader(is_tombstone: bool, hibernate: bool) -> None:
    made = cluster(stores=3, hibernate_regions=hibernate)
    fill(made, 5)
    made.run_for(5_000)
    for _ in range(20):
        for peer in made.newest(1).peers:
            made.nodes[peer.store_id].inbox.append(forged(peer, peer.id if is_tombstone else 10**9, is_tombstone))
        made.run_for(100)
    assert [len(made.rows(store_id)) for store_id in (1, 2, 3)] == [5, 5, 5]
    assert made.get(made.newest(1), b"key0001") == b"x" * 10


def test_no_message_deletes_replicas_that_have_no_leader_while_pd_counts_them_in() -> None:
    made = cluster(stores=3)
    fill(made, 5)
    made.drop = lambda envelope: True
    for _ in range(30):
        for peer in made.newest(1).peers:
            made.nodes[peer.store_id].inbox.append(forged(peer, peer.id, is_tombstone=True))
        made.run_for(100)
    assert all(node.checked for node in made.live())
    made.drop = lambda envelope: False
    assert made.get(made.newest(1), b"key0001") == b"x" * 10


@pytest.mark.thorough
def test_a_replica_that_has_lost_what_its_leader_counts_on_is_not_sound() -> None:
    """Its disk is an old copy: it cannot follow, and PD hears of it late."""
    made = cluster(stores=3)
    made.steps_idle_stores = True
    fill(made, 5)
    peer, leader = follower_of(made, 1), made.await_leader(1)
    node, own = made.nodes[peer.store_id], leader.store.peers[R1]
    beyond = Message(MessageType.MsgHeartbeat, peer.id, own.meta.id, own.term, commit=10_000)
    address = (own.meta.id, leader.id, peer.id, peer.store_id)
    node.inbox.append(RaftReceived([RaftEnvelope(R1, *address, 1, 1, beyond)]))
    made.run_for(10)
    assert node.store.sound_region_ids() == []
    assert leader.store.sound_region_ids() == [R1]
    made.run_for(CONTRADICTION_SHOWN_MS)
    assert node.store.sound_region_ids() == [R1]


@pytest.mark.thorough
@pytest.mark.parametrize("hibernate", [False, True])
def test_pds_word_alone_deletes_no_replica(hibernate: bool) -> None:
    """PD may repeat what a liar told it, or another region's that got the same id."""
    made = cluster(stores=3, abnormal_leader_missing_duration_ms=200, hibernate_regions=hibernate)
    fill(made, 5)
    made.run_for(3_000)
    elsewhere = region(1, stores=(7, 8, 9), epoch=RegionEpoch(version=1, conf_ver=10_000))
    made.newest = lambda region_id: elsewhere  # type: ignore[method-assign, assignment]
    made.drop = lambda envelope: envelope.to_store > 3
    for _ in range(20):
        for node in made.live():
            node.inbox.append(RegionChecked(R1, elsewhere))
        made.run_for(100)
    assert [len(made.rows(store_id)) for store_id in (1, 2, 3)] == [5, 5, 5]


def test_a_peer_that_pd_does_not_know_stays() -> None:
    made = cluster(abnormal_leader_missing_duration_ms=500)
    lonely = follower_of(made, 1)
    made.newest = lambda region_id: None
    made.drop = lambda envelope: lonely.store_id in (envelope.from_store, envelope.to_store)
    made.run_for(3000)
    assert R1 in made.nodes[lonely.store_id].store.peers


def with_range(sent: RaftEnvelope, start_key: bytes, end_key: bytes) -> RaftEnvelope:
    """The same message as one that may create its receiver."""
    return RaftEnvelope(
        sent.region_id,
        sent.from_peer,
        sent.from_store,
        sent.to_peer,
        sent.to_store,
        sent.conf_ver,
        sent.version,
        sent.message,
        (start_key, end_key),
    )


def test_no_old_message_revives_a_removed_replica() -> None:
    made = cluster()
    fill(made, 5)
    gone = follower_of(made, 1)
    made.move(1, NEW, gone)
    node = made.nodes[gone.store_id]
    made.run_until(lambda: R1 not in node.store.peers)
    old = [with_range(envelope, b"", b"") for envelope in made.sent if envelope.to_peer == gone.id]
    for envelope in old:
        node.inbox.append(RaftReceived([envelope]))
    made.run_for(500)
    assert R1 not in node.store.peers
    made.crash(gone.store_id)
    restarted = made.restart(gone.store_id)
    for envelope in old:
        restarted.inbox.append(RaftReceived([envelope]))
    made.run_for(500)
    assert R1 not in restarted.store.peers


def test_a_later_replica_takes_the_place_of_one_that_was_removed_unheard() -> None:
    made = cluster()
    gone = removed_while_cut_off(made)
    later = Peer(PeerId(3000), gone.store_id, PeerRole.LEARNER)
    made.change(1, (LEARNER, later))
    node = made.nodes[gone.store_id]
    made.drop = lambda envelope: (
        envelope.message.msg_type
        in (
            MessageType.MsgRequestPreVote,
            MessageType.MsgRequestVote,
        )
        or envelope.is_tombstone
    )
    made.await_caught_up(1, later)
    assert node.store.peers[R1].meta.id == later.id
    assert made.rows(gone.store_id) == made.rows(4)


def test_an_empty_replica_outlives_what_pd_knew_before_it_was_added() -> None:
    """PD hears of a change from the leader's heartbeat, which may come after the new replica has long waited."""
    made = cluster(abnormal_leader_missing_duration_ms=300)
    old = made.newest(1)
    made.carry = lambda node, effect: None
    made.newest = lambda region_id: old
    made.order(1, ChangePeers((PeerChange(LEARNER, NEW),)))
    node = made.nodes[StoreId(4)]
    made.run_until(lambda: R1 in node.store.peers)
    made.drop = lambda envelope: envelope.to_store == 4
    made.run_until(lambda: node.checked)
    made.run_for(100)
    assert R1 in node.store.peers


def test_pd_hears_of_a_change_once_it_is_durable() -> None:
    """PD has a removed replica deleted. A leader that lost the change again in a crash would need its vote."""
    made = cluster(stores=3)
    leader, before = removed_but_not_synced(made)
    made.run_for(300)

    def told() -> list[int]:
        return [report.heartbeat.region.epoch.conf_ver for report in leader.reports]

    assert before + 1 not in told()
    syncs_again(leader)
    made.run_until(lambda: told()[-1:] == [before + 1])
