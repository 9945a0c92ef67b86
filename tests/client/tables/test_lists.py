"""Queries with several prefixes, offsets and keys only: compared with sorted lists, and their requests counted."""

from __future__ import annotations

import asyncio
import random
from contextlib import nullcontext
from dataclasses import dataclass, field, replace
from datetime import datetime
from decimal import Decimal
from itertools import pairwise, product

import pytest

import flaredb
from flaredb import Each, Unique
from flaredb._sync.tables import matches as sync_matches
from flaredb.client.core.steps import AskTxnPd
from flaredb.client.txn.cores import txn_core
from flaredb.model.cluster import RegionRoute
from flaredb.model.keys import encode_memcomparable
from flaredb.model.region import INITIAL_EPOCH, Peer, Region
from flaredb.testing import AsyncMemoryDatabase, Cluster, MemoryDatabase
from flaredb.tuples import pack
from flaredb.txn.commands import KvBatchGet, KvGet, KvLookup, KvScan
from tests.client.raw.test_journey import split
from tests.client.tables.issues import MONDAY, declare, issue, numbers
from tests.client.tables.test_page_requests import Recording
from tests.patience import HANG_S

AUTHORS, TAGS = ["", "a", "a\0", "ab", "b", "c"], ["w", "x", "y", "z"]
ORDERS = {
    None: ("author", "id"),
    "by_time": ("author", "time"),
    "by_tag": (Each("tags"), "time"),
    "by_author_tag": ("author", Each("tags")),
    "slug": ("author", "slug"),
    "alias": (Each("aliases"),),
}
UNIQUE = ("slug", "alias")


@dataclass
class Post:
    author: str
    id: int
    time: int | None = None
    slug: int | None = None
    tags: list[str] = field(default_factory=list)
    aliases: list[int] = field(default_factory=list)


class Regions(Recording):
    """Tells its clients of regions that begin at ``cuts``."""

    cuts, is_tikv, followed = (), False, 0

    def _outcome(self, core, step):
        if self.is_tikv and isinstance(getattr(step, "command", None), KvLookup):
            step = replace(step, command=KvBatchGet([], step.command.version))
        if not isinstance(step, AskTxnPd):
            if getattr(answer := super()._outcome(core, step), "lookup_parts", None):
                self.followed += len(answer.pairs) - sum(answer.lookup_parts)
            return answer
        peer, bounds = Peer(1, 1), [b"", *map(encode_memcomparable, sorted(self.cuts)), b""]
        regions = [Region(at + 1, *ends, INITIAL_EPOCH, (peer,)) for at, ends in enumerate(pairwise(bounds))]
        return txn_core(core).learn([RegionRoute(region, peer) for region in regions])

    def rows_fetched(self):
        gets = [each for each in self.requests if isinstance(each, KvGet | KvBatchGet)]
        keys = [key for each in gets for key in getattr(each, "keys", None) or [each.key]]
        return sum(pack(("row",)) in key for key in keys) + self.followed


def posts_of(db):
    indexes = {name: Unique(*fields) if name in UNIQUE else fields for name, fields in ORDERS.items() if name}
    return db.table("posts", Post, key=ORDERS[None], indexes=indexes)


def random_post(rng):
    author, number = rng.choices(AUTHORS, [1, 9, 2, 1, 3, 1])[0], rng.randrange(40)
    aliases = [1000 * at + 10 * number + AUTHORS.index(author) for at in rng.sample(range(3), rng.randrange(3))]
    time, slug = rng.choice([None, *range(12)]), rng.choice([None, number, number])
    return Post(author, number, time, slug, rng.sample(TAGS, rng.randrange(4)), aliases)


def entries_of(post, name):
    return product(*[getattr(post, f.field) if isinstance(f, Each) else [getattr(post, f)] for f in ORDERS[name]])


def sortable(values):
    return [(value is not None, value) for value in values]


def expected(posts, name, prefixes, reverse, start=None, end=None):
    entries, size = [], len(prefixes[0]) if prefixes else 0
    for post in posts.values():
        for values in entries_of(post, name):
            rest = sortable(values[size:])
            is_inside = (start is None or rest[0] >= (True, start)) and (end is None or (True,) < rest[0] < (True, end))
            if values[:size] in prefixes and is_inside:
                key = () if name is None or (name in UNIQUE and None not in values) else (post.author, post.id)
                entries.append((rest + sortable(key), sortable(values[:size]), (post.author, post.id)))
    return [posts[key] for key in dict.fromkeys(key for *_, key in sorted(entries, reverse=reverse))]


