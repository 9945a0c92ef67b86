"""Calls that seem to do something else are refused before they act, and errors name the next step."""

import gc
import inspect
import warnings

import pytest

import flaredb
from flaredb.client.directory.naming import path_of
from flaredb.recipes import Queue
from flaredb.testing import AsyncMemoryDatabase, MemoryDatabase
from tests.client.calls.test_call_surface import KINDS, opened
from tests.client.tables.issues import declare, issue

RANGE_CALLS = {"scan", "scan_with_expiry", "count", "checksum", "estimate_size", "watch", "delete_range"}


def refused_calls(calls):
    """Gives a lone bound to every method that begins with ``start``, and returns their names."""
    methods = inspect.getmembers(type(calls), inspect.isfunction)
    names = {name for name, method in methods if list(inspect.signature(method).parameters)[1:2] == ["start"]}
    for name in names:
        for more in ({}, {"prefix": None}):
            with pytest.raises(TypeError, match=f"of {name} .* prefix= .* start= "):
                getattr(calls, name)(b"a/", **more)
    return names


@pytest.mark.parametrize("kind", ["raw", "view of raw", *KINDS])
def test_a_lone_positional_bound_is_refused(kind):
    with opened(kind) as db:
        assert refused_calls(db) >= {"scan", "count", "delete_range"}
        assert [db.count(start=b"a/"), db.count(b"a/", None), db.count(b"a/", end=b"z")] == [1, 1, 1]
        db.delete_range(b"a/1", prefix=b"a/")
        assert db.count() == 1
        db.delete_range(start=b"a/")
        assert db.count() == 0


def test_snapshots_and_unchecked_reads_refuse_it():
    with MemoryDatabase() as db:
        for top in (db, db.view("v/")):
            with top.snapshot() as moment, top.transaction() as txn:
                assert refused_calls(top) | refused_calls(moment) | refused_calls(txn.unchecked) == RANGE_CALLS


async def test_asyncio_refuses_it():
    async with AsyncMemoryDatabase() as db:
        for top in (db, db.view("v/")):
            async with top.snapshot() as moment, top.transaction() as txn:
                assert refused_calls(top) | refused_calls(moment) | refused_calls(txn) == RANGE_CALLS
        assert inspect.iscoroutinefunction(db.delete_range)


@pytest.mark.parametrize("text", ["db.corp.invalid", "pd-0.pd.svc", "pd1", "pd1:2379/shop", "localhost/shop", "named"])
def test_a_host_name_does_not_become_a_directory(text, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("FLAREDB_URL", "named")
    for module in (flaredb, flaredb.aio):
        with pytest.raises(flaredb.ConfigError, match="flaredb://HOST"):
            module.open(text)
    assert not list(tmp_path.iterdir())
    assert path_of(f"./{text}") == f"./{text}"


def test_usual_paths_and_existing_directories_are_paths(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "shop.eu").mkdir()
    for text in ("shop", "shop.db", "my.shop.flaredb", "shop.v2", "data/shop.org", "shop.eu"):
        assert path_of(text) == text


@pytest.mark.parametrize("pair", [("k", "v"), (b"k", {}), (b"k", "é" * 10_000)], ids=["text", "object", "long"])
def test_what_is_not_bytes_is_pointed_to_codecs(pair):
    with MemoryDatabase() as db, pytest.raises(TypeError, match=r'^.{,200}codec="json"'):
        db.put(*pair)


@pytest.mark.thorough
@pytest.mark.parametrize(
    ("use", "warns"),
    [
        (lambda _, txn: txn.put(b"k", b"v"), True),
        (lambda _, txn: txn.add(b"n"), True),
        (lambda db, txn: Queue(db, b"q/").put(b"job", txn=txn), True),
        (lambda _, txn: txn.get(b"k"), False),
        (lambda _, txn: (txn.put(b"k", b"v"), txn.rollback()), False),
        (lambda _, txn: (txn.put(b"k", b"v"), txn.commit()), False),
    ],
)
def test_a_transaction_that_is_dropped_with_writes_warns(use, warns):
    gc.collect()
    with MemoryDatabase() as db, warnings.catch_warnings(record=True, action="always") as seen:
        use(db, db.transaction())
    assert [each.category for each in seen] == [ResourceWarning] * warns


def test_views_and_tables_join_unchecked_reads():
    with MemoryDatabase() as db:
        notes, issues = db.view("notes/", "utf-8"), declare(db)
        notes.put("a", "old")
        issues.put(issue(1))
        with notes.transaction() as txn:
            for reads in (txn.unchecked, txn.raw.unchecked):
                assert (notes.within(reads).get("a"), issues.within(reads).count()) == ("old", 1)
            notes.put("a", "new")
            txn.put("b", "no conflict")


def test_every_public_error_can_be_imported_from_the_package():
    for module in (flaredb.errors, flaredb.recipes, flaredb.testing):
        for name in module.__all__:
            if name.endswith(("Error", "Warning")):
                assert getattr(flaredb, name) is getattr(module, name)


@pytest.mark.parametrize("item", [{"id": 1, "name": "Ada"}, {"id": 1}, "DE", frozenset("ab")])
def test_put_many_takes_no_record_for_a_pair(item):
    with MemoryDatabase() as db:
        with pytest.raises(TypeError, match="into a key and a value"):
            db.view("v/", "json").put_many([["k", 1], item])
        assert not db.count()


def test_a_view_without_a_codec_suggests_one():
    with MemoryDatabase() as db, pytest.raises(TypeError, match='codec="json"'):
        db.view("users/").put("ada", {})


def test_a_scan_that_meets_a_table_says_how_to_avoid_it():
    with MemoryDatabase() as db:
        view = db.view("app/", "json")
        declare(view).put(issue(1))
        with pytest.raises(flaredb.CodecError, match="a prefix of their own"):
            list(view.scan())


@pytest.mark.parametrize("call", ["cancel", "discard", "reason", "revive"])
def test_a_wrong_id_of_a_job_suggests_no_codec(call):
    with MemoryDatabase() as db:
        queue = Queue(db, b"mail/", codec="json")
        for wrong in (queue.put(1).decode(), queue.claim(timeout=0)):
            with pytest.raises(TypeError, match=r"pass job\.id"):
                getattr(queue, call)(wrong)
