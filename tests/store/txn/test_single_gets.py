"""A read without a timestamp is ordered before the later commits of its keys, and after all that had ended."""

from dataclasses import replace

import pytest

from flaredb.model.commands import Get, TxnRead
from flaredb.model.orders import TransferLeader
from flaredb.store.txn import single_gets
from flaredb.txn.commands import MAX_TS, Isolation, KvBatchGet, KvGet, KvScan
from tests.store.harness import put

from .rig import KEY, OTHER, Rig, prewrite


def get(rig, key=KEY):
    return rig.do(TxnRead(KvGet(key, MAX_TS, isolation=Isolation.RC_CHECK_TS)))


@pytest.fixture
def rig():
    rig = Rig()
    assert not rig.do(prewrite(rig.take_ts(), KEY, try_one_pc=True)).errors
    return rig


@pytest.mark.parametrize("kind", ["try_one_pc", "use_async_commit"])
def test_a_delayed_commit_comes_after_what_had_ended_before_the_get(rig, kind):
    delayed = prewrite(rig.take_ts(), KEY, value=b"new", **{kind: True})
    ended_elsewhere = [rig.take_ts() for _ in range(5)][-1]
    assert get(rig) == b"v"
    answer = rig.do(delayed)
    assert max(answer.one_pc_commit_ts, answer.min_commit_ts) > ended_elsewhere


def test_only_commits_of_those_keys_wait_for_pd_and_no_get_passes_them(rig):
    assert get(rig) == b"v"
    rig.grants_timestamps = False
    waiting = rig.ask(prewrite(rig.take_ts(), KEY, value=b"new", try_one_pc=True))
    assert not rig.do(prewrite(rig.take_ts(), OTHER, try_one_pc=True)).errors
    assert get(rig).error is not None
    assert waiting not in rig.leader.answers
    rig.grants_timestamps = True
    assert rig.answered(waiting).one_pc_commit_ts
    assert get(rig) == b"new"


def test_it_does_not_pass_the_lock_of_a_primary(rig):
    assert not rig.do(prewrite(rig.take_ts(), KEY, value=b"new")).errors
    assert rig.read(ts=MAX_TS) == b"v"
    assert get(rig).error is not None


def test_the_keys_are_bounded(rig, monkeypatch):
    monkeypatch.setattr(single_gets, "KEYS_BEFORE_ASKING", 2)
    monkeypatch.setattr(single_gets, "KEYS_MAX", 4)
    assert [get(rig, b"a%d" % n) for n in range(10)] == [None] * 10
    rig.grants_timestamps = False
    assert [get(rig, b"b%d" % n) for n in range(10)][-1].error is not None


def batch(*keys):
    return TxnRead(KvBatchGet(list(keys), MAX_TS, isolation=Isolation.RC_CHECK_TS, page_bytes=1 << 17))


def page(low=b"a", high=b"z", limit=10, reverse=False):
    return TxnRead(KvScan(low, high, limit, MAX_TS, reverse, isolation=Isolation.RC_CHECK_TS, page_bytes=1 << 17))


def is_refused(answer):
    return answer.error is not None and not answer.is_remembered and not answer.pairs


MANY = [b"other %d" % n for n in range(126)]
READS = {
    "a few keys": lambda: batch(KEY, OTHER),
    "many keys": lambda: batch(KEY, OTHER, *MANY),
    "a page": page,
    "an open range": lambda: page(b"", b""),
    "in reverse": lambda: page(reverse=True),
}
each_read = pytest.mark.parametrize("read", READS.values(), ids=READS)


@each_read
@pytest.mark.parametrize("key", [KEY, OTHER], ids=["present", "absent"])
@pytest.mark.parametrize("kind", ["try_one_pc", "use_async_commit"])
def test_a_delayed_commit_comes_after_what_had_ended_before_a_batch_or_page(rig, read, key, kind):
    delayed = prewrite(rig.take_ts(), key, value=b"new", **{kind: True})
    ended_elsewhere = [rig.take_ts() for _ in range(5)][-1]
    found = rig.do(read())
    assert (found.pairs, found.is_remembered) == ([(KEY, b"v")], True)
    answer = rig.do(delayed)
    assert max(answer.one_pc_commit_ts, answer.min_commit_ts) > ended_elsewhere


@each_read
def test_a_batch_or_page_passes_no_lock_and_no_commit_under_way(rig, read):
    assert rig.do(read()).is_remembered
    rig.grants_timestamps = False
    waiting = rig.ask(prewrite(rig.take_ts(), OTHER, try_one_pc=True))
    assert is_refused(rig.do(read()))
    rig.grants_timestamps = True
    assert rig.answered(waiting).one_pc_commit_ts
    assert len(rig.do(read()).pairs) == 2
    assert not rig.do(prewrite(rig.take_ts(), KEY, value=b"new")).errors
    assert is_refused(rig.do(read()))


