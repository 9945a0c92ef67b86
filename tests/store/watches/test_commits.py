"""Watches on transactional data against the store core: waiting, scanning, and what they are told they cannot get."""

import pytest

from flaredb.model.commands import PUT, TXN_LATEST, TxnDelete, TxnRead, Write
from flaredb.model.errors import KeyNotInRegion, ServerIsBusy
from flaredb.model.orders import ChangeKind, TransferLeader
from flaredb.model.region import Peer
from flaredb.store.messages import SafePointRaised
from flaredb.store.watches import feeds, gaps
from flaredb.store.watches.commits import GAP, TOO_OLD
from flaredb.txn import feed, rows
from flaredb.txn.commits import AwaitCommits, ReadCommits, behind
from flaredb.txn.rows import encode_key
from tests.store.harness import Cluster, region
from tests.store.ranges.test_merge import merge
from tests.store.txn.rig import KEY, OTHER, Rig, commit, prewrite
from tests.store.watches.test_inheriting import restart_all


def read(cluster, where, after_ts, start=b"", end=b""):
    """The leader's answer, once it has one."""
    for _ in range(20):
        command = TxnRead(ReadCommits(cluster.take_ts(), start, end, after=behind(after_ts)))
        answer = cluster.call(cluster.await_leader(where.id), where, command)
        if not isinstance(answer, ServerIsBusy):
            break
    return answer


def keys(answer):
    assert not answer.lost
    return [change[0][2] for change in answer.changes]


def wait(rig, answer, start=b"", end=b""):
    token = rig.ask(TxnRead(AwaitCommits(0, start, end, stamp=answer.stamp, wait_ms=60_000)))
    rig.run_for(200)
    assert token not in rig.leader.answers
    return token


def delete_range(cluster, where, start, end):
    command = TxnDelete(encode_key(start), encode_key(end))
    assert cluster.call(cluster.await_leader(where.id), where, command) is None


def test_nothing_is_kept_for_data_that_nobody_watches(monkeypatch):
    monkeypatch.setattr(feeds, "UNUSED_MS", 300)
    rig = Rig()
    ts = rig.put(KEY)
    assert not any(node.store.followed.regions for node in rig.live())
    assert keys(read(rig, rig.region, ts - 1)) == [KEY]
    rig.run_until(lambda: rig.leader.store.peers[1].feeds is None)


def test_a_wait_ends_with_a_commit_in_its_range_or_with_the_leadership():
    rig = Rig()
    ts = rig.take_ts()
    token = wait(rig, read(rig, rig.region, ts, KEY, b"l"), KEY, b"l")
    rig.put(OTHER)
    assert token not in rig.leader.answers
    rig.put(KEY)
    rig.answered(token)
    token = wait(rig, read(rig, rig.region, ts, KEY, b"l"), KEY, b"l")
    other = next(node for node in rig.live() if node is not rig.leader)
    rig.order(1, TransferLeader((rig.region.peer_on(other.id),)))
    rig.answered(token)
    assert keys(read(rig, rig.region, ts)) == [OTHER, KEY]


def take_turns(rig, count, wait_ms=60_000, turn_ms=60_000):
    """Lets so many watches wait in turn. Returns a function that tells which of them have been answered."""
    command = AwaitCommits(0, stamp=read(rig, rig.region, rig.take_ts()).stamp, wait_ms=wait_ms, turn_ms=turn_ms)
    tokens = [rig.ask(TxnRead(command)) for _ in range(count)]
    rig.run_for(10)
    return lambda: [number for number, token in enumerate(tokens) if token in rig.leader.answers]


def test_a_put_wakes_the_newest_of_the_watches_that_take_turns_and_all_others():
    rig = Rig()
    answered = take_turns(rig, 8)
    plain = wait(rig, read(rig, rig.region, rig.take_ts()))
    rig.put(KEY)
    rig.answered(plain)
    assert answered() == [7]
    successor = take_turns(rig, 1)
    rig.run_for(5_000)
    assert (answered(), successor()) == ([7], [])


def test_ever_more_watches_get_a_turn_while_none_comes_back():
    rig = Rig()
    answered = take_turns(rig, 100)
    rig.put(KEY)
    rig.run_for(400)
    assert 1 < len(answered()) < 5
    rig.run_for(4_000)
    assert (len(answered()), rig.leader.store.followed.awaiting) == (100, 0)


def test_only_the_newest_watch_that_takes_turns_is_woken_by_its_alarm():
    rig = Rig()
    answered = take_turns(rig, 8, wait_ms=1_000, turn_ms=9_000)
    rig.run_until(answered)
    take_turns(rig, 1)
    rig.run_for(5_000)
    assert answered() == [7]
    rig.run_for(4_000)
    assert len(answered()) == 8


