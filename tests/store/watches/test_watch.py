"""Watches against the store core: what they see, from where, and through what happens to their region."""

from typing import Any

from flaredb.model.commands import COMPARE_AND_SWAP, DELETE, DELETE_RANGE, DROP_EXPIRED, PUT, PUT_EXPIRING, Write
from flaredb.model.errors import EpochNotMatch, NotLeader
from flaredb.model.orders import ChangeKind, TransferLeader
from flaredb.model.region import Peer, Region
from flaredb.model.watch import NOT_RECORDED, WAS_DELETED, WAS_EXPIRED, WAS_PUT, Changes, Position, Watch
from flaredb.store.watches import history
from flaredb.store.watches.changes import NO_OLD_VALUES, TOO_MANY_DELETED, TOO_OLD
from tests.store.harness import CONFIG, Cluster, Node, region

WAIT_MS = 400


def watch(after: Position | None, start: bytes = b"", end: bytes = b"", **fields: Any) -> Watch:
    return Watch(start, end, after, **{"with_old": True, "wait_ms": WAIT_MS, **fields})


def begin(cluster: Cluster, where: Region, **fields: Any) -> Position:
    """The position from which a new watch begins."""
    changes = cluster.call(cluster.await_leader(where.id), where, watch(None, where.start_key, where.end_key, **fields))
    assert isinstance(changes, Changes)
    assert not changes.entries
    assert not changes.lost
    return changes.next


def ask(cluster: Cluster, where: Region, after: Position, **fields: Any) -> Changes:
    command = watch(after, where.start_key, where.end_key, **fields)
    changes = cluster.call(cluster.await_leader(where.id), where, command)
    assert isinstance(changes, Changes), changes
    return changes


def seen(changes: Changes) -> list[tuple[int, bytes, bytes | None, bytes | None]]:
    assert not changes.lost
    return [item[1:] for _, _, items in changes.entries for item in items]


def test_a_watch_gets_each_change_once_and_in_order() -> None:
    one = region(1)
    cluster = Cluster([one])
    cluster.put(one, b"a", b"0")
    after = begin(cluster, one)
    token = cluster.send(cluster.await_leader(1), one, watch(after))
    cluster.put(one, b"a", b"1")
    first = cluster.nodes[cluster.await_leader(1).id].answers[token]
    assert seen(first) == [(WAS_PUT, b"a", b"1", b"0")]
    cluster.put(one, b"a", b"2")
    cluster.call(cluster.await_leader(1), one, Write([(DELETE, 0, b"a"), (PUT, 0, b"b", b"3"), (DELETE, 0, b"c")], 3))
    second = ask(cluster, one, first.next)
    assert seen(second) == [(WAS_PUT, b"a", b"2", b"1"), (WAS_DELETED, b"a", None, b"2"), (WAS_PUT, b"b", b"3", None)]
    assert seen(ask(cluster, one, second.next)) == []


def test_events_say_what_was_applied_not_what_was_asked() -> None:
    one = region(1)
    cluster = Cluster([one])
    for key in (b"a", b"b", b"c"):
        cluster.put(one, key, b"0")
    after = begin(cluster, one)
    leader = cluster.await_leader(1)
    cluster.call(leader, one, Write([(COMPARE_AND_SWAP, 0, b"a", b"wrong", b"1")], 1))
    cluster.call(leader, one, Write([(COMPARE_AND_SWAP, 0, b"a", b"0", b"1")], 1))
    cluster.call(leader, one, Write([(PUT, 0, b"bb", b"1"), (DELETE, 0, b"c"), (DELETE_RANGE, 0, b"b", b"")], 1))
    assert seen(ask(cluster, one, after)) == [
        (WAS_PUT, b"a", b"1", b"0"),
        (WAS_PUT, b"bb", b"1", None),
        (WAS_DELETED, b"c", None, b"0"),
        (WAS_DELETED, b"b", None, b"0"),
        (WAS_DELETED, b"bb", None, b"1"),
    ]


def test_a_value_that_expires_is_one_event() -> None:
    one = region(1)
    cluster = Cluster([one])
    after = begin(cluster, one)
    leader = cluster.await_leader(1)
    cluster.call(leader, one, Write([(PUT_EXPIRING, 0, b"a", b"1", 100), (PUT_EXPIRING, 0, b"b", b"1", 100)], 4))
    cluster.run_for(200)
    cluster.call(leader, one, Write([(DROP_EXPIRED, 0, b"a"), (PUT, 0, b"b", b"2")], 4))
    assert seen(ask(cluster, one, after)) == [
        (WAS_PUT, b"a", b"1", None),
        (WAS_PUT, b"b", b"1", None),
        (WAS_EXPIRED, b"a", None, b"1"),
        (WAS_EXPIRED, b"b", None, b"1"),
        (WAS_PUT, b"b", b"2", None),
    ]


def test_a_range_deletion_of_too_many_keys_is_told(monkeypatch: Any) -> None:
    monkeypatch.setattr(history, "RANGE_KEYS_MAX", 2)
    one = region(1)
    cluster = Cluster([one])
    after = begin(cluster, one)
    for key in (b"a", b"b", b"c", b"d"):
        cluster.put(one, key, b"0")
    leader = cluster.await_leader(1)
    cluster.call(leader, one, Write([(DELETE_RANGE, 0, b"a", b"d")], 1))
    cluster.put(one, b"a", b"1")
    changes = ask(cluster, one, after)
    assert len(seen(changes)) == 4
    told = ask(cluster, one, changes.next)
    assert (told.lost, told.entries) == (TOO_MANY_DELETED, [])
    assert seen(ask(cluster, one, told.next)) == [(WAS_PUT, b"a", b"1", None)]
    elsewhere = cluster.call(leader, one, watch(changes.next, b"d", b"e"))
    assert not elsewhere.lost, "another range is not concerned"
    assert NOT_RECORDED not in [item[0] for item in seen(elsewhere)]


