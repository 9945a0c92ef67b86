"""Comparing the replicas of a region at one log entry, and rebuilding one that differs."""

from flaredb.model.errors import ChangeRefused, NotLeader
from flaredb.model.ids import RegionId, StoreId
from flaredb.store.replicas.comparison import StartComparison, differing_stores
from flaredb.wire.admin import RebuildReplica
from tests.store.harness import Cluster, Node, put, region
from tests.store.replicas.test_recovery import ask

R1 = region(1)


def rows_in_view(node: Node) -> list[tuple[bytes, bytes]]:
    view = node.store.region_views.take()
    assert view is not None
    rows = view.reader.take("default", 1_000)
    view.reader.close()
    return rows


def test_all_replicas_look_at_their_rows_at_the_same_entry() -> None:
    made = Cluster([R1])
    made.put(R1, b"a", b"1")
    leader = made.await_leader(1)
    # Nothing is committed until all entries are in the log, so they are applied together.
    made.drop = lambda envelope: True
    tokens = [made.send(leader, R1, put(b"b", b"2"))]
    made.round()
    index = ask(made, leader, StartComparison(RegionId(1)))
    for at in range(20):
        tokens.append(made.send(leader, R1, put(b"c%d" % at, b"3")))
        made.round()
    made.drop = lambda envelope: False
    made.run_until(lambda: all(token in leader.answers for token in tokens))
    made.run_until(lambda: all(node.store.peers[RegionId(1)].applied_index > index for node in made.nodes.values()))
    rows = [rows_in_view(node) for node in made.nodes.values()]
    assert rows[0] == rows[1] == rows[2]
    assert rows[0] == [(b"a", b"1"), (b"b", b"2")]
    assert len(made.rows(1)) == 22
    assert made.get(R1, b"c19") == b"3"


def test_only_the_leader_begins_a_comparison() -> None:
    made = Cluster([R1])
    leader = made.await_leader(1)
    follower = next(node for node in made.nodes.values() if node is not leader)
    assert isinstance(ask(made, follower, StartComparison(RegionId(1))), NotLeader)


def test_a_replica_that_differs_is_rebuilt() -> None:
    made = Cluster([R1])
    for at in range(30):
        made.put(R1, b"k%02d" % at, b"v")
    made.run_for(300)
    leader = made.await_leader(1)
    other = next(node for node in made.nodes.values() if node is not leader)
    batch = other.engine.batch()
    batch.put("default", b"k03", b"damaged")
    other.engine.write(batch)
    order = RebuildReplica(1, other.store.peers[RegionId(1)].meta.id, "test")
    assert ask(made, other, order) is None
    made.run_until(lambda: made.rows(other.id) == made.rows(leader.id))
    made.put(R1, b"new", b"1")
    made.run_until(lambda: len(made.rows(other.id)) == 31)


def test_a_leader_that_differs_hands_over_first() -> None:
    made = Cluster([R1])
    made.put(R1, b"a", b"1")
    leader = made.await_leader(1)
    order = RebuildReplica(1, leader.store.peers[RegionId(1)].meta.id, "test")
    assert isinstance(ask(made, leader, order), ChangeRefused)
    made.run_until(lambda: made.leader_of(1) not in (None, leader))
    assert ask(made, leader, order) is None
    made.run_until(lambda: made.rows(leader.id) == [(b"a", b"1")])


def test_a_rebuild_goes_on_after_a_crash() -> None:
    made = Cluster([R1])
    made.put(R1, b"a", b"1")
    leader = made.await_leader(1)
    other = next(node for node in made.nodes.values() if node is not leader)
    made.drop = lambda envelope: other.id in (envelope.from_store, envelope.to_store)
    made.run_for(2_000)
    ask(made, other, RebuildReplica(1, other.store.peers[RegionId(1)].meta.id, "test"))
    made.run_for(50)
    made.crash(other.id)
    again = made.restart(other.id)
    made.drop = lambda envelope: False
    made.run_until(lambda: made.rows(again.id) == [(b"a", b"1")])


def test_the_majority_of_all_voters_is_right() -> None:
    one, two, three = StoreId(1), StoreId(2), StoreId(3)
    assert differing_stores({one: 5, two: 5, three: 5}, 3) == []
    assert differing_stores({one: 5, two: 6, three: 5}, 3) == [two]
    assert differing_stores({one: 5, two: 5}, 3) == []
    assert differing_stores({one: 5, two: 6}, 3) is None
    assert differing_stores({one: 5, two: 6, three: 7}, 3) is None
    assert differing_stores({}, 3) is None
