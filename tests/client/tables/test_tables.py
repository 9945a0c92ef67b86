"""Tables keep rows and index entries together, and answer queries by them."""

import asyncio
import math
from dataclasses import replace
from datetime import timedelta

import pytest

import flaredb
from flaredb.errors import (
    CodecError,
    ConflictError,
    KeyExistsError,
    KeyTooLargeError,
    TableError,
    TransactionTooLargeError,
    UniqueError,
)
from flaredb.testing import AsyncMemoryDatabase, MemoryClient, MemoryDatabase, MemoryStore
from tests.client.tables.issues import MONDAY, Issue, declare, issue, numbers

MODES = [{}, {"isolation": "snapshot"}, {"pessimistic": True}, {"pessimistic": True, "isolation": "snapshot"}]


def all_pages(query, *arguments, **options):
    found, cursor = [], None
    while True:
        page = query.page(*arguments, after=cursor, **options)
        found.append(numbers(page.records))
        if (cursor := page.cursor) is None:
            return found


def test_an_index_is_read_in_pages(db):
    issues = db.table(
        "issues",
        Issue,
        key=("project", "number"),
        indexes={"slug": flaredb.Unique("slug"), "by_state": ("project", "state", "created")},
    )
    with db.transaction() as txn:
        for number in range(120):
            issues.within(txn).insert(issue(number, state="open" if number < 110 else "closed"))
    page = issues.index("by_state").page(("web", "open"), limit=50, reverse=True)
    more = issues.index("by_state").page(("web", "open"), limit=50, reverse=True, after=page.cursor)
    assert page.records + more.records == [issue(number) for number in range(109, 9, -1)]
    with pytest.raises(ValueError, match="not a cursor of this query"):
        issues.index("by_state").page(("web", "closed"), reverse=True, after=page.cursor)
    assert issues.index("slug").get("s7") == issues.get(("web", 7)) == issue(7)
    assert issues.get_many([("web", 500), ("web", 9)]) == [None, issue(9)]


def test_a_bound_is_a_value_of_the_next_field_or_a_whole_tuple(db):
    issues = declare(db)
    issues.put_many([*map(issue, range(12)), issue(50, project="web\0"), issue(51, project="webs")])
    by_state, noon = issues.index("by_state"), MONDAY + timedelta(hours=9)
    assert numbers(by_state.scan(("web", "open"), start=noon)) == [9, 10, 11]
    assert numbers(by_state.scan("web", end=("web", "open", noon), reverse=True, limit=2)) == [8, 7]
    assert all_pages(issues, "web", start=2, end=11, limit=3) == [[2, 3, 4], [5, 6, 7], [8, 9, 10]]
    assert [issues.count("web"), issues.count("web", start=("a",), end=("z",)), issues.count()] == [12, 12, 14]
    assert all_pages(issues, "web", start=5, end=2) == all_pages(by_state, "none") == [[]]
    assert list(by_state.scan(limit=0)) == []


def test_a_table_that_was_never_written_is_empty_and_reads_do_not_create_it(db):
    issues = declare(db)
    assert (issues.get(("web", 1)), issues.index("slug").get("s1"), issues.index("by_state").count()) == (None, None, 0)
    assert db.count() == 0


@pytest.mark.parametrize("mode", MODES)
def test_a_refused_write_leaves_nothing_in_its_transaction(db, mode):
    issues = declare(db)
    issues.put_many([issue(1), issue(2)])
    with db.transaction(**mode) as txn:
        mine = issues.within(txn)
        with pytest.raises(UniqueError, match=r"rows \('web', 1\) and \('web', 2\) would both have \('s1'\)") as raised:
            mine.put(issue(2, slug="s1", state="closed"))
        with pytest.raises(UniqueError):
            mine.put_many([issue(3), issue(4, slug="s3")])
        with pytest.raises(KeyExistsError, match=r"has a row with the key \('web', 1\)"):
            mine.insert(issue(1, slug="new"))
        with pytest.raises(KeyTooLargeError):
            mine.put(issue(2, slug="other", state="x" * 9000))
        mine.insert(issue(5))
    assert raised.value.index == "slug"
    assert list(issues.scan()) == [issue(1), issue(2), issue(5)]
    assert issues.check()


def test_a_write_that_fails_half_way_keeps_its_transaction_from_committing():
    with MemoryDatabase(options=flaredb.ClientOptions(transaction_bytes_max=20_000)) as db:
        issues = declare(db)
        issues.put(issue(1, labels=[str(label) for label in range(100)]))
        txn = db.transaction()
        txn.put(b"other", bytes(15_000))
        with pytest.raises(TransactionTooLargeError):
            issues.within(txn).put(issue(1))
        with pytest.raises(TableError, match="half way"):
            txn.commit()
        assert issues.check()


