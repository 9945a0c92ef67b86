"""delete_range of a large range in a transaction, on rows in memory."""

import random
from contextlib import suppress

import pytest

from flaredb.client.core.limits import ClientOptions
from flaredb.client.core.txn.shared.txn_core import TxnCore
from flaredb.client.core.txn.state.key_ranges import NO_RANGES, holds
from flaredb.errors import ConflictError, KeyExistsError, TransactionTooLargeError, UndeterminedError
from flaredb.model.outcomes import ResponseLost
from flaredb.testing import MemoryDatabase
from flaredb.testing.memory import MemoryStore
from flaredb.txn.commands import (
    Commit,
    KvGet,
    KvScan,
    LockRange,
    Mutation,
    Op,
    PessimisticRollback,
    Prewrite,
    RangeMode,
)
from tests.client.core.txn.commit.test_contention import locks_in
from tests.client.core.txn.resolving.test_dead_clients import Clock, Dies, run_until
from tests.client.core.txn.test_plans import Interrupted

ROWS = {b"r/%02d" % number: b"1" for number in range(20)}


@pytest.fixture(autouse=True)
def small_limit(monkeypatch):
    monkeypatch.setattr(TxnCore, "small_range_keys", 3)


def filled(**arguments):
    db = MemoryDatabase(Interrupted(), **arguments)
    MemoryDatabase(db.store).put_many({b"a": b"1", **ROWS, b"z": b"1"})
    return db


def recorded(db):
    commands = []
    db.store.before = commands.append
    return commands


def test_sets_of_ranges_agree_with_sets_of_keys():
    rng, bounds = random.Random(1), [b"", *(b"%d" % number for number in range(10))]
    for _ in range(300):
        *given, asked = [(rng.choice(bounds), rng.choice(bounds)) for _ in range(rng.randint(1, 5))]
        ranges = NO_RANGES.plus(given)
        for key in bounds:
            is_inside = any(holds(each, key) for each in given)
            assert (key in ranges) == is_inside == (ranges.around(key, below=False) is not None)
            assert any(holds(part, key) for part in ranges.outside(*asked)) == (holds(asked, key) and not is_inside)


@pytest.mark.parametrize("everything", [False, True])
def test_a_large_range_is_not_read_and_not_limited_by_the_size_of_a_transaction(everything):
    db = filled(options=ClientOptions(transaction_bytes_max=500))
    with db.snapshot() as before:
        commands = recorded(db)
        db.delete_range(**{"everything": True} if everything else {"prefix": b"r/"})
        assert [each.limit for each in commands if isinstance(each, KvScan)] == [4]
        assert before.count() == 22
    assert not locks_in(db.store)
    assert list(db.keys()) == ([] if everything else [b"a", b"z"])


def test_a_small_range_takes_one_scan_and_no_range_lock():
    db = filled()
    commands = recorded(db)
    with db.transaction(isolation="snapshot") as txn:
        txn.delete_range(b"r/00", b"r/03")
    assert [type(each) for each in commands] == [KvScan, Prewrite]
    assert db.count(prefix=b"r/") == 17


