"""Transactional values that expire: by a clock that the test moves, and on a cluster."""

import math
import time
from dataclasses import replace
from datetime import timedelta

import pytest

import flaredb
from flaredb.client.txn import performer
from flaredb.errors import ConflictError, KeyExistsError, NotSupportedError
from flaredb.model.timestamps import SMALL_OFFSET_MS
from flaredb.testing import MemoryClient, MemoryDatabase, MemoryStore
from flaredb.testing.memory_txn import MemoryTransactions
from flaredb.txn.commands import KvGet
from flaredb.txn.times import physical_ms
from tests.client.behaviour import eventually
from tests.patience import HANG_S

both_kinds = pytest.mark.parametrize("pessimistic", [False, True])


class Clock:
    now = 1_000_000.0

    def __call__(self):
        return self.now


@pytest.fixture
def clock():
    return Clock()


@pytest.fixture
def db(clock):
    with MemoryDatabase(MemoryStore(clock)) as db:
        yield db


def test_calls_answer_as_the_raw_ones(db, clock):
    raw = MemoryClient(db.store)
    calls = [
        lambda on: on.put(b"k", b"1", ttl=timedelta(seconds=10)),
        lambda on: on.increment(b"k", ttl=99),
        lambda on: on.append(b"k", b"0"),
        lambda on: on.put_if_absent(b"k", b"5", ttl=50),
        lambda on: on.maximum(b"k", 7, ttl=8),
        lambda on: on.minimum(b"k", 3),
        lambda on: on.expire(b"k", timedelta(minutes=1)),
        lambda on: on.persist(b"k"),
        lambda on: on.increment(b"k", ttl=5),
        lambda on: on.get_and_set(b"k", b"a", ttl=20),
        lambda on: on.compare_and_swap(b"k", b"wrong", b"b", ttl=90),
        lambda on: on.compare_and_swap(b"k", b"a", b"b"),
        lambda on: on.put_many({b"k": b"c"}, ttl=2),
        lambda on: on.expire(b"k", 9),
        lambda on: on.persist(b"k"),
        lambda on: on.append(b"k", b"d", ttl=30),
        lambda on: on.put(b"k", b"e"),
    ]
    for call in calls:
        assert call(db) == call(raw)
        assert (db.get(b"k"), db.ttl(b"k")) == (raw.get(b"k"), raw.ttl(b"k"))
        clock.now += 3


@both_kinds
def test_a_transaction_sees_its_own_times_which_count_from_its_commit(db, clock, pessimistic):
    db.put(b"count", b"1", ttl=100)
    with db.transaction(pessimistic=pessimistic) as txn:
        txn.insert(b"new", b"v", ttl=0.25)
        txn.increment(b"count")
        txn.increment(b"count", ttl=5)
        txn.put(b"stays", b"v", ttl=1)
        txn.put(b"stays", b"v")
        assert [txn.ttl(key) for key in (b"new", b"count", b"stays", b"none")] == [0.25, 100, math.inf, None]
        clock.now += 2
    assert [db.ttl(key) for key in (b"new", b"count", b"stays")] == [0.25, 98, math.inf]


@both_kinds
def test_a_key_can_be_inserted_once_it_has_expired(db, clock, pessimistic):
    db.put(b"k", b"old", ttl=10)
    with pytest.raises(KeyExistsError):
        db.run_transaction(lambda txn: txn.insert(b"k", b"new"), pessimistic=pessimistic)
    clock.now += 10
    db.run_transaction(lambda txn: txn.insert(b"k", b"new"), pessimistic=pessimistic)
    assert (db.get(b"k"), db.ttl(b"k")) == (b"new", math.inf)


def test_a_snapshot_keeps_what_expires_meanwhile(db, clock):
    db.put_many({b"%04d" % n: b"v" for n in range(0, 600, 2)}, ttl=10)
    db.put_many({b"%04d" % n: b"v" for n in range(1, 600, 2)})
    with db.snapshot() as then:
        clock.now += 10
        assert (then.get(b"0000"), then.ttl(b"0000"), then.count(), db.count()) == (b"v", 10, 600, 300)
        assert [at for _, _, at in then.scan_with_expiry()] == [clock.now, None] * 300


@both_kinds
@pytest.mark.parametrize(
    "use",
    [
        lambda txn: txn.get(b"lease"),
        lambda txn: txn.get_for_update(b"lease"),
        lambda txn: txn.get_many([b"lease", b"other"]) and txn.delete(b"lease"),
        lambda txn: list(txn.scan()) and txn.delete(b"lease"),
        lambda txn: txn.increment(b"lease"),
    ],
)
def test_a_commit_conflicts_if_what_it_read_has_expired(db, clock, pessimistic, use):
    db.put(b"lease", b"1", ttl=1)
    txn = db.transaction(pessimistic=pessimistic)
    use(txn)
    txn.put(b"work", b"done")
    clock.now += 1
    with pytest.raises(ConflictError):
        txn.commit()
    assert list(db.scan()) == []