def test_unique_values_can_be_swapped_and_none_is_never_a_duplicate(db):
    issues = declare(db)
    issues.put_many([issue(1), issue(2), issue(3, slug=None), issue(4, slug=None)])
    issues.put_many([issue(1, slug="s2"), issue(2, slug="s1")])
    assert numbers(issues.index("slug").scan()) == [3, 4, 2, 1]
    assert numbers(issues.index("slug").scan(None)) == [3, 4]
    with pytest.raises(ValueError, match="several records"):
        issues.index("slug").get(None)


@pytest.mark.parametrize("isolation", ["serializable", "snapshot"])
def test_writers_conflict_only_on_the_same_row_or_unique_value(db, isolation):
    issues = declare(db)
    issues.build_indexes()
    txns = [db.transaction(isolation=isolation) for _ in range(4)]
    for txn, record in zip(txns, [issue(1), issue(2), issue(3, slug="s1"), issue(2, slug=None)], strict=True):
        issues.within(txn).put(record)
    for txn in txns[:2]:
        txn.commit()
    for txn in txns[2:]:
        with pytest.raises(ConflictError):
            txn.commit()


@pytest.mark.parametrize("reverse", [False, True])
def test_a_record_comes_once_however_many_of_its_items_match(db, reverse):
    issues = declare(db)
    labels = {1: ["a", "b", "c", "a"], 2: ["b"], 3: [], 4: ["c", "b"], 5: ["d"]}
    issues.put_many(issue(number, labels=each) for number, each in labels.items())
    by_label = issues.index("by_label")
    assert numbers(by_label.scan(("web", "b"))) == [1, 2, 4]
    assert all_pages(by_label, "web", limit=2, reverse=reverse) == ([[5, 4], [1, 2]] if reverse else [[1, 2], [4, 5]])
    assert [by_label.count(("web", "a")), by_label.count("web"), by_label.count("web", start="c")] == [1, 4, 3]


@pytest.mark.thorough
def test_a_scan_does_not_meet_the_rows_again_that_its_transaction_moves(db):
    issues = declare(db)
    issues.put_many(map(issue, range(300)))
    with db.transaction() as txn:
        mine = issues.within(txn)
        for found in mine.index("by_state").scan("web"):
            mine.put(replace(found, state="z" + found.state))
    assert {found.state for found in issues.scan()} == {"zopen"}


@pytest.mark.parametrize("limit", [None, 4])
def test_a_scan_returns_each_row_once_that_its_transaction_moves_within_the_range(db, monkeypatch, limit):
    monkeypatch.setattr("flaredb._sync.tables.reads.ROWS_AT_ONCE", 1)
    issues = declare(db)
    issues.put_many(
        [issue(0, labels=["b", "c"]), issue(1, labels=["d"]), issue(2, labels=["e"]), issue(3, labels=["f"])]
    )
    with db.transaction() as txn:
        mine = issues.within(txn)
        scan = mine.index("by_label").scan("web", limit=limit)
        first = next(scan)
        mine.put_many([issue(0, labels=["c"]), issue(1, labels=["z"]), issue(2, labels=["a", "e"])])
        assert sorted(numbers([first, *scan])) == [0, 1, 2, 3]


def test_entries_expire_with_their_row():
    now = [1_800_000_000.0]
    with MemoryDatabase(MemoryStore(lambda: now[0])) as db:
        issues = declare(db)
        issues.put_many([issue(number, labels=["a"]) for number in range(1, 5)], ttl=10)
        issues.put(issue(2, labels=["a"]))
        assert issues.expire(("web", 3), 100)
        with db.transaction() as txn:
            issues.within(txn).update(("web", 4), lambda found: replace(found, state="closed"))
            now[0] += 6  # an update does not prolong a life by the time that it takes
        declare(db, {"votes": "votes"}).build_indexes()
        assert [issues.ttl(("web", n)) for n in range(1, 5)] == pytest.approx([4, math.inf, 94, 4], abs=0.1)
        assert issues.check()
        now[0] += 5
        assert issues.check().entries == {"slug": 2, "by_state": 2, "by_label": 2, "votes": 2}
        issues.insert(issue(9, slug="s1"))
        assert not issues.expire(("web", 1), None)


def test_an_update_can_move_a_record_but_not_onto_another(db):
    issues = declare(db)
    issues.put_many([issue(1), issue(2)])
    assert issues.update(("web", 1), lambda found: replace(found, number=7)).number == 7
    assert issues.update(("web", 1), lambda found: found) is None
    with pytest.raises(KeyExistsError):
        issues.update(("web", 7), lambda found: replace(found, number=2))
    with pytest.raises(TypeError, match="must return the changed record"):
        issues.update(("web", 7), lambda found: found.labels.append("a"))
    assert numbers(issues.index("slug").scan()) == [7, 2]
    assert [issues.delete(("web", 7)), issues.delete(("web", 7))] == [True, False]