def test_all_watches_that_take_turns_leave_with_the_leadership():
    rig = Rig()
    leader, answered = rig.leader, take_turns(rig, 50)
    assert not answered()
    rig.order(1, TransferLeader((rig.region.peer_on(next(node for node in rig.live() if node is not leader).id),)))
    rig.run_until(lambda: not leader.store.followed.regions)
    assert leader.store.followed.awaiting == 0


def test_a_lock_holds_later_commits_back_until_it_is_decided():
    rig = Rig()
    ts, start_ts = rig.take_ts(), rig.take_ts()
    rig.do(prewrite(start_ts, OTHER))
    commit_ts = rig.take_ts()
    rig.put(KEY)
    held = read(rig, rig.region, ts)
    assert (held.changes, held.is_held, held.reached) == ([], True, behind(start_ts))
    rig.run_for(feed.LOCK_PATIENCE_MS)
    assert [lock.key for lock in read(rig, rig.region, ts).locks] == [OTHER]
    rig.do(commit(start_ts, commit_ts, OTHER))
    assert keys(read(rig, rig.region, ts)) == [OTHER, KEY]


def test_a_feed_is_filled_once_in_slices_beside_writes(monkeypatch):
    monkeypatch.setattr(feed, "PAGE_ROWS", 2)
    monkeypatch.setattr(feeds, "SLICE_ROWS", 2)
    rig = Rig()
    rig.put(*(b"old%02d" % n for n in range(40)))
    ts = rig.take_ts()
    rig.put(b"old39")
    assert read(rig, rig.region, ts).reached == behind(ts)
    rig.put(b"a")
    rig.run_until(lambda: not rig.leader.store.followed.scanning)
    monkeypatch.setattr(feed, "_pages", None)
    rig.put(b"z")
    assert keys(read(rig, rig.region, ts)) == [b"old39", b"a", b"z"]


def test_refusals():
    rig = Rig()
    ts = rig.take_ts()
    rig.leader.inbox.append(SafePointRaised(ts + 1))
    lost = read(rig, rig.region, ts)
    assert (lost.lost, lost.reached) == (TOO_OLD, behind(ts + 1))
    left, _ = rig.split(rig.region, encode_key(b"m"))
    assert isinstance(read(rig, left, ts + 1, b"a", b"n"), KeyNotInRegion)


@pytest.mark.parametrize("how", ["range delete", "restore"])
def test_a_change_without_versions_is_told_to_a_running_watch_of_its_range_only(how):
    rig = Rig()
    ts = rig.put(KEY)
    token = wait(rig, read(rig, rig.region, ts))
    if how == "restore":
        rig.do(Write([(PUT, TXN_LATEST, encode_key(KEY), rows.encode_version(rows.PUT, 2, 1, 2, b"old"))], 30))
    else:
        delete_range(rig, rig.region, b"k", b"l")
    rig.answered(token)
    lost = read(rig, rig.region, ts)
    assert lost.lost == GAP
    rig.put(OTHER)
    assert keys(read(rig, rig.region, lost.reached[0])) == keys(read(rig, rig.region, ts, b"l")) == [OTHER]


def test_a_gap_is_known_after_a_split_a_merge_a_restart_and_a_move():
    one = region(1, stores=(1, 2, 3))
    cluster = Cluster([one], stores=4)
    before = cluster.take_ts()
    delete_range(cluster, one, b"a", b"f")
    cluster.run_for(200)
    behind_it = cluster.take_ts()

    def is_told(where):
        return [read(cluster, where, ts, b"c", b"d").lost for ts in (before, behind_it)] == [GAP, ""]

    left, _ = cluster.split(one, encode_key(b"m"))
    assert is_told(left)
    _, left = cluster.split(left, encode_key(b"b"))
    assert is_told(left)
    merge(cluster, left.id, 1)
    cluster.run_for(200)
    restart_all(cluster)
    whole = cluster.await_leader(1).store.peers[1].region
    assert is_told(whole)
    to = Peer(99, 4)
    cluster.change(1, (ChangeKind.ADD_LEARNER_NODE, to))
    cluster.await_caught_up(1, to)
    whole = cluster.change(1, (ChangeKind.ADD_NODE, to))
    cluster.order(1, TransferLeader((to,)))
    cluster.run_until(lambda: cluster.leader_of(1) is cluster.nodes[4])
    assert is_told(whole)


def test_many_gaps_are_joined_and_none_is_forgotten(monkeypatch):
    monkeypatch.setattr(gaps, "GAPS_MAX", 2)
    rig = Rig()
    ts = rig.take_ts()
    for key in (b"a1", b"a3", b"x"):
        delete_range(rig, rig.region, key, key + b"0")
    lost = [bool(read(rig, rig.region, ts, key, key + b"\0").lost) for key in (b"a1", b"a3", b"m", b"x")]
    assert lost == [True, True, False, True]