def compare_query(rng, table, posts):
    name = rng.choice(list(ORDERS))
    query, size = table.index(name) if name else table, rng.choice([0, 1, 1, 1, len(ORDERS[name])])
    known = [values for _ in range(30) for values in entries_of(rng.choice([*posts.values(), random_post(rng)]), name)]
    prefixes = [values[:size] for values in rng.sample(known, min(len(known), rng.choice([0, 1, 1, 2, 5, 20])))]
    given = {"prefix": prefixes[0]} if len(prefixes) == 1 and rng.random() < 0.7 else {"prefixes": prefixes}
    bounds = {}
    if prefixes and size < len(ORDERS[name]):
        bounds = {side: rng.choice(known)[size] for side in ("start", "end") if rng.random() < 0.25}
    reverse, keys_only = rng.random() < 0.5, rng.random() < 0.4
    whole = expected(posts, name, prefixes, reverse, **bounds)
    whole = [(post.author, post.id) for post in whole] if keys_only else whole
    assert query.count(**given, **bounds) == len(whole)
    given |= bounds | {"reverse": reverse, "keys_only": keys_only}
    offset, limit = rng.choice([0, 0, 1, 7, 30]), rng.choice([None, 0, 1, 5, 25])
    assert list(query.scan(**given, offset=offset, limit=limit)) == whole[offset:][:limit]
    at, cursor = 0, None
    while not at or cursor is not None:
        offset, limit = rng.choice([0, 0, 0, 3]), rng.choice([1, 4, 20])
        page = query.page(**given, after=cursor, offset=offset, limit=limit)
        assert page.records == whole[at + offset :][:limit]
        at, cursor = at + offset + limit, page.cursor
        assert (cursor is None) == (at >= len(whole))


def change(rng, table, posts, count):
    for post in (random_post(rng) for _ in range(count)):
        if rng.random() < 0.3:
            table.delete((post.author, post.id))
            posts.pop((post.author, post.id), None)
        else:
            table.put(post)
            posts[post.author, post.id] = post


def compare(rng, db, posts, queries):
    table = posts_of(db)
    options = [{}, {"isolation": "snapshot"}, {"pessimistic": True}, {"pessimistic": True, "isolation": "serializable"}]
    for begin in (nullcontext, db.snapshot, *(lambda each=each: db.transaction(**each) for each in options)):
        with begin() as moment:
            within = table if moment is None else table.within(moment)
            for _ in range(queries):
                if hasattr(within, "put"):
                    change(rng, within, posts, 1)
                compare_query(rng, within, posts)


def filled(rng, db, cuts=25):
    """The posts that it has stored, and keys at which regions may begin."""
    posts = {(post.author, post.id): post for post in (random_post(rng) for _ in range(150))}
    posts_of(db).put_many(posts.values())
    return posts, rng.sample(list(db.scan(keys_only=True)), cuts)


@pytest.mark.parametrize("seed", [0, *(pytest.param(seed, marks=pytest.mark.thorough) for seed in range(1, 5))])
def test_queries_equal_sorted_lists(seed, monkeypatch):
    rng, store = random.Random(seed), Regions()
    store.is_tikv = seed == 4
    monkeypatch.setattr(sync_matches, "FIRST_ENTRIES", [256, 2][seed % 2])
    monkeypatch.setattr(sync_matches, "ENTRIES_AT_ONCE", [1024, 3][seed % 2])
    monkeypatch.setattr(sync_matches, "REMEMBERED_MAX", [1000, 1000, 4][seed % 3])
    with MemoryDatabase(store) as db:
        posts, store.cuts = filled(rng, db, [12, 40][seed % 2])
    with MemoryDatabase(store) as db:
        compare(rng, db, posts, 12 if seed else 4)
    assert len({getattr(each, "end_key", None) for each in store.requests} & set(store.cuts)) > 3