def test_a_watch_goes_on_at_the_next_leader_and_behind_a_split() -> None:
    one = region(1)
    cluster = Cluster([one])
    after = begin(cluster, one)
    cluster.put(one, b"a", b"1")
    old = cluster.await_leader(1)
    token = cluster.send(old, one, watch((1, 1000, 0)))
    cluster.put(one, b"x", b"1")
    target = next(node for node in cluster.live() if node is not old)
    cluster.order(1, TransferLeader((one.peer_on(target.id),)))  # type: ignore[arg-type]
    cluster.run_until(lambda: cluster.leader_of(1) is target)
    assert isinstance(old.answers[token], NotLeader | Changes)
    waiting = cluster.send(target, one, watch(ask(cluster, one, after).next))
    cluster.run_for(50)
    left, right = cluster.split(one, b"m")
    assert isinstance(cluster.run_until(lambda: target.answers.get(waiting)), EpochNotMatch)
    cluster.put(left, b"a", b"2")
    cluster.put(right, b"x", b"2")
    assert seen(ask(cluster, left, after)) == [(WAS_PUT, b"a", b"1", None), (WAS_PUT, b"a", b"2", b"1")]
    assert seen(ask(cluster, right, after)) == [(WAS_PUT, b"x", b"1", None), (WAS_PUT, b"x", b"2", b"1")]


def test_a_replica_made_by_a_snapshot_has_the_history() -> None:
    one = region(1, stores=(1, 2, 3))
    cluster = Cluster([one], stores=4)
    after = begin(cluster, one)
    for number in range(50):
        cluster.put(one, b"a", b"%d" % number)
    to = Peer(99, 4)  # type: ignore[arg-type]
    cluster.change(1, (ChangeKind.ADD_LEARNER_NODE, to))
    cluster.await_caught_up(1, to)
    now = cluster.change(1, (ChangeKind.ADD_NODE, to))
    cluster.put(one, b"a", b"last")
    cluster.order(1, TransferLeader((to,)))
    cluster.run_until(lambda: cluster.leader_of(1) is cluster.nodes[4])  # type: ignore[index]
    assert cluster.snapshots_sent
    assert len(seen(ask(cluster, now, after))) == 51


def test_a_restarted_cluster_has_the_history() -> None:
    one = region(1)
    cluster = Cluster([one])
    after = begin(cluster, one)
    cluster.put(one, b"a", b"1")
    cluster.run_for(200)
    for store_id in (1, 2, 3):
        cluster.crash(store_id)
    for store_id in (1, 2, 3):
        cluster.restart(store_id)
    cluster.put(one, b"a", b"2")
    assert seen(ask(cluster, one, after)) == [(WAS_PUT, b"a", b"1", None), (WAS_PUT, b"a", b"2", b"1")]


def is_recording(node: Node) -> bool:
    return node.store.peers[1].history is not None  # type: ignore[index]


def test_the_history_is_bounded_and_ends_with_the_last_watch() -> None:
    one = region(1)
    config = CONFIG.changed(
        watch_history_time_ms=2_000, watch_history_size_bytes=1_000, pd_heartbeat_tick_interval_ms=2_000
    )
    cluster = Cluster([one], config=config)
    after = begin(cluster, one)
    for number in range(30):
        cluster.put(one, b"a", b"%0100d" % number)
    late = ask(cluster, one, after)
    assert late.lost == TOO_OLD
    assert not late.entries
    cluster.put(one, b"a", b"new")
    assert seen(ask(cluster, one, late.next)) == [(WAS_PUT, b"a", b"new", b"%0100d" % 29)]
    for node in cluster.live():
        rows = list(node.engine.scan("raft", *history.history_range(one.id)))
        assert sum(len(value) for _, value in rows) < 3_000
    assert all(map(is_recording, cluster.live()))
    cluster.run_until(lambda: not any(map(is_recording, cluster.live())), 20_000)
    for node in cluster.live():
        assert not list(node.engine.scan("raft", *history.history_range(one.id)))
    assert ask(cluster, one, late.next).lost == TOO_OLD


def test_a_result_may_end_within_a_log_entry() -> None:
    one = region(1)
    cluster = Cluster([one])
    after = begin(cluster, one)
    cluster.call(cluster.await_leader(1), one, Write([(PUT, 0, b"%d" % n, b"v") for n in range(5)], 10))
    keys = []
    while changes := seen(found := ask(cluster, one, after, size_bytes_max=3)):
        assert len(changes) == 2
        keys += [change[1] for change in changes]
        after = found.next
        if len(keys) == 4:
            break
    assert [*keys, *(change[1] for change in seen(ask(cluster, one, after)))] == [b"0", b"1", b"2", b"3", b"4"]


def test_old_values_can_be_asked_for_later() -> None:
    one = region(1)
    cluster = Cluster([one])
    cluster.put(one, b"a", b"0")
    plain = begin(cluster, one, with_old=False)
    cluster.put(one, b"a", b"1")
    assert seen(ask(cluster, one, plain, with_old=False)) == [(WAS_PUT, b"a", b"1", None)]
    after = begin(cluster, one)
    cluster.put(one, b"a", b"2")
    assert seen(ask(cluster, one, after)) == [(WAS_PUT, b"a", b"2", b"1")]
    assert ask(cluster, one, plain).lost == NO_OLD_VALUES
