"""Elections, failovers and what must hold over them."""

from random import Random

import pytest

from flaredb.pd.cluster.config import PdConfig
from flaredb.pd.cluster.ids import UNSURE_GAP
from flaredb.pd.cluster.messages import AllocIds, GetAllStores, GetClusterConfig, PutStore, TakeTimestamps
from flaredb.pd.cluster.settings import ReplicationConfig
from flaredb.pd.cluster.state import PdState
from flaredb.pd_member import region_writer
from flaredb.pd_member.config import GroupConfig
from flaredb.pd_member.messages import NOT_LEADING
from flaredb.pd_member.rows import ReplicatedRows, put_operation
from flaredb.store.reads.leases import ClientClock
from tests.pd.helpers import store
from tests.pd_member.rig import Group


def test_one_member_serves_at_once() -> None:
    group = Group(1)
    assert group.ask(AllocIds(3)) == 3
    assert group.now_ms < 1_200


def test_three_members_elect_a_leader_that_serves() -> None:
    group = Group()
    leader = group.await_leader()
    assert group.ask(AllocIds(1)) == 1
    group.run_until(lambda: len({member.leader_id(group.now_ms) for _, member in group.live()}) == 1)
    assert {member.cluster_id for _, member in group.live()} != {0}
    follower = next(node for node in group.nodes if node is not leader)
    assert group.ask(AllocIds(1), follower) is NOT_LEADING


def test_another_member_goes_on_after_the_leader_died() -> None:
    group = Group()
    first, stamp = group.ask(AllocIds(1)), group.timestamp()
    cluster_id = group.nodes[0].member.cluster_id  # type: ignore[union-attr]
    group.await_leader().crash()
    began_ms = group.now_ms
    second = group.ask_surely(AllocIds(1))
    assert group.now_ms - began_ms < 2_000
    assert second > first
    assert group.timestamp() > stamp
    assert {member.cluster_id for _, member in group.live()} == {cluster_id}


def test_a_leader_without_a_quorum_gives_out_nothing() -> None:
    group = Group()
    old = group.await_leader()
    group.drop = lambda source, target: old.name in (source, target)
    new = group.run_until(lambda: next((n for n, m in group.live() if m.core and n is not old), None))
    assert new is not old
    group.drop = lambda _source, _target: False
    assert group.timestamp() > (0, 0)


def test_a_new_leader_trusts_the_ids_of_the_last_one_but_a_restarted_pd_does_not() -> None:
    """Rows of a PD that was restored from an old copy may lack ids that are in use."""
    group = Group(config=PdConfig(initial_stores=3))
    for store_id in (1, 2, 3):
        assert group.ask(PutStore(store(store_id))) is None
    last = group.ask(AllocIds(1))
    group.await_leader().crash()
    assert group.ask_surely(AllocIds(1)) - last < UNSURE_GAP
    for node in group.nodes:
        if node.member is not None:
            node.crash()
        node.start()
    assert group.ask_surely(AllocIds(1)) - last > UNSURE_GAP


