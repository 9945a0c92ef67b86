"""A build locks no rows, and a table is emptied by ranges. Writers in between leave every index right."""

from contextlib import ExitStack, suppress
from dataclasses import make_dataclass
from functools import partial
from itertools import count, product

import pytest

import flaredb
from flaredb._sync.tables.rows import Rows
from flaredb.client.core.steps import AskTxnStore
from flaredb.client.core.txn.reads import read_leases
from flaredb.client.core.txn.shared.txn_core import TxnCore
from flaredb.errors import ConflictError, TableError, UniqueError
from flaredb.testing import Cluster, MemoryDatabase
from flaredb.testing.memory import MemoryStore
from flaredb.tuples import pack
from tests.client.tables import writers
from tests.client.tables.issues import INDEXES, Issue, declare, issue
from tests.client.tables.test_changes import Killed, one_batch
from tests.client.tables.test_deployments import beside_the_last_release
from tests.client.tables.test_page_requests import Recording
from tests.client.tables.test_regions import CUTS
from tests.client.tables.test_tables import MODES
from tests.marks import nightly_after
from tests.patience import HANG_S
from tests.rivals import as_rival

ENTRIES = pack(("table", "issues", "index"))


def here(db, call, *arguments):
    with as_rival():
        return getattr(writers, call)(db, *arguments)


def inside_batches(monkeypatch, act):
    """Call ``act`` with the number of a batch's first row, when the batch has nothing left to do but commit."""
    write = Rows.write

    def then_act(rows, built=None):
        write(rows, built)
        if built is not None and rows.changes:
            act(next(iter(rows.changes.values())).old.get("number"))

    monkeypatch.setattr(Rows, "write", then_act)


def build_beside_writers(db, index, writer, monkeypatch):
    """Each row is a batch, and meets one write that commits before or after it. True if a writer had a lease."""
    orders = [("alone", {}), *(("before", mode) for mode in MODES), *(("after", mode) for mode in MODES[:2])]
    races, waiting, leased = dict(enumerate(product(writers.WRITES, orders))), [], []
    declare(db, {}).put_many((issue(number, labels=["a", "b"]) for number in races), ttl=3600)

    def race(number):
        if number in races:
            kind, (order, mode) = races.pop(number)
            if order == "alone":
                writer("write", "issues", kind, number)
            else:
                writer("begin", "issues", kind, number, mode)
                waiting.append(number) if order == "after" else leased.append(writer("commit"))

    def commit_waiting(_progress):
        while waiting and waiting.pop() is not None:
            leased.append(writer("commit"))

    table = declare(db, {index: INDEXES[index]})
    with monkeypatch.context() as patch:
        inside_batches(patch, race)
        table.build_indexes(batch=1, progress=commit_waiting)
    found = table.check()
    assert (races, found.problems, list(found.entries)) == ({}, [], [index])
    table.drop()
    return any(leased)


@pytest.mark.parametrize("index", INDEXES)
def test_an_index_is_whole_whichever_write_meets_a_batch(db, index, monkeypatch):
    build_beside_writers(db, index, partial(here, db), monkeypatch)


@pytest.mark.process
@pytest.mark.thorough
@pytest.mark.parametrize("case", nightly_after(2, ["last release, leases", "leases", "last release", "one region"]))
def test_so_it_is_on_real_stores(case, tmp_path, monkeypatch):
    is_former, cuts = "last release" in case, CUTS * ("leases" in case)
    monkeypatch.setattr(read_leases, "USES_PER_S_MIN", 0)
    with Cluster(stores=1, split_keys=cuts) as cluster, ExitStack() as stack:
        if is_former:
            db, ask = stack.enter_context(beside_the_last_release(tmp_path, cluster.url))

            def writer(call, *arguments):
                answer = ask(f"__import__('tests.client.tables.writers', fromlist='_').{call}(db, *{arguments})")
                return {"True": True, "False": False, "None": None}[answer]

            writer("always_lease")
        else:
            db, other = (stack.enter_context(flaredb.open(cluster.url, timeout=HANG_S)) for _ in range(2))
            writer = partial(here, other)
        leased = [build_beside_writers(db, index, writer, monkeypatch) for index in INDEXES]
        assert any(leased) == bool(cuts)


@pytest.mark.parametrize("index", INDEXES)
@pytest.mark.parametrize("is_inserted_again", [False, True])
def test_a_row_that_expires_during_its_batch_leaves_no_entry(index, is_inserted_again, monkeypatch):
    def expire(_number):
        if memory.now() < end:
            memory.advance(101)
            with as_rival():
                old.put_many([issue(0, project="app", labels=["a"])] * is_inserted_again)

    with MemoryDatabase(memory := MemoryStore()) as db:
        old, new, end = declare(db, {}), declare(db, {index: INDEXES[index]}), memory.now() + 100
        old.put(issue(0, labels=["a"]), ttl=100)
        inside_batches(monkeypatch, expire)
        new.build_indexes()
        assert new.check() == flaredb.TableCheck(int(is_inserted_again), {index: int(is_inserted_again)}, [], [])


def people(db, country=None, indexes=None):
    fields = [("city", str)] + [("country", str, country)] * bool(country)
    kind = make_dataclass("Person", [("id", int), ("address", address := make_dataclass("Address", fields))])
    return db.table("people", kind, key="id", indexes=indexes), lambda n: kind(n, address("Rome"))


