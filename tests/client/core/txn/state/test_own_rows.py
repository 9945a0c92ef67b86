"""Scans among a transaction's own writes return the right rows, and work only for those."""

import random
from itertools import islice

import pytest

from flaredb.client.core.txn.reads import cursors, snapshot_cursors
from flaredb.client.core.txn.state import own_rows
from flaredb.testing import MemoryDatabase
from flaredb.txn.answers import PairsAnswer
from tests.client.core.txn.test_plans import Interrupted
from tests.client.test_database import conflicts

both_ways = pytest.mark.parametrize("reverse", [False, True])


class Counting(Interrupted):
    rows = 0

    def _outcome(self, core, step):
        answer = super()._outcome(core, step)
        self.rows += len(answer.pairs) if isinstance(answer, PairsAnswer) else 0
        return answer


def key(number):
    return b"k%04d" % number


@pytest.mark.thorough
@pytest.mark.parametrize("pessimistic", [False, True])
@pytest.mark.parametrize("seed", range(10))
def test_scans_agree_with_a_dict_as_it_was_when_they_began(seed, pessimistic, monkeypatch):
    monkeypatch.setattr(own_rows, "CHUNK_KEYS", 2)
    monkeypatch.setattr(cursors, "OWN_PAGE_ROWS", 2)
    for module in (cursors, snapshot_cursors):
        monkeypatch.setattr(module, "FIRST_PAGE_ROWS", 3)
    rng, begun = random.Random(seed), []
    rows = {key(number): b"old" for number in rng.sample(range(60), 40)}
    with MemoryDatabase() as db:
        db.put_many(rows)
        with db.transaction(pessimistic=pessimistic) as txn:
            for step in range(120):
                first, dice = rng.randrange(60), rng.random()
                low, high = rng.choice([b"", key(first)]), rng.choice([b"", key(first + rng.randrange(1, 20))])
                inside = sorted(each for each in rows if low <= each < (high or b"z"))
                keys = [key(first + each) for each in range(rng.randrange(6))]
                if dice < 0.2:
                    txn.put_many(dict.fromkeys(keys, b"%d" % step))
                    rows.update(dict.fromkeys(keys, b"%d" % step))
                elif dice < 0.35:
                    txn.delete_many(keys)
                    rows = {each: value for each, value in rows.items() if each not in keys}
                elif dice < 0.38:
                    txn.delete_range(low or None, high or None, everything=not (low or high))
                    rows = {each: value for each, value in rows.items() if each not in inside}
                elif dice < 0.45:
                    txn.lock(key(first))
                    assert txn.get_many(keys) == [rows.get(each) for each in keys]
                elif dice < 0.55:
                    assert txn.count(low, high) == len(inside)
                else:
                    reverse, limit = rng.random() < 0.5, rng.choice([None, 1, 2, 9])
                    expected = [(each, rows[each]) for each in sorted(inside, reverse=reverse)][:limit]
                    begun.append((txn.scan(low, high, reverse=reverse, limit=limit), expected))
                    if rng.random() < 0.9:
                        scan, expected = begun.pop(rng.choice([-1, -1, 0]))
                        assert list(scan) == expected
        assert dict(db.scan()) == rows


@pytest.mark.thorough
@both_ways
def test_taking_the_first_row_again_and_again_fetches_no_row_often(reverse):
    store = Counting()
    with MemoryDatabase(store) as db:
        db.put_many({key(number): b"" for number in range(300)})
        with db.transaction() as txn:
            for number in sorted(range(300), reverse=reverse):
                assert list(txn.scan(prefix=b"k", limit=1, reverse=reverse, keys_only=True)) == [key(number)]
                txn.delete(key(number))
        assert store.rows < 300 * 12, "the commit's check included"


@both_ways
def test_the_rows_of_a_deleted_range_are_not_fetched_again(reverse):
    store = Counting()
    with MemoryDatabase(store) as db, db.transaction() as txn:
        db.put_many({key(number): b"" for number in range(300)})
        txn.delete_range(prefix=b"k")
        txn.put(key(150), b"new")
        store.rows = 0
        assert list(txn.scan(prefix=b"k", limit=2, reverse=reverse)) == [(key(150), b"new")]
        assert store.rows == 0


@both_ways
def test_a_new_row_among_rows_that_were_not_fetched_again_is_a_conflict(reverse):
    with MemoryDatabase() as db:
        db.put_many({key(number): b"" for number in range(100)})
        txn = db.transaction()
        txn.delete_many(map(key, range(1, 100) if reverse else range(99)))
        for _ in range(2):
            assert len(list(txn.scan(limit=1, reverse=reverse))) == 1
        db.put(key(50) + b"new", b"")
        assert conflicts(txn)


def test_writes_are_sorted_once_and_only_for_a_scan(monkeypatch):
    sorts, sort = [], own_rows.OwnRows.of
    monkeypatch.setattr(own_rows.OwnRows, "of", lambda *arguments: sorts.append(1) or sort(*arguments))
    with MemoryDatabase() as db, db.transaction(pessimistic=True) as txn:
        txn.put_many({key(number): b"" for number in range(2_000)})
        txn.get_many([key(1), b"other"])
        assert not sorts
        for number in range(5):
            txn.put(b"a%d" % number, b"")
            assert list(islice(txn.scan(keys_only=True), number, number + 2)) == [b"a%d" % number, key(0)]
        assert len(sorts) == 1