@pytest.mark.process
@pytest.mark.thorough
def test_queries_equal_sorted_lists_while_real_regions_split():
    rng = random.Random(0)
    with Cluster(stores=1) as cluster, flaredb.open(cluster.url, timeout=HANG_S) as db:
        posts, cuts = filled(rng, db)
        for some in ([], cuts[:3], cuts[3:]):
            if some:
                asyncio.run(split(cluster.address, *sorted(map(encode_memcomparable, some))))
            compare(rng, db, posts, 4)


@pytest.fixture
def store():
    return Regions()


@pytest.fixture
def db(store):
    with MemoryDatabase(store) as db:
        yield db


@pytest.fixture
def issues(db, store):
    table = declare(db)
    table.put_many(issue(number, project=f"p{number % 10}", labels=["a", "b"]) for number in range(100))
    store.requests.clear()
    return table


OPEN = [(f"p{number}", "open") for number in range(0, 10, 2)]


@pytest.mark.parametrize(
    ("name", "query", "found"),
    [
        ("by_state", {"prefixes": OPEN, "reverse": True}, [98, 96, 94]),
        ("by_state", {"prefixes": OPEN, "offset": 20}, [40, 42, 44]),
        ("by_state", {"prefix": "p1", "offset": 5}, [51, 61, 71]),
        ("by_label", {"prefix": "p1", "offset": 8}, [81, 91]),
        ("by_label", {"prefixes": [("p1", "a"), ("p1", "b")], "offset": 2}, [21, 31, 41]),
        (None, {"prefixes": ["p1", "p2"], "offset": 2}, [11, 12, 21]),
    ],
)
def test_a_query_fetches_only_the_rows_that_it_returns(store, issues, name, query, found):
    source = issues.index(name) if name else issues
    assert numbers(source.page(**query, limit=3).records) == numbers(source.scan(**query, limit=3)) == found
    assert store.rows_fetched() == 2 * len(found)
    assert [number for _, number in source.scan(**query, limit=3, keys_only=True)] == found
    assert store.rows_fetched() == 2 * len(found)


@pytest.mark.parametrize(("regions", "is_tikv", "scans"), [(1, False, 1), (2, False, 2), (1, True, 5)])
def test_prefixes_share_a_request_for_each_region_except_on_tikv(store, issues, regions, is_tikv, scans):
    store.is_tikv = is_tikv
    with MemoryDatabase(store) as db:
        entries = db.scan(prefix=pack(("table", "issues", "index", "by_state")), keys_only=True)
        store.cuts = [next(key for key in entries if b"p3" in key)][: regions - 1]
    with MemoryDatabase(store) as db:
        index = declare(db).index("by_state")
        index.page()
        store.requests.clear()
        assert numbers(index.page(prefixes=OPEN, limit=5, reverse=True).records) == [98, 96, 94, 92, 90]
    assert sum(isinstance(each, KvScan | KvLookup) for each in store.requests) == scans


def test_an_offset_in_the_order_of_the_key_skips_keys_only(store, issues):
    assert numbers(issues.scan(offset=95, limit=2)) == [59, 69]
    assert sum(each.limit for each in store.requests if isinstance(each, KvScan) and not each.key_only) == 2


def test_a_snapshot_reads_the_definition_once(db, store, issues):
    with db.snapshot() as moment:
        index = issues.within(moment).index("by_state")
        assert (len(list(index.scan("p1"))), index.count("p2"), len(index.page("p3").records)) == (10, 10, 10)
    assert len(store.requests) == 1 + 3
    with pytest.raises(flaredb.ClosedError):
        index.count(prefixes=[])


def test_a_cursor_outlasts_a_change_of_the_prefixes_but_not_of_the_order(issues):
    index = issues.index("by_state")
    cursor = index.page(prefixes=OPEN, limit=3).cursor
    assert numbers(index.page(prefixes=[("p1", "open"), OPEN[3]], limit=3, after=cursor).records) == [6, 11, 16]
    for other in ({"prefixes": OPEN, "reverse": True}, {}, {"prefix": OPEN[2]}):
        with pytest.raises(ValueError, match="not a cursor of this query"):
            index.page(**other, after=cursor)


def test_expired_records_are_neither_skipped_nor_returned_as_keys(store, issues):
    issues.expire(("p0", 0), 5)
    store.advance(6)
    assert list(issues.index("by_state").scan(prefixes=OPEN, offset=1, limit=1, keys_only=True)) == [("p4", 4)]