@pytest.mark.thorough
@pytest.mark.parametrize("isolation", ["serializable", "snapshot"])
@pytest.mark.parametrize("pessimistic", [False, True])
def test_calls_around_range_deletes_agree_with_a_dict(isolation, pessimistic):
    keys = [b"%02d" % number for number in range(30)]
    for seed in range(12):
        rng, db = random.Random(seed), MemoryDatabase(isolation=isolation)
        model = dict.fromkeys(rng.sample(keys, 24), b"7")
        db.put_many(model)
        scans = []
        with db.transaction(pessimistic=pessimistic) as txn:
            for step in range(40):
                key, call = rng.choice(keys), rng.randrange(10) if step else 0
                low, high = sorted(rng.sample(keys, 2))
                low, high = rng.choice([(low, high), (low, high), (low, None), (None, high)])
                inside = sorted(item for item in model.items() if holds((low or b"", high or b""), item[0]))
                if call == 0:
                    txn.delete_range(low, high)
                    model = dict(model.items() - inside)
                elif call == 1:
                    txn.put(key, model.setdefault(key, b"%d" % step))
                elif call == 2:
                    assert txn.get_many([key, keys[0]]) == [model.get(key), model.get(keys[0])]
                elif call == 3:
                    assert rng.choice([txn.get, txn.get_for_update])(key) == model.get(key)
                elif call == 4:
                    reverse, limit = rng.random() < 0.5, rng.choice([None, 1, 3])
                    scan = txn.scan(low, high, reverse=reverse, limit=limit)
                    scans.append((scan, sorted(inside, reverse=reverse)[:limit]))
                elif call == 5:
                    assert txn.count(low, high) == len(inside)
                elif call == 6 and key in model:
                    with pytest.raises(KeyExistsError):
                        txn.insert(key, b"0")
                elif call == 6:
                    txn.insert(key, model.setdefault(key, b"0"))
                elif call == 7:
                    txn.lock(key)
                else:
                    (txn.add if call == 8 else txn.increment)(key, 1)
                    model[key] = b"%d" % (int(model.get(key, 0)) + 1)
            for scan, rows in scans:
                assert list(scan) == rows
        assert not locks_in(db.store)
        assert dict(db.items()) == model


def test_it_deletes_what_others_commit_before_it_and_conflicts_only_by_its_reads():
    db = filled()
    with db.transaction() as txn:
        assert txn.get(b"a") == b"1"
        txn.delete_range(prefix=b"r/")
        assert list(txn.keys()) == [b"a", b"z"]
        db.put_many({b"r/05": b"2", b"r/new": b"2"})
    assert list(db.keys()) == [b"a", b"z"]


@pytest.mark.parametrize("isolation", ["serializable", "snapshot"])
@pytest.mark.parametrize("read", ["get", "get_many", "scan", "unread scan"])
def test_it_loses_no_update_of_a_key_that_it_has_read(isolation, read):
    db = filled(isolation=isolation)
    txn = db.transaction()
    rows = txn.scan(prefix=b"r/") if "scan" in read else [txn.get(b"r/05") if read == "get" else txn.get_many(ROWS)]
    if read == "scan":
        rows = list(rows)
    txn.delete_range(prefix=b"r/")
    txn.put(b"moved", b"%d" % len(list(rows)))
    db.put(b"r/05", b"2")
    with pytest.raises(ConflictError):
        txn.commit()
    assert not locks_in(db.store)
    assert db.count() == 22


def test_with_snapshot_isolation_reads_elsewhere_do_not_make_it_read_the_range():
    db = filled(isolation="snapshot", options=ClientOptions(transaction_bytes_max=500))
    with db.transaction() as txn:
        assert (txn.get(b"a"), txn.count(start=b"s"), txn.get(b"z")) == (b"1", 1, b"1")
        txn.delete_range(prefix=b"r/")
    assert db.count() == 2


def test_recipes_and_tables_are_told_that_its_keys_are_written():
    with filled().transaction() as txn:
        txn.delete_range(prefix=b"r/")
        assert [txn.join().has_written(key) for key in (b"a", b"r/05")] == [False, True]


def test_it_gives_way_to_a_younger_writer_and_then_takes_retry_locks():
    db = filled()
    modes, younger = [], []

    def interfere(command):
        if isinstance(command, LockRange):
            modes.append(command.mode)
            txns = db.store._txns
            if not younger:
                younger.append(txns.timestamp())
                txns.answer(Prewrite([Mutation(Op.PUT, b"r/x", b"1")], b"r/x", younger[0], 60_000))
            elif len(modes) == 3:
                txns.answer(Commit([b"r/x"], younger[0], txns.timestamp()))

    db.store.before = interfere
    db.delete_range(prefix=b"r/")
    assert modes == [RangeMode.DELETE, RangeMode.EXCLUSIVE, RangeMode.EXCLUSIVE, RangeMode.DELETE]
    assert not locks_in(db.store)
    assert db.count() == 2