def test_a_layout_of_several_entries_is_made_again_if_the_leader_dies_in_between(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(region_writer, "REQUEST_BYTES_MAX", 100)
    split_keys = tuple(b"%02d" % number for number in range(1, 40))
    group = Group(
        config=PdConfig(initial_stores=1, split_keys=split_keys, replication=ReplicationConfig(max_replicas=1))
    )
    leader = group.await_leader()
    group.send(leader, PutStore(store(1)))

    def saved_regions() -> int:
        return min(sum(1 for _ in PdState(ReplicatedRows(node.engine, list)).regions()) for node in group.nodes)

    group.run_until(lambda: saved_regions() >= 5)
    assert saved_regions() < 40
    leader.crash()
    assert group.ask_surely(PutStore(store(1))) is None
    core = group.await_leader().member.core  # type: ignore[union-attr]
    assert core is not None
    assert [record.region.start_key for record in core.regions] == [b"", *split_keys]


@pytest.mark.thorough
@pytest.mark.parametrize("seed", range(6))
def test_a_failover_takes_less_than_three_seconds_where_members_wait_for_the_cpu(seed: int) -> None:
    """They are off the CPU for half of the time, so their ticks come late, and not to all alike."""
    rng = Random(seed)
    group = Group(times=GroupConfig())
    group.stall_ms = lambda: rng.randrange(100) if rng.random() < 0.1 else 0
    for _ in range(5):
        leader = group.await_leader()
        leader.crash()
        began_ms = group.now_ms
        group.await_leader()
        assert group.now_ms - began_ms < 3_000
        leader.start()
        group.run_until(lambda started=leader.member: started.leader_id(group.now_ms))


def test_a_leader_that_was_paused_does_not_name_itself() -> None:
    """Another one may lead by now. A client that is sent back to this one would give up."""
    group = Group()
    leader = group.await_leader()
    member = leader.member
    assert member is not None
    assert member.leader_id(group.now_ms) == member.me.id
    group.now_ms += 3_000
    assert member.leader_id(group.now_ms) == 0
    group.run_until(lambda: all(each.leader_id(group.now_ms) for _, each in group.live()))


@pytest.mark.parametrize("call", [TakeTimestamps(1), GetAllStores()])
def test_a_leader_whose_lease_has_ended_responds_only_with_a_quorum(call) -> None:
    group = Group()
    leader = group.await_leader()
    group.timestamp()
    group.drop = lambda source, target: leader.name in (source, target)

    def has_lost_lease():
        leader.wall_ms = stopped_ms - group.now_ms  # or it would have to save a new bound, which needs a quorum too
        return not leader.member._peer().node.in_lease()

    stopped_ms = group.now_ms
    group.run_until(has_lost_lease)
    assert leader.member.core is not None
    assert group.ask(call, leader) is NOT_LEADING


def _stamped(group, clock):
    return TakeTimestamps(1, stamp=clock.stamp(group.now_ms))


def _keep_asking(group, clock):
    for _ in range(20):
        group.ask(_stamped(group, clock))
        group.round(20)


def test_a_lease_covers_the_timestamps_of_a_client_that_sends_its_time() -> None:
    group, clock = Group(), ClientClock(machine=99)
    leader = group.await_leader()
    _keep_asking(group, clock)
    group.drop = lambda source, target: leader.name in (source, target)
    assert group.ask(_stamped(group, clock), leader) is not NOT_LEADING


@pytest.mark.parametrize("call", [None, TakeTimestamps(1), GetClusterConfig()], ids=["stamped", "timestamps", "read"])
def test_a_leader_whose_clocks_stood_still_responds_only_with_a_quorum(call) -> None:
    group, clock = Group(), ClientClock(machine=99)
    leader = group.await_leader()
    _keep_asking(group, clock)
    group.drop = lambda source, target: leader.name in (source, target)
    after_the_pause = TakeTimestamps(1, stamp=clock.stamp(group.now_ms + 5_000))
    assert group.ask(call or after_the_pause, leader) is NOT_LEADING


def test_a_write_of_an_earlier_leadership_confirms_nothing_in_a_later_one() -> None:
    """The same member leads again, and only then learns that its old write is applied. Each core counts its writes from
    1, so the new one would take the news for its own, and answer before its writes are safe."""
    group = Group(1)
    group.ask(AllocIds(1))
    member = group.nodes[0].member
    assert member is not None
    peer = member._peer()
    assert peer is not None
    confirmed: list[str] = []
    writer = region_writer.RegionWriter(peer.term)
    writer.stage([put_operation(b"key", b"value")])
    writer.when_applied(lambda: confirmed.append("old"))
    request = writer.take_request(peer, group.now_ms)
    assert request is not None
    member._writer = writer
    member._term = peer.term - 1  # as if it had been elected again
    group.round(advance_ms=1_000)
    request.token(None)
    assert not confirmed
