"""Commands find the tables of views."""

import json
import shlex
from dataclasses import dataclass

import pytest

from flaredb._sync.tables.names import find_tables
from flaredb._sync.txn.transaction import Snapshot
from flaredb.client.tables import aio_names
from flaredb.testing import MemoryDatabase
from flaredb.tuples import pack
from tests.cli.rig import run


@dataclass
class Note:
    id: int


@pytest.fixture
def db(rig):
    with MemoryDatabase(rig.store) as db:
        yield db


def fill(db, view, name="notes", rows=1):
    db.view(view).table(name, Note, key="id", indexes={"again": "id"}).put_many(map(Note, range(rows)))


def listed(*words):
    ran = run("table", "list", "-o", "json", *words)
    return [(each["view"], each["table"]) for each in json.loads(ran.out)], ran.err


def test_all_views_are_found_among_other_keys(db):
    places = [(b"", "a\x00b"), (b"t/1", "notes"), (b"t/1/", "notes"), (b"t/1/", "table"), (b"t/1/x/", "definition")]
    places += [(pack(("table", "odd")), "notes"), (pack(("t", 7)), "notes"), (b"\xff\xff", "notes")]
    for view, name in places:
        fill(db, view, name, rows=40)
    db.put_many({b"t/1/k%d" % n: b"" for n in range(300)} | {pack(("table", "own", "row", 1)): b""})
    for prefix in (b"", b"t/", b"t/1/", b"u", b"\xff"):
        found = [(each.prefix, each.name) for each in find_tables(db, prefix, None)]
        assert sorted(found) == sorted(place for place in places if place[0].startswith(prefix))


def test_a_search_takes_one_short_scan_for_each_table(db, monkeypatch):
    for tenant in range(5):
        fill(db, f"t/{tenant}/", rows=500)
    limits, scan = [], Snapshot.scan
    monkeypatch.setattr(Snapshot, "scan", lambda *args, **named: limits.append(named["limit"]) or scan(*args, **named))
    assert len(find_tables(db, b"", None)) == 5
    assert limits == [aio_names.PAGE_KEYS_MIN] * 6


def test_a_list_skips_long_runs_of_other_keys_and_says_so(db, monkeypatch):
    monkeypatch.setattr(aio_names, "SEARCHED_KEYS", 100)
    db.put_many({key: b"" for n in range(2000) for key in (pack((f"a{n}",)), pack((f"b{n}",)), b"t/1/cache:%d" % n)})
    views = ["", "t/1/", "t/1/cache:x/", "t/2/"]
    for view in views:
        fill(db, view)
    found, said = listed()
    assert [view for view, _ in found] == ["", "t/1/", "t/2/"]
    assert "were not searched" in said
    assert "under t/1/cache: were not searched" in listed("--view", "t/")[1]
    assert len(find_tables(db, b"", None)) == len(views)


@pytest.mark.parametrize("view", ["t/acme/", "a b/", pack(("t", 7))])
def test_commands_name_the_view(db, view):
    fill(db, view)
    for line in ("scan", "show", "check", "get 0", "put id=1", "delete 0", "drop --yes", "rollback 1", "export -"):
        command, *rest = line.split()
        ran = run("table", command, "notes", *rest)
        assert ran.code == 1
        advice = shlex.split(ran.err.partition("is in a view: give ")[2])
        assert advice == ["--view", listed()[0][0][0]]
    assert run("table", "get", "notes", "0", *advice).code == 0
    fill(db, "z/")
    assert "or one of 1 other view" in run("table", "scan", "notes").err
    assert "has no table 'nodes'" in run("table", "scan", "nodes").err