def test_tables_with_similar_names_and_in_views_are_apart(db):
    tables = [declare(db, name=name) for name in ("a", "ab", "a\0", "a\0row")]
    tables += [declare(db.view("tenant/", "json"), name="a")]
    for number, table in enumerate(tables):
        table.insert(issue(number))
    tables[0].drop()
    assert [numbers(table.index("slug").scan()) for table in tables] == [[], [1], [2], [3], [4]]
    assert db.count(prefix=b"tenant/") == 4
    with MemoryClient() as raw, pytest.raises(TypeError, match="raw data has no tables"):
        declare(raw.view("a/"))


def test_a_watch_goes_on_behind_a_snapshot(db):
    issues = declare(db)
    issues.insert(issue(1))
    with db.snapshot() as then:
        issues.put_many([issue(1, state="closed"), issue(2, project="app")])
        issues.delete(("web", 1))
        assert list(issues.within(then).index("by_state").scan()) == [issue(1)]
        with issues.watch("web", after=then, old_values=True) as watch:
            events = [watch.next(5), watch.next(5)]
    assert [(event.key, event.old_value, event.value) for event in events] == [
        (("web", 1), issue(1), issue(1, state="closed")),
        (("web", 1), issue(1, state="closed"), None),
    ]


def test_concurrent_calls_on_one_transaction_take_effect_one_after_the_other():
    async def main():
        async with AsyncMemoryDatabase() as db:
            issues = declare(db)
            async with db.transaction() as txn:
                mine = issues.within(txn)
                calls = [mine.put(issue(n % 3, slug=f"s{n % 4}", state=str(n))) for n in range(12)]
                outcomes = await asyncio.gather(*calls, return_exceptions=True)
            assert {type(outcome) for outcome in outcomes} <= {type(None), UniqueError}
            assert len([found async for found in issues.index("by_state").scan()]) == 3
            assert await issues.check()

    asyncio.run(main())


@pytest.mark.parametrize(
    ("call", "error", "text"),
    [
        (lambda db: declare(db, {"a": "stat"}), ValueError, "Issue has no field 'stat'; did you mean 'state'"),
        (lambda db: declare(db, {"a": "labels"}), TypeError, r"flaredb.Each\('labels'\)"),
        (lambda db: declare(db, {"a": flaredb.Each("slug")}), TypeError, "is not a list"),
        (lambda db: declare(db, {"a": flaredb.Unique()}), TypeError, "name of a field"),
        (lambda db: declare(db, ["slug"]), TypeError, "must be a dict"),
        (lambda db: declare(db, record=dict), TypeError, "dataclass"),
        (lambda db: declare(db).index("by_stat"), ValueError, "no index 'by_stat'; did you mean 'by_state'"),
        (lambda db: declare(db).get("web"), ValueError, r"each of \(project: str, number: int\)"),
        (lambda db: declare(db).get(("web", "7")), TypeError, "'7' does not fit the field number: int"),
        (lambda db: declare(db).index("by_state").get(("web", "open", MONDAY)), ValueError, "use scan or page"),
        (lambda db: declare(db).put({"number": 1}), TypeError, "records of Issue, not dict"),
        (lambda db: declare(db).put(issue(1, votes="many")), CodecError, "votes"),
        (lambda db: declare(db).put(issue(1), ttl=0), ValueError, "ttl"),
        (lambda db: declare(db).page(limit=0), ValueError, "limit"),
        (lambda db: declare(db).within(MemoryDatabase().transaction()), ValueError, "another database"),
    ],
)
def test_a_mistake_is_named(db, call, error, text):
    with pytest.raises(error, match=text):
        call(db)
    assert db.count() == 0


def test_get_takes_a_default(db):
    issues = declare(db)
    issues.put(issue(1))
    assert (issues.get(("web", 1), "none"), issues.get(("web", 2), "none")) == (issue(1), "none")
    assert (issues.index("slug").get("s1", "none"), issues.index("slug").get("s2", "none")) == (issue(1), "none")


@pytest.mark.parametrize("mode", MODES)
def test_unchecked_reads_of_a_table_cause_no_conflict(db, mode):
    issues = declare(db)
    issues.put(issue(1))
    with db.transaction(**mode) as txn:
        issues.within(txn).put(issue(2))
        unchecked = issues.within(txn.unchecked)
        for later in (3, 4):
            by_state = unchecked.index("by_state")
            assert numbers(by_state.scan("web")) == numbers(by_state.page("web").records) == [1, 2]
            assert (unchecked.count(), unchecked.get(("web", 1)), unchecked.get(("web", 3))) == (2, issue(1), None)
            issues.put_many([issue(later), issue(1, votes=later)])
    assert issues.count() == 4


async def test_a_progress_that_would_never_be_called_is_refused():
    async def report(_progress):
        pass

    async with AsyncMemoryDatabase() as db:
        for progress in (report, True):
            with pytest.raises(TypeError, match="progress must be a function, and not an async one"):
                await declare(db).rewrite("all", lambda record: record, progress=progress)
