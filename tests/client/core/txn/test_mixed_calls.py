"""All calls of a transaction in random orders, beside another writer, against a dict. The rows are in memory."""

import random
from contextlib import suppress
from itertools import islice

import pytest

from flaredb.client.core.txn.commit import retries
from flaredb.client.core.txn.shared.txn_core import TxnCore
from flaredb.errors import ConflictError, KeyExistsError
from flaredb.model.outcomes import ResponseLost
from flaredb.testing import MemoryDatabase
from flaredb.testing.memory import MemoryStore
from flaredb.txn.commands import Commit, PessimisticRollback, Prewrite
from tests.client.core.txn.commit.test_contention import locks_in
from tests.client.core.txn.resolving.test_dead_clients import Clock
from tests.client.core.txn.test_plans import Interrupted

KEYS = [b"%02d" % number for number in range(16)]
CALLS = ["put", "delete", "add", "increment", "insert", "pop", "delete_range"]
CALLS += ["get", "get_many", "get_for_update", "lock", "count", "scan", "unchecked"]
SEEDS = range(40)


@pytest.fixture(autouse=True)
def small_limits(monkeypatch):
    monkeypatch.setattr(TxnCore, "small_range_keys", 2)
    monkeypatch.setattr(retries, "RETRY_MS_MAX", 2)


def random_call(rng, names=CALLS):
    low, high = sorted(rng.sample(KEYS, 2))
    low, high = rng.choice([(low, high)] * 4 + [(low, None), (None, high)])
    return rng.choice(names), rng.choice(KEYS), low, high, rng.random() < 0.5, rng.choice([None, 1, 3])


def on_database(txn, name, key, low, high, flag, limit):
    if name in ("put", "insert"):
        with suppress(KeyExistsError):
            return getattr(txn, name)(key, b"100", ttl=36_000 if flag else None)
        return "exists"
    if name in ("add", "increment"):
        return getattr(txn, name)(key, 1)
    if name in ("count", "delete_range"):
        return getattr(txn, name)(low, high)
    if name == "scan":
        return txn.scan(low, high, reverse=flag, limit=limit)
    if name == "unchecked":
        txn.unchecked.get(key), txn.unchecked.count(low, high), list(txn.unchecked.scan(low, high, limit=limit))
        return None
    if name == "pop":
        return txn.pop(key, None)
    return getattr(txn, name)([key, low or high] if name == "get_many" else key)


def on_dict(rows, name, key, low, high, flag, limit):
    inside = sorted(row for row in rows.items() if (low or b"") <= row[0] < (high or b"z"))
    if name == "insert" and key in rows:
        return "exists"
    if name in ("put", "insert"):
        rows[key] = b"100"
    elif name in ("add", "increment"):
        rows[key] = b"%d" % (int(rows.get(key, 0)) + 1)
    elif name in ("delete", "delete_range"):
        for each in [key] if name == "delete" else dict(inside):
            rows.pop(each, None)
    elif name == "pop":
        return rows.pop(key, None)
    return {
        "increment": int(rows.get(key, 0)),
        "get": rows.get(key),
        "get_for_update": rows.get(key),
        "get_many": [rows.get(key), rows.get(low or high)],
        "count": len(inside),
        "scan": sorted(inside, reverse=flag)[:limit],
    }.get(name)


@pytest.mark.thorough
@pytest.mark.parametrize("pessimistic", [False, True])
@pytest.mark.parametrize("isolation", ["serializable", "snapshot"])
def test_a_transaction_is_as_if_it_ran_alone_at_its_commit(isolation, pessimistic):
    for seed in SEEDS:
        run_one(seed, isolation, pessimistic)


def run_one(seed, isolation, pessimistic):
    rng, clock = random.Random(seed), Clock()
    db = MemoryDatabase(MemoryStore(clock))
    other = MemoryDatabase(db.store)
    rows = dict.fromkeys(rng.sample(KEYS, 12), b"7")
    db.put_many(rows)
    calls = [random_call(rng) for _ in range(rng.randint(1, 10))]
    losses, results = [rng.choice(KEYS) for _ in range(rng.choice([0, 0, 2, 3]))], []
    changes = [random_call(rng, ["put", "delete", "add", "delete_range"]) for _ in range(rng.randrange(4))]

    def work(txn):
        results.clear()
        for call in calls:
            result = on_database(txn, *call)
            results.append((list(islice(result, rng.randrange(2))), result) if call[0] == "scan" else result)
            if changes and not losses and isolation == "serializable" and rng.random() < 0.3:
                clock.ahead_s += 30  # its locks lapse
                on_database(other, *changes[-1])
                on_dict(rows, *changes.pop())
        results[:] = [[*each[0], *each[1]] if isinstance(each, tuple) else each for each in results]
        txn.put(b"~", b"")
        if losses:
            raise ConflictError("so that it takes retry locks", key=losses.pop())

    db.run_transaction(work, pessimistic=pessimistic, isolation=isolation)
    assert results == [on_dict(rows, *call) for call in calls], (seed, calls)
    assert not locks_in(db.store), (seed, calls)
    assert dict(db.scan(b"0", b"~")) == rows, (seed, calls)


WRITES = {
    "put": lambda db: db.put(b"05", b"1"),
    "put_many": lambda db: db.put_many({b"05": b"1", b"06": b"1"}),
    "add": lambda db: db.add(b"05", 1),
    "delete_range": lambda db: db.delete_range(b"0", b"1"),
}


@pytest.mark.parametrize("writes_again", [False, True])
@pytest.mark.parametrize("write", WRITES)
def test_a_write_without_an_answer_is_not_repeated_after_a_range_delete(write, writes_again):
    db = MemoryDatabase(Interrupted())
    other, later = MemoryDatabase(db.store), dict.fromkeys(KEYS if writes_again else [], b"9")
    db.put_many(dict.fromkeys(KEYS, b"7"))

    def lose_answer(command):
        if not isinstance(command, Commit) and not (isinstance(command, Prewrite) and command.try_one_pc):
            return None
        db.store.before = lambda _command: None
        db.store._txns.answer(command)
        other.delete_range(everything=True)
        other.put_many(later)
        return ResponseLost("cut")

    db.store.before = lose_answer
    WRITES[write](db)
    assert dict(db.items()) == later
    assert not locks_in(db.store)


@pytest.mark.parametrize("is_in_deleted_range", [False, True])
def test_a_commit_does_not_give_up_a_key_that_it_is_about_to_lock(is_in_deleted_range):
    db = MemoryDatabase(Interrupted())
    db.put_many(dict.fromkeys(KEYS, b"7"))
    commands = []
    with db.transaction(pessimistic=True) as txn:
        if is_in_deleted_range:
            txn.delete_range(b"0", b"1")
        txn._operations.txn.attempt.asked.add(b"05")  # as a cancelled get_for_update leaves it
        txn.add(b"05", 1)
        db.store.before = commands.append
    assert not any(isinstance(each, PessimisticRollback) and b"05" in each.keys for each in commands)
    assert db.get(b"05") == (b"1" if is_in_deleted_range else b"8")