@pytest.mark.parametrize("index", ["address.country", flaredb.Unique("address.country", "id")])
@pytest.mark.parametrize("writers_default", [None, "it", "fr"])
@pytest.mark.parametrize("builders_default", ["it", "fr"])
def test_a_delete_meets_a_batch_in_a_nested_field_that_the_row_lacks(
    db, index, writers_default, builders_default, monkeypatch
):
    first, person = people(db)
    first.put(person(0))
    people(db, "it")[0].build_indexes()

    def delete(_number):
        with as_rival():
            people(db, writers_default)[0].delete(0)

    inside_batches(monkeypatch, delete)
    (table := people(db, builders_default, {"country": index})[0]).build_indexes()
    assert table.check() == flaredb.TableCheck(0, {"country": 0}, [], [])


def test_a_duplicate_that_is_inserted_during_a_batch_ends_the_build(db, monkeypatch):
    old = declare(db, {})
    old.put(issue(0))

    def insert(_number):
        with as_rival():
            old.put(issue(0, project="app"))

    inside_batches(monkeypatch, insert)
    with pytest.raises(UniqueError):
        declare(db, {"slug": INDEXES["slug"]}).build_indexes()


def test_a_build_does_not_wait_for_the_lock_of_a_row(db):
    declare(db, {}).put(issue(0))
    with db.transaction(pessimistic=True) as txn:
        txn.lock(pack(("table", "issues", "row", "web", 0)))
        with as_rival():
            declare(db).build_indexes()
    assert declare(db).check().entries == {"slug": 1, "by_state": 1, "by_label": 0}


# ------------------------------------------------------------ emptying


@pytest.fixture(params=[(6, 1), (2, 6), (6, 6), (2, 1)], ids="{0[0]} rows, {0[1]} entries".format)
def labelled(db, request, monkeypatch):
    """Its rows, and its entries, are either many enough for a tombstone, or are deleted key by key."""
    monkeypatch.setattr(TxnCore, "small_range_keys", 4)
    (rows, entries), table = request.param, declare(db, {"by_label": INDEXES["by_label"]})
    table.put_many([issue(0, labels=list("abcdef"[:entries])), *map(issue, range(1, rows))])
    return table


def commit_or_conflict(*transactions):
    for txn in transactions:
        with suppress(ConflictError):
            txn.commit()


@pytest.mark.parametrize("kind", writers.WRITES)
@pytest.mark.parametrize("order", [1, -1])
@pytest.mark.parametrize("mode", MODES[:2])
def test_emptying_beside_a_write_leaves_rows_and_entries_in_step(db, labelled, kind, order, mode):
    emptying, writing = db.transaction(**mode), db.transaction(isolation="snapshot")
    assert labelled.within(emptying).delete_range(everything=True) == labelled.count()
    writers.WRITES[kind](labelled.within(writing), 0)
    commit_or_conflict(*(emptying, writing)[::order])
    assert labelled.check().problems == []


@pytest.mark.parametrize("mode", MODES)
def test_a_transaction_writes_before_and_after_it_empties_a_table(db, labelled, mode):
    rows = labelled.count()
    with db.transaction(**mode) as txn:
        table = labelled.within(txn)
        table.put(issue(8, labels=["x"]))
        assert table.delete_range(everything=True) == rows + 1
        table.insert(issue(0, labels=["a"]))
    assert labelled.check() == flaredb.TableCheck(1, {"by_label": 1}, [], [])


def test_emptying_stops_the_batch_of_a_build(db, labelled, monkeypatch):
    def empty(_number):
        with as_rival():
            labelled.delete_range(everything=True)

    inside_batches(monkeypatch, empty)
    declare(db).build_indexes()
    assert (labelled.count(), db.count(prefix=ENTRIES)) == (0, 0)


def test_emptying_does_not_commit_once_an_index_was_added(db, labelled):
    txn = db.transaction()
    labelled.within(txn).delete_range(everything=True)
    one_batch(declare(db).build_indexes, batch=1)
    with pytest.raises(ConflictError):
        txn.commit()


def test_a_program_with_another_key_cannot_empty_a_table(db, labelled):
    with pytest.raises(TableError, match="has the key"):
        db.table("issues", Issue, key="number").delete_range(everything=True)


class Mortal(MemoryStore):
    """No request arrives after ``requests_left``."""

    requests_left = float("inf")

    def _outcome(self, core, step):
        self.requests_left -= isinstance(step, AskTxnStore)
        if self.requests_left < 0:
            raise Killed
        return super()._outcome(core, step)


def test_a_program_that_dies_at_any_request_empties_all_or_nothing(monkeypatch):
    monkeypatch.setattr(TxnCore, "small_range_keys", 4)
    left = []
    for requests in count():
        with MemoryDatabase(memory := Mortal()) as db, MemoryDatabase(memory) as dying:
            declare(db).put_many(map(issue, range(6)))
            memory.requests_left = requests
            with suppress(Killed):
                declare(dying).delete_range(everything=True)
            has_died, memory.requests_left = memory.requests_left < 0, float("inf")
            memory.advance(600)
            left.append((found := declare(db).check()).rows)
            assert (found.problems, db.count(prefix=ENTRIES)) == ([], 2 * found.rows)
        if not has_died:
            break
    assert (left[0], left[-2], set(left)) == (6, 0, {0, 6})


def test_the_requests_of_emptying_do_not_grow_with_the_table():
    counts = []
    for rows in (300, 3000):
        with MemoryDatabase(store := Recording()) as db:
            (table := declare(db)).put_many(map(issue, range(rows)))
            store.requests.clear()
            assert table.delete_range(everything=True) == rows
            counts.append(len(store.requests))
            assert db.count() == 1
    assert counts[0] == counts[1]
