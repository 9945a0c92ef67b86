"""A page assumes the index that it has seen last, and checks that with its rows. A scan asks for no spare rows."""

from itertools import islice

import pydantic
import pytest

import flaredb
from flaredb.client.core.steps import AskTimestamp, AskTxnStore
from flaredb.client.core.txn.shared.txn_core import TxnCore
from flaredb.client.tables.entry_check import have_entries
from flaredb.client.tables.stored import Column, Layout, StoredIndex
from flaredb.testing import MemoryDatabase
from flaredb.testing.memory import MemoryStore
from flaredb.tuples import pack
from flaredb.txn.commands import ConditionalWrite, Prewrite
from tests.client.tables.issues import INDEXES, Issue, declare, issue, numbers


class Recording(MemoryStore):
    def __init__(self):
        super().__init__()
        self.requests = []

    def _outcome(self, core, step):
        if isinstance(step, AskTimestamp | AskTxnStore):
            self.requests.append(getattr(step, "command", step))
        return super()._outcome(core, step)


@pytest.fixture
def store():
    return Recording()


@pytest.fixture
def db(store):
    with MemoryDatabase(store) as db:
        yield db


@pytest.fixture
def index(db):
    issues = declare(db)
    issues.put_many(map(issue, range(60)))
    return issues.index("by_state")


@pytest.mark.parametrize(("project", "found"), [("web", 50), ("none", 0)])
def test_a_page_takes_one_request(store, index, project, found):
    store.requests.clear()
    assert numbers(index.page(project, limit=50).records) == list(range(found))
    assert len(store.requests) == 1


class Plain(pydantic.BaseModel):
    project: str
    number: int
    slug: str


class Validated(Plain):
    slug: str = pydantic.Field(max_length=9)


@pytest.mark.parametrize("kind", [Plain, Validated, Issue])
@pytest.mark.parametrize("rows", [0, 150])
def test_a_build_with_nothing_to_do_takes_one_request(store, db, kind, rows):
    declare(db, {}, kind).put_many(kind(project="web", number=n, slug=str(n)) for n in range(rows))
    declare(db, INDEXES if kind is Issue else {}, kind).build_indexes()
    declare(db, {"slug": INDEXES["slug"], "gone": "slug"}, kind).build_indexes()
    declare(db, {}, kind).drop_index("gone")
    store.requests.clear()
    declare(db, {"slug": INDEXES["slug"]}, kind).build_indexes()
    assert len(store.requests) == 1


@pytest.mark.parametrize("has_cursor", [False, True])
@pytest.mark.parametrize("is_swept", [False, True])
def test_a_page_notices_that_its_index_was_built_again(db, index, is_swept, has_cursor):
    other, entries = declare(db), dict(db.scan(prefix=pack(("table", "issues", "index", "by_state"))))
    other.drop_index("by_state")
    other.put(issue(60))
    other.build_indexes()
    if not is_swept:
        db.put_many(entries)
    after = other.index("by_state").page("web", limit=1).cursor if has_cursor else None
    assert numbers(index.page("web", after=after).records) == list(range(has_cursor, 61))


def test_a_page_notices_that_its_index_or_table_was_dropped(db, index):
    declare(db).drop_index("by_state")
    with pytest.raises(flaredb.IndexNotReadyError):
        index.page("web")
    declare(db).build_indexes()
    assert len(index.page("web").records) == 60
    declare(db).drop()
    assert not index.page("web").records


@pytest.mark.parametrize("project", ["web", "none"])
def test_a_page_notices_a_newer_version_of_the_class(db, index, project):
    upgrades = {2: {"votes": lambda row: 1}}
    newer = db.table("issues", Issue, key=("project", "number"), indexes=INDEXES, version=2, upgrades=upgrades)
    newer.put(issue(1, project="other", slug=None))
    with pytest.raises(flaredb.TableError, match="a newer program"):
        index.page(project)


def test_a_page_leaves_out_a_row_that_no_longer_has_its_entry(db, index):
    key = pack(("table", "issues", "row", "web", 1))
    db.put(key, db.get(key).replace(b"open", b"closed"))
    assert numbers(index.page(("web", "open"), limit=3).records) == [0, 2, 3]