@pytest.mark.parametrize(("reverse", "inside", "outside"), [(False, b"b", OTHER), (True, OTHER, b"b")])
def test_a_full_page_concerns_only_the_range_up_to_its_last_row(rig, reverse, inside, outside):
    assert not rig.do(prewrite(rig.take_ts(), outside + b" locked")).errors
    assert rig.do(page(limit=1, reverse=reverse)).is_remembered
    rig.grants_timestamps = False
    assert rig.do(prewrite(rig.take_ts(), outside, try_one_pc=True)).one_pc_commit_ts
    waiting = rig.ask(prewrite(rig.take_ts(), b"0", inside, try_one_pc=True))
    assert is_refused(rig.do(page(limit=1, reverse=reverse)))
    assert waiting not in rig.leader.answers


@pytest.mark.parametrize("reverse", [False, True])
def test_a_full_page_concerns_its_last_row(rig, reverse):
    delayed = prewrite(rig.take_ts(), KEY, value=b"new", try_one_pc=True)
    ended_elsewhere = [rig.take_ts() for _ in range(5)][-1]
    assert rig.do(page(limit=1, reverse=reverse)).is_remembered
    assert rig.do(delayed).one_pc_commit_ts > ended_elsewhere


def test_a_read_that_needs_several_steps_is_refused(rig):
    rig.put(*MANY[:10], value=bytes(100_000))
    assert is_refused(rig.do(TxnRead(replace(page().command, page_bytes=1 << 30))))
    assert rig.do(page(limit=1)).is_remembered


def test_a_read_that_its_size_would_cut_gets_no_rows(rig):
    rig.put(*MANY[:3], value=bytes(70_000))
    assert all(is_refused(rig.do(read)) for read in (page(), page(reverse=True), batch(*MANY[:3])))
    assert [len(rig.do(read).pairs) for read in (page(b"other ", limit=2), batch(*MANY[:2]))] == [2, 2]


def test_other_clients_reads_at_the_same_level_are_served_as_ever(rig):
    rig.put(*MANY[:10], value=bytes(100_000))
    answer = rig.do(TxnRead(replace(page().command, page_bytes=0)))
    assert (len(answer.pairs), answer.is_remembered) == (10, False)


def test_the_ranges_are_bounded(rig, monkeypatch):
    monkeypatch.setattr(single_gets, "RANGES_BEFORE_ASKING", 2)
    monkeypatch.setattr(single_gets, "RANGES_MAX", 4)
    assert all(rig.do(page(b"a%d" % n)).is_remembered for n in range(10))
    rig.grants_timestamps = False
    assert is_refused([rig.do(page(b"b%d" % n)) for n in range(10)][-1])


def test_commits_elsewhere_do_not_look_through_the_ranges_for_ever(rig, monkeypatch):
    monkeypatch.setattr(single_gets, "CHECKS_BEFORE_ASKING", 10)
    assert all(rig.do(page(b"a%d" % n, b"b")).is_remembered for n in range(5))
    for _ in range(3):
        assert rig.do(prewrite(rig.take_ts(), KEY, try_one_pc=True)).one_pc_commit_ts
    assert not rig.leader.store.single_gets.has_any([b"a5"])


def test_a_batch_that_has_waited_for_its_turn_is_refused_by_a_former_leader(rig):
    old = rig.leader
    rig.call(old, rig.region, put(b"large", bytes(600_000)))
    for large_reads in 20, 40:  # the first batch has the follower ask PD, so the second one need not
        for _ in range(large_reads):
            rig.ask(Get(0, b"large"))
        waiting = rig.ask(batch(KEY, OTHER))
    rig.round()
    rig.round()
    rig.order(1, TransferLeader((next(peer for peer in rig.region.peers if peer.store_id != old.id),)))
    rig.run_until(lambda: rig.leader_of(1) not in (None, old))
    assert is_refused(rig.answered(waiting, old))


@pytest.mark.parametrize("read", [lambda: page(limit=500), lambda: batch(KEY, *MANY, *MANY)], ids=["scan", "batch"])
def test_a_long_read_gives_way_to_writers_and_to_short_reads(rig, read, monkeypatch):
    assert rig.do(read()).is_remembered
    assert rig.do(prewrite(rig.take_ts(), KEY, try_one_pc=True)).one_pc_commit_ts
    assert rig.do(page()).is_remembered
    assert all(is_refused(rig.do(read())) for _ in range(single_gets.LONG_READS_REFUSED))
    assert rig.do(read()).is_remembered
    monkeypatch.setattr(single_gets, "KEYS_BEFORE_ASKING", 1)
    rig.grants_timestamps = False
    assert rig.do(batch(KEY, OTHER)).is_remembered
    assert is_refused(rig.do(read()))
