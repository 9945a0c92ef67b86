"""Stores confirm each other's heartbeats. A connection without confirmations is replaced."""

from flaredb.model.orders import ChangeKind
from flaredb.model.region import Peer
from tests.store.harness import Cluster, region


def test_a_store_that_waits_for_its_first_snapshot_confirms_heartbeats():
    cluster = Cluster([region(1)], stores=4)
    cluster.drop = lambda envelope: envelope.message.snapshot is not None
    cluster.change(1, (ChangeKind.ADD_LEARNER_NODE, Peer(14, 4)))
    store = cluster.await_leader(1).store
    for _ in range(3):
        began_ms = cluster.now_ms
        cluster.run_for(2 * store.speed.election_ms)
        assert store.liveness.echo_ms(4) > began_ms
    assert not cluster.regions_of(4)
