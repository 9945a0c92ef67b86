"""A replica that a step destroys, as a merge does its source, has no log to look at afterwards."""

from flaredb.store.replicas.lifecycle import stage_destruction
from flaredb.store.txn.latches import Pending
from flaredb.store.writes.proposing import can_propose
from tests.store.txn.rig import KEY, Rig, prewrite


def test_a_destroyed_leader_has_nothing_to_decide():
    rig = Rig()
    rig.put(KEY)
    store = rig.leader.store
    peer, batch = store.awake[1], store.engine.batch()
    peer.txns.add(Pending(None, prewrite(rig.take_ts(), KEY).command, [KEY]))
    assert can_propose(store, peer)
    stage_destruction(peer, batch)
    store.engine.write(batch)
    assert not can_propose(store, peer)