@pytest.mark.parametrize("renew", [lambda txn: txn.persist(b"k"), lambda txn: txn.expire(b"k", 60)])
def test_an_expired_value_does_not_come_back_with_snapshot_isolation(db, clock, renew):
    db.put(b"k", b"v", ttl=1)
    txn = db.transaction(isolation="snapshot")
    assert renew(txn)
    clock.now += 1
    with pytest.raises(ConflictError, match="has expired"):
        txn.commit()


@pytest.mark.parametrize("read", ["get", "ttl"])
def test_a_renewal_conflicts_only_with_who_read_the_time(db, clock, read):
    db.put(b"lease", b"mine", ttl=1)
    txn = db.transaction()
    getattr(txn, read)(b"lease")
    txn.put(b"work", b"done")
    db.expire(b"lease", 60)
    clock.now += 2
    if read == "ttl":
        with pytest.raises(ConflictError):
            txn.commit()
    else:
        txn.commit()


def test_a_server_that_skips_the_question_gets_no_write(db, monkeypatch):
    """As TiKV does, which reads the key instead."""
    answer = MemoryTransactions.answer

    def like_tikv(self, command):
        return answer(self, replace(command, asks_version=False) if isinstance(command, KvGet) else command)

    monkeypatch.setattr(MemoryTransactions, "answer", like_tikv)
    monkeypatch.setattr("flaredb.testing.memory_txn.STORE_VERSION", "")
    db.put(b"k", b"1")
    for call in (db.put, db.put_if_absent, db.append, db.get_and_set):
        with pytest.raises(NotSupportedError, match="ttl"):
            call(b"k", b"2", ttl=5)
    with pytest.raises(NotSupportedError):
        db.expire(b"k", 5)
    assert (db.persist(b"k"), db.get(b"k"), db.ttl(b"k")) == (True, b"1", math.inf)


@pytest.mark.parametrize("ttl", [0, -1, timedelta(0), math.nan, "5"])
def test_a_wrong_ttl_is_refused(db, ttl):
    with pytest.raises((ValueError, TypeError), match="ttl must be"):
        db.put(b"k", b"v", ttl=ttl)


@pytest.mark.process
@pytest.mark.parametrize("known_ms", [-1, 10**6], ids=["asks PD", "counts on"])
def test_a_ttl_lies_between_the_timestamps_around_it(shared_cluster, monkeypatch, known_ms):
    monkeypatch.setattr(performer, "TIME_KNOWN_MS", known_ms)
    with flaredb.open(shared_cluster.url, timeout=HANG_S) as db, flaredb.open(shared_cluster.url) as other:
        db.put(key := b"expiry/counted", b"", ttl=3_600)
        _, expires_ms = db._get_with_expiry(key, None)
        began_s, last_ms = time.monotonic(), physical_ms(db.new_id())
        trip_ms = 1000 * (time.monotonic() - began_s) + 3
        eventually(lambda: physical_ms(other.new_id()) > last_ms + 100)
        before_ms, seconds, after_ms = physical_ms(other.new_id()), db.ttl(key), physical_ms(other.new_id())
        assert before_ms - 1 <= expires_ms - round(1000 * seconds) <= after_ms + trip_ms + SMALL_OFFSET_MS


@pytest.mark.process
def test_values_expire_in_a_cluster(shared_cluster):
    with flaredb.open(shared_cluster.url, timeout=HANG_S) as db:
        db.delete_range(everything=True)
        pairs = {b"A": b"", b"B": b"1", b"M": b"long" * 100, b"N": b"v"}
        db.put_many(pairs, ttl=timedelta(hours=1))
        db.run_transaction(lambda txn: txn.increment(b"B", 0) + txn.increment(b"B"), pessimistic=True)
        assert all(3_000 < db.ttl(key) <= 3_600 for key in pairs)
        assert db.get_dict(pairs) == pairs | {b"B": b"2"}
        with db.snapshot() as then:
            assert db.expire(b"A", 0.05)
            assert db.expire(b"M", 0.05)
            assert db.persist(b"N")
            eventually(lambda: list(db.scan(keys_only=True)) == [b"B", b"N"])
            assert [round((at - time.time()) / 3_600) for _, _, at in then.scan_with_expiry()] == [1] * 4