@pytest.mark.thorough
def test_a_commit_without_an_answer_is_undetermined():
    db = filled()
    db.store.before = lambda command: ResponseLost("cut") if isinstance(command, Commit) else None
    with pytest.raises(UndeterminedError):
        db.delete_range(prefix=b"r/", timeout=0.5)


@pytest.mark.parametrize("pessimistic", [False, True])
def test_a_client_dies_at_any_step(pessimistic):
    outcomes = set()
    for steps in range(12):
        clock = Clock()
        db = MemoryDatabase(MemoryStore(clock))
        db.put_many(ROWS)
        client = MemoryDatabase(db.store, isolation="snapshot")
        txn = client.transaction(pessimistic=pessimistic)
        txn.delete_range(prefix=b"r/")
        txn.put_many({b"r/05": b"new", b"z": b"new"})
        with suppress(Dies):
            run_until(client, txn._operations.commit(), steps)
        client.close()
        db.store._kept.clear()
        clock.ahead_s = 21 if pessimistic else 4
        rows = dict(db.items())
        assert rows in (ROWS, {b"r/05": b"new", b"z": b"new"})
        outcomes.add(len(rows))
        db.put_many({b"r/": b"2", b"r/06": b"2"})
    assert outcomes == {2, 20}


def test_on_tikv_the_keys_are_deleted_one_by_one(monkeypatch):
    monkeypatch.setattr("flaredb.testing.memory_txn.STORE_VERSION", "")
    monkeypatch.setattr("flaredb.txn.reads.STORE_VERSION", "")
    db = filled()
    small = MemoryDatabase(db.store, options=ClientOptions(transaction_bytes_max=500))
    commands = recorded(db)
    with pytest.raises(TransactionTooLargeError):
        small.delete_range(prefix=b"r/")
    db.delete_range(prefix=b"r/")
    assert not any(isinstance(each, LockRange) for each in commands)
    assert not locks_in(db.store)
    assert list(db.keys()) == [b"a", b"z"]


@pytest.mark.parametrize("pessimistic", [False, True])
def test_with_snapshot_isolation_a_scan_that_begins_during_the_call_loses_no_update(pessimistic):
    db = MemoryDatabase(filled().store, isolation="snapshot")
    txn, scans = db.transaction(pessimistic=pessimistic), []
    txn.get(b"a")
    MemoryDatabase(db.store).put(b"r/05", b"2")

    def begin_scan(command):
        if isinstance(command, KvGet) and command.asks_version and not scans:
            scans.append(txn.scan(prefix=b"r/"))

    db.store.before = begin_scan

    def move_sum():
        txn.delete_range(prefix=b"r/")
        txn.put(b"sum", b"%d" % sum(int(value) for _, value in scans[0]))

    with pytest.raises(ConflictError), txn:
        move_sum()
    assert not locks_in(db.store)


def test_over_many_regions_it_begins_with_retry_locks(monkeypatch):
    monkeypatch.setattr("flaredb.client.core.txn.commit.retries.REGIONS_BEFORE_LOCKING", 0)
    db = filled()
    commands = recorded(db)
    db.delete_range(prefix=b"r/")
    assert [each.mode for each in commands if isinstance(each, LockRange)] == [RangeMode.EXCLUSIVE, RangeMode.DELETE]
    assert not any(isinstance(each, PessimisticRollback) for each in commands)
    assert not locks_in(db.store)
    assert db.count() == 2


def test_a_long_transaction_remembers_a_bounded_number_of_scans(monkeypatch):
    monkeypatch.setattr("flaredb.client.core.txn.state.transaction.READ_RANGES_MAX", 4)
    db = filled(isolation="snapshot")
    txn = db.transaction()
    for number in range(20):
        txn.count(prefix=b"r/%02d" % number)
    assert len(txn._operations.txn.scanned) <= 4
    txn.delete_range(b"r/00", b"r/09")
    db.delete(b"r/05")
    with pytest.raises(ConflictError):
        txn.commit()
