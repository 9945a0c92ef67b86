"""A store tells its process before it writes the first value that expires or the first span, however that arrives."""

import pytest
from msgspec.structs import replace

from flaredb.model.commands import PUT, TXN_HISTORY, TXN_LATEST, TXN_LOCK, Write
from flaredb.model.features import STORE_VERSION, VERSIONS, Feature
from flaredb.model.orders import ChangeKind
from flaredb.model.region import Peer
from flaredb.store.txn.spans import load_spans
from flaredb.txn import rows
from flaredb.txn.commands import RangeMode, ResolveLock
from flaredb.txn.span_changes import Release, as_operation
from flaredb.wire.entries import encode_write
from flaredb.wire.long_writes import begins_with_spans
from tests.store.harness import CONFIG, Cluster, region

from .rig import KEY, Rig, prewrite, write
from .test_expiring import hear
from .test_ranges import delete_range, filled, lock_range, seen

ENCODED = rows.encode_key(KEY)
EXPIRING = rows.encode_version(rows.PUT_EXPIRING, 2, 1, 2, (2**42).to_bytes(8, "big") + b"v")


def listen(cluster, feature=Feature.EXPIRING_VERSIONS):
    """Store id -> for each announcement, the transactional rows that the store had then."""
    heard = {}
    for node in cluster.live():

        def announce(found, at=node.id):
            assert found is feature
            heard.setdefault(at, []).append(cluster.rows(at, "txn-lock") + cluster.rows(at, "txn-latest"))

        node.store.first_uses.announce_to(announce, frozenset([feature]))
    return heard


@pytest.mark.parametrize("one_phase", [False, True])
@pytest.mark.parametrize("size", [1, 1_000])
def test_every_replica_announces_once_and_in_advance(one_phase, size):
    rig = hear(Rig())
    heard = listen(rig)
    for key in (b"a", b"b"):
        command = prewrite(rig.take_ts(), key, value=b"v" * size, try_one_pc=one_phase)
        command.command.mutations[0].expires_ms = rig.now_ms + 60_000
        assert not rig.do(command).errors
    rig.run_for(200)
    assert heard == {1: [[]], 2: [[]], 3: [[]]}


def test_other_rows_are_not_announced():
    rig = hear(Rig())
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


def test_a_span_is_announced_before_its_entry_is_in_the_log():
    rig = filled()
    rig.run_for(200)
    leader, heard = rig.leader, []
    stored = leader.store.peers[1].storage.last
    leader.store.first_uses.announce_to(lambda _: heard.append(leader.store.peers[1].storage.last), frozenset(Feature))
    rig.drop = lambda _envelope: True
    rig.ask(lock_range(rig.take_ts()))
    rig.run_for(50)
    assert (heard, leader.store.peers[1].spans) == ([stored], None)


@pytest.mark.parametrize("feature", [Feature.RANGE_LOCKS, Feature.FRAGMENTS])
def test_spans_are_announced_once_by_followers_and_from_snapshots(feature):
    rig = filled()
    heard = listen(rig, feature)
    delete_range(rig)
    rig.run_for(200)
    assert {store: len(times) for store, times in heard.items()} == {1: 1, 2: 1, 3: 1}
    node = next(node for node in rig.live() if node is not rig.leader)
    rig.change(1, (ChangeKind.REMOVE_NODE, rig.region.peer_on(node.id)))
    rig.run_until(lambda: 1 not in node.store.peers)
    had = []
    node.store.first_uses.announce_to(lambda _: had.append(load_spans(node.engine, 1)), frozenset([feature]))
    rig.change(1, (ChangeKind.ADD_LEARNER_NODE, Peer(900, node.id)))
    rig.await_caught_up(1, Peer(900, node.id))
    assert had == [None]


def test_fragments_wait_until_all_stores_know_them():
    rig = hear(Rig(), VERSIONS[0, 4])
    heard = listen(rig, Feature.FRAGMENTS)
    rig.put(b"k1", b"k2")
    delete_range(rig)
    rig.put(b"k1")
    rig.run_for(200)
    assert not heard
    assert not any(load_spans(node.engine, 1).is_fragmented for node in rig.live())
    hear(rig, STORE_VERSION).put(b"a")
    assert not heard
    ts = rig.take_ts()
    assert not rig.do(lock_range(ts, b"x", b"y", RangeMode.DELETE)).errors
    assert rig.do(write(ResolveLock({ts: rig.take_ts()}))).error is None
    rig.run_for(200)
    assert heard.keys() == {1, 2, 3}
    assert all(load_spans(node.engine, 1).is_fragmented for node in rig.live())
    assert seen(rig) == [b"a", b"k1"]


def test_locks_that_protect_need_no_fragments():
    rig = filled()
    heard = listen(rig, Feature.FRAGMENTS)
    assert not rig.do(lock_range(rig.take_ts())).errors
    rig.put(b"a")
    assert not heard


@pytest.mark.parametrize("version", [1, 2**63])
@pytest.mark.parametrize("count", [1, 70_000])
def test_only_a_change_of_spans_counts_as_one(version, count):
    change = as_operation(Release(1))
    assert begins_with_spans(encode_write(version, [change] * count))
    assert not begins_with_spans(encode_write(version, [(PUT, 0, encode_write(1, [change])[4:], b"")] * count))