def test_keys_need_a_complete_index_and_the_version_of_the_table(db, issues):
    upgrades = {2: {"state": lambda row: "new"}}
    indexes = {"by_state": ("project", "state", "created")}
    newer = db.table("issues", type(issue(0)), key=("project", "number"), indexes=indexes, version=2, upgrades=upgrades)
    with pytest.raises(flaredb.IndexNotReadyError):
        list(newer.index("by_state").scan(prefixes=OPEN, keys_only=True))
    newer.build_indexes()
    assert newer.index("by_state").page(("p1", "new"), offset=9, keys_only=True).records == [("p1", 91)]
    with pytest.raises(flaredb.TableError, match="a newer program"):
        list(issues.index("by_state").scan(prefixes=OPEN, keys_only=True))


def test_keys_leave_out_a_locked_row_that_has_left_the_range(db, issues):
    with db.transaction(pessimistic=True, isolation="snapshot") as txn:
        index = issues.within(txn).index("by_state")
        assert index.count(prefixes=OPEN) == 50
        issues.update(("p0", 0), lambda old: replace(old, state="closed"))
        txn.get_for_update(pack(("table", "issues", "row", "p0", 0)))
        assert list(index.scan(prefixes=OPEN, limit=1, keys_only=True)) == [("p2", 2)]
        assert numbers(index.scan(prefixes=OPEN, limit=1)) == [2]


@pytest.mark.parametrize(("project", "conflicts"), [("p2", True), ("p3", False)])
def test_a_transaction_depends_on_its_prefixes_only(db, issues, project, conflicts):
    with pytest.raises(flaredb.ConflictError) if conflicts else nullcontext(), db.transaction() as txn:
        issues.within(txn).index("by_state").page(prefixes=OPEN, limit=2, reverse=True)
        issues.put(issue(100, project=project))
        txn.put(b"seen", b"")


def test_keys_are_those_that_get_takes(db):
    @dataclass
    class Price:
        amount: Decimal

    prices = db.table("prices", Price, key="amount")
    prices.put_many([Price(Decimal("-1.5")), Price(Decimal(20))])
    assert list(prices.scan(keys_only=True)) == prices.page(prefixes=[20, -1.5], keys_only=True).records == [-1.5, 20]


@pytest.mark.parametrize(
    ("query", "error", "text"),
    [
        ({"prefix": ["p1", "p2"]}, TypeError, "several as prefixes="),
        ({"prefixes": "p1"}, TypeError, "must be a list"),
        ({"prefixes": bytearray(b"p1")}, TypeError, "must be a list"),
        ({"prefixes": ["p1", 2]}, TypeError, "does not fit the field project"),
        ({"prefix": "p1", "prefixes": ["open"]}, ValueError, "either a prefix or prefixes"),
        ({"prefixes": ["p1", ("p2", "open")]}, ValueError, "same number of values"),
        ({"prefixes": map(str, range(10**12))}, ValueError, "at most 1,000 prefixes"),
        ({"prefixes": OPEN, "end": datetime(2027, 1, 1)}, TypeError, "has aware datetimes"),
        ({"prefix": OPEN[0], "start": datetime(2027, 1, 1), "end": MONDAY}, TypeError, "has aware datetimes"),
        ({"offset": -1}, ValueError, "offset must be"),
        ({"offset": True}, ValueError, "offset must be"),
        ({"prefixes": OPEN, "limit": -1}, ValueError, "limit"),
    ],
)
def test_wrong_arguments_are_refused(issues, query, error, text):
    index = issues.index("by_state")
    for call in (index.page, index.scan):
        with pytest.raises(error, match=text):
            list(call(**query))


def test_asyncio_merges_as_many_prefixes_as_the_limit_allows(store, issues):
    async def feed():
        async with AsyncMemoryDatabase(store) as db:
            query = {"prefixes": [(f"p{number}", "open") for number in range(1000)], "end": MONDAY.replace(day=6)}
            return [each.number async for each in declare(db).index("by_state").scan(**query, reverse=True, limit=3)]

    assert asyncio.run(feed()) == [23, 22, 21]