@pytest.mark.parametrize(("limit", "asked"), [(70, [64, 6]), (1000, [64, 936]), (1200, [64, 256, 880])])
def test_a_scan_asks_for_no_rows_beyond_its_limit(store, db, limit, asked):
    pairs = [(b"%04d" % number, b"v") for number in range(1300)]
    db.put_many(pairs)
    store.requests.clear()
    assert list(db.scan(limit=limit)) == pairs[:limit]
    assert [request.limit for request in store.requests[1:]] == asked


@pytest.mark.parametrize(("rows", "asked"), [(20, [64]), (64, [64]), (65, [64, 256, 1024])])
def test_a_scan_fetches_ahead_only_once_it_has_passed_its_first_page(store, db, rows, asked, monkeypatch):
    monkeypatch.setattr(TxnCore, "reads_ahead", False)
    db.put_many({b"%04d" % number: b"v" for number in range(2000)})
    store.requests.clear()
    assert len(list(islice(db.scan(), rows))) == rows
    assert [request.limit for request in store.requests[1:]] == asked


def test_a_scan_of_an_index_begins_with_few_rows_if_the_last_one_was_left_early(store, index):
    def first_list(rows):
        store.requests.clear()
        assert numbers(islice(index.scan("web"), rows)) == list(range(min(rows, 60)))
        return next(each.lookup.limit for each in store.requests if hasattr(each, "lookup"))

    list(index.scan("web"))
    assert [first_list(rows) for rows in (20, 20, 32, 100, 100, 40, 1, 1)] == [256, 32, 32, 32, 256, 256, 256, 32]


def test_each_batch_of_a_delete_fits_into_a_conditional_write(store, db):
    issues = db.table("plain", Issue, key=("project", "number"), indexes={"state": "state", "project": "project"})
    issues.load(map(issue, range(600)))
    store.requests.clear()
    assert issues.index("project").delete_range("web", in_batches=True) == 600
    writes = [(type(each), len(each.mutations)) for each in store.requests if isinstance(each, Prewrite)]
    assert writes == [(ConditionalWrite, 1_536), (ConditionalWrite, 264)]


@pytest.mark.parametrize("version", [b"%b", b"[2,%b]"])
@pytest.mark.parametrize("unique", [False, True])
def test_the_check_of_a_whole_page_accepts_no_row_that_the_check_of_one_refuses(unique, version):
    layout, index = Layout(b"", "t"), StoredIndex("i", (Column("a", "int"), Column("b", "float")), unique)
    entries = [(layout.entries(index, key, {"a": 1, "b": len(key)})[0], key) for key in (b"k", b"kk")]

    def accepts(second):
        rows = [version % b'{"a":1,"b":1}', second and version % second]
        return have_entries(index, layout.entries_of(index), entries, rows)

    assert accepts(b'{"a":1,"b":2.0,"c":[]}')
    others = [b'{"a":%b,"b":2}' % value for value in (b"2", b"true", b"1.0", b'"1"', b"null", b"[1]")]
    assert not any(map(accepts, [*others, b'{"a":1,"b":1}', b'{"a":1}', b"1", b"", None]))


def test_a_count_takes_one_timestamp_and_notices_another_index(db, store, index):
    store.requests.clear()
    assert index.count("web") == 60
    assert sum(isinstance(each, AskTimestamp) for each in store.requests) == 1
    (other := declare(db)).drop_index("by_state")
    other.put(issue(60))
    other.build_indexes()
    assert index.count("web") == 61
    other.drop_index("by_state")
    with pytest.raises(flaredb.IndexNotReadyError):
        index.count("web")


@pytest.mark.parametrize("value", [b"null", b""])
def test_a_value_that_is_no_row_is_an_invalid_record(db, index, value):
    db.put(pack(("table", "issues", "row", "web", 1)), value)
    errors = []
    assert (numbers(index.page("web", limit=3, on_invalid=errors.append).records), len(errors)) == ([0, 2], 1)
    with pytest.raises(flaredb.CodecError):
        index.page("web")


def test_an_indexed_field_may_have_any_name(db):
    name = 'size "in"'
    kind = pydantic.create_model("Part", id=(int, ...), **{name: (int, ...)})
    table = db.table("parts", kind, key="id", indexes={"size": name})
    table.put_many(parts := [kind(id=number, **{name: 1}) for number in range(3)])
    assert table.index("size").page(1).records == list(table.index("size").scan(1)) == parts
