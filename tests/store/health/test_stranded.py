"""A store comes back with a replica whose region has gone elsewhere."""

import pytest

from flaredb.model.orders import ChangeKind, TransferLeader
from flaredb.model.region import Peer
from flaredb.store.messages import RegionChecked
from tests.store.harness import Cluster, region
from tests.store.ranges.test_merge import merge


@pytest.mark.thorough
@pytest.mark.parametrize("is_heard", [True, False])
def test_a_replica_whose_region_moved_away_and_merged_ends_or_is_reported(is_heard):
    source = region(1, b"", b"m")
    cluster = Cluster([source, region(2, b"m", b"", (4, 5, 6))], stores=6)
    cluster.put(source, b"a", b"v")
    cluster.run_until(lambda: cluster.rows(3))
    cluster.crash(3, keep="all")
    cluster.move(1, Peer(14, 4), source.peer_on(2))
    cluster.order(1, TransferLeader((Peer(14, 4),)))
    cluster.run_until(lambda: cluster.leader_of(1) is cluster.nodes[4])
    cluster.move(1, Peer(15, 5), source.peer_on(1))
    cluster.move(1, Peer(16, 6), source.peer_on(3))
    merge(cluster, 1, 2)
    cluster.drop = lambda envelope: envelope.from_store == 3 and not is_heard
    store = cluster.restart(3).store
    cluster.run_for(5_000)
    assert (cluster.rows(3), store.stuck.region_ids) == (([], ()) if is_heard else ([(b"a", b"v")], (1,)))


def test_a_new_replica_is_not_removed_by_a_member_that_has_not_heard_of_it_yet():
    """PD lacks a region for a while if only the other half of its split was reported."""
    first, new = region(1, b"", b"m"), Peer(14, 4)
    cluster = Cluster([first, region(2, b"m", b"")], stores=4)
    cluster.put(first, b"a", b"v")
    cluster.drop = lambda envelope: envelope.to_store == 3 or envelope.message.snapshot is not None
    cluster.change(2, (ChangeKind.ADD_LEARNER_NODE, new))
    node = cluster.nodes[4]
    cluster.run_until(lambda: 2 in node.store.peers)
    cluster.drop = lambda envelope: (envelope.from_store > 2) != (envelope.to_store > 2)
    cluster.run_until(lambda: node.checked)
    node.inbox.append(RegionChecked(2, None, first))
    cluster.run_for(100)
    cluster.drop = lambda envelope: False
    cluster.await_caught_up(2, new)
