"""A store tells its process before it writes the first value that expires, however that arrives."""

import pytest
from msgspec.structs import replace

from flaredb.model.commands import PUT, TXN_HISTORY, TXN_LATEST, TXN_LOCK, Write
from flaredb.model.orders import ChangeKind
from flaredb.model.region import Peer
from flaredb.store.pd_link.generation import Generation
from flaredb.txn import rows
from tests.store.harness import CONFIG, Cluster, region

from .rig import KEY, Rig, prewrite

ENCODED = rows.encode_key(KEY)
EXPIRING = rows.encode_version(rows.PUT_EXPIRING, 2, 1, 2, (2**42).to_bytes(8, "big") + b"v")


def listen(cluster):
    """Store id -> for each announcement, the transactional rows that the store had then."""
    heard = {}
    for node in cluster.live():

        def announce(at=node.id):
            heard.setdefault(at, []).append(cluster.rows(at, "txn-lock") + cluster.rows(at, "txn-latest"))

        node.store.first_uses.announce_to(announce)
    return heard


@pytest.mark.parametrize("one_phase", [False, True])
@pytest.mark.parametrize("size", [1, 1_000])
def test_every_replica_announces_once_and_in_advance(one_phase, size):
    rig = Rig()
    heard = listen(rig)
    for key in (b"a", b"b"):
        command = prewrite(rig.take_ts(), key, value=b"v" * size, try_one_pc=one_phase)
        command.command.mutations[0].expires_ms = rig.now_ms + 60_000
        assert not rig.do(command).errors
    rig.run_for(200)
    assert heard == {1: [[]], 2: [[]], 3: [[]]}


def test_other_rows_are_not_announced():
    rig = Rig()
    heard = listen(rig)
    for value in (EXPIRING, EXPIRING * 20, b""):
        rig.put(KEY, value=value)
    rig.call(rig.leader, rig.region, Write([(PUT, 0, KEY, EXPIRING), (PUT, TXN_LOCK, ENCODED, b"no lock")], 50))
    rig.run_for(200)
    assert not heard


@pytest.mark.parametrize("bulk_bytes", [1, 2**30])
@pytest.mark.parametrize(("cf", "key"), [(TXN_LATEST, ENCODED), (TXN_HISTORY, rows.version_key(ENCODED, 2))])
def test_restored_rows_and_snapshots_are_announced(cf, key, bulk_bytes):
    cluster = Cluster([region(1)], stores=4, config=replace(CONFIG, bulk_load_bytes_min=bulk_bytes))
    leader = cluster.await_leader(1)
    heard = listen(cluster)
    cluster.call(leader, cluster.newest(1), Write([(PUT, cf, key, EXPIRING)], 50))
    cluster.run_for(200)
    assert heard.keys() == {1, 2, 3}
    cluster.change(1, (ChangeKind.ADD_LEARNER_NODE, Peer(99, 4)))
    cluster.await_caught_up(1, Peer(99, 4))
    assert heard[4] == [[]]


def test_every_later_process_tells_pd_too():
    engine = Rig().leader.engine
    first = Generation(engine, 1)
    assert not first.process.has_expiring
    first.note_expiring()
    assert first.process.has_expiring
    assert Generation(engine, 2).process.has_expiring
