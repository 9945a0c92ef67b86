"""Pages and feeds on stores: their requests, and that they equal a model's whatever happens to the rows.

See docs/design/tables.md#lookups.
"""

import asyncio
from dataclasses import dataclass, replace
from random import Random

import pytest

from flaredb.client.core.steps import Wait
from flaredb.errors import ConflictError
from flaredb.sim.workloads.admin import Admin
from flaredb.tuples import pack
from flaredb.txn.commands import MAX_TS, KvLookup, KvScan
from flaredb.txn.rows import encode_key
from tests.promises.rig import Rig
from tests.promises.test_reads import sent

ROWS, ENTRIES = pack(("table", "posts", "row")), pack(("table", "posts", "index"))
WIDE = [ENTRIES, ROWS, *(ROWS + pack((number,)) for number in range(8, 96, 8))]
"""The definition and the entries have a region each, and the rows have twelve."""
QUERIES = {"page": {"prefix": 1}, "feed": {"prefixes": [0, 1, 3], "reverse": True}}
each_query = pytest.mark.parametrize("query", QUERIES.values(), ids=QUERIES)


@dataclass
class Post:
    id: int
    author: int
    text: str = ""


def posts_of(db):
    return db.table("posts", Post, key="id", indexes={"author": "author"})


async def filled(rig):
    db, model = await rig.open(timeout=60), {number: Post(number, number % 5) for number in range(100)}
    await (posts := posts_of(db)).put_many(model.values())
    await asyncio.sleep(1)
    await posts.count()
    sent(db)
    return db, posts, model


def expected(model, prefix=None, prefixes=None, reverse=False):
    return [model[key] for key in sorted(model, reverse=reverse) if model[key].author in (prefixes or [prefix])]


async def split(rig, key):
    rig.cluster.options.regions_max = 100
    Admin(rig.cluster).split_at([bound := encode_key(key)])
    while all(peer.region.start_key != bound for peer in rig.cluster.stores[0].store.peers.values()):
        await asyncio.sleep(0.1)


def become_tikv(db):
    """TiKV sees a scan with a limit of 0."""
    encode = db.link._encode

    def without_listing(step):
        if isinstance(asked := step.command, KvLookup):
            step.command = KvScan(asked.start_key, asked.end_key, 0, asked.version)
        return encode(step)

    db.link._encode = without_listing


@each_query
@pytest.mark.parametrize("bounds", [[], [ROWS], [ROWS + pack((8,)), ROWS + pack((97,))]], ids=len)
def test_a_page_takes_one_request_and_with_a_timestamp_one_for_each_other_region_of_its_rows(query, bounds):
    async def pages(db, posts, model):
        cursor = None
        for at in (0, 5):
            page = await posts.index("author").page(**query, limit=5, after=cursor)
            assert page.records == expected(model, **query)[at : at + 5]
            others = {sum(bound <= ROWS + pack((post.id,)) for bound in bounds) for post in page.records} - {0}
            version, requests, cursor = db.link.sent[0].version, sent(db), page.cursor
            assert (requests["KvLookup"], requests.total()) == (1, 1 if version == MAX_TS else 1 + len(others))
        return version

    async def test(rig):
        db, posts, model = await filled(rig)
        assert await pages(db, posts, model) == MAX_TS
        async with db.snapshot() as moment:
            assert await pages(db, posts.within(moment), model) == moment.ts
        async with db.transaction() as txn:
            await pages(db, posts.within(txn), model)
            await posts.within(txn).index("author").page(**query, limit=5)
            assert not sent(db)

    Rig((), bounds).run(test)


@pytest.mark.parametrize("reverse", [False, True])
def test_only_a_page_that_reaches_the_end_of_a_region_asks_the_next(reverse):
    async def test(rig):
        db, posts, model = await filled(rig)
        await split(rig, [key async for key in db.scan(prefix=ENTRIES, keys_only=True)][30])
        await db.count()
        for limit, lists in ((5, 1), (15, 2)):
            async with db.transaction() as txn:
                for table in (posts, posts.within(txn)):
                    sent(db)
                    page, requests = await table.index("author").page(1, limit=limit, reverse=reverse), sent(db)
                    assert page.records == expected(model, 1, reverse=reverse)[:limit]
                    gets = int(table is not posts or lists > 1)
                    assert (requests["KvLookup"], requests["KvScan"], requests["KvBatchGet"]) == (lists, 0, gets)

    Rig((), [ROWS]).run(test)


def test_a_pessimistic_page_finds_its_range_to_lock_in_the_list():
    async def test(rig):
        db, posts, _ = await filled(rig)
        async with db.transaction(pessimistic=True) as txn:
            await posts.within(txn).index("author").page(1, limit=5)
            assert sent(db) == {"KvLookup": 1, "LockRange": 1}

    Rig().run(test)


@each_query
def test_tikv_is_asked_for_a_list_only_now_and_then(query):
    async def test(rig):
        db, posts, model = await filled(rig)
        become_tikv(db)
        for pause_s, lists in ((0, 1), (0, 0), (11, 1)):
            await asyncio.sleep(pause_s)
            assert (await posts.index("author").page(**query, limit=5)).records == expected(model, **query)[:5]
            assert sent(db)["KvLookup"] == lists

    Rig().run(test)


@each_query
@pytest.mark.parametrize(("at", "conflicts"), [(1, True), (15, False)])
def test_a_transaction_depends_on_the_rows_that_it_has_got(query, at, conflicts):
    async def test(rig):
        db, posts, model = await filled(rig)
        txn = db.transaction()
        await posts.within(txn).index("author").page(**query, limit=2)
        await posts.put(replace(expected(model, **query)[at], text="changed"))
        await txn.put(b"seen", b"")
        try:
            await txn.commit()
        except ConflictError:
            return True
        return False

    assert Rig().run(test) == conflicts


def test_a_page_that_needs_a_second_read_shows_one_moment():
    async def test(rig):
        db, posts, _ = await filled(rig)
        await db.put(ROWS + pack((1,)), b'{"id":1,"author":2}')
        timestamp = db.link.core.timestamp

        def late_timestamp(deadline_ms):
            yield Wait(1_000)
            return (yield from timestamp(deadline_ms))

        db.link.core.timestamp = late_timestamp
        page = asyncio.create_task(posts.index("author").page(1, limit=2))
        await asyncio.sleep(0.1)
        await posts_of(rig.other).put_many([Post(6, 1, "new"), Post(11, 1, "new")])
        assert (await page).records == [Post(6, 1, "new"), Post(11, 1, "new")]

    Rig().run(test)


async def compare(rng, posts, model):
    authors = rng.sample(range(6), rng.choice([1, 1, 2, 6]))
    query = {"prefixes": authors} if len(authors) > 1 else {"prefix": authors[0]}
    query["reverse"] = rng.random() < 0.5
    index, whole, limit = posts.index("author"), expected(model, **query), rng.choice([4, 15, 200])
    found = [*(page := await index.page(**query, limit=limit)).records]
    while page.cursor:
        assert len(page.records) == limit
        found += (page := await index.page(**query, limit=limit, after=page.cursor)).records
    assert found == whole == [post async for post in index.scan(**query)]


async def disturb(rng, rig, posts, model, kind):
    db, some = rig.other, rng.sample(sorted(model), 6)
    if kind == "split":
        keys = [key async for key in db.scan(prefix=rng.choice([ROWS, ENTRIES]), keys_only=True)]
        await split(rig, rng.choice(keys))
    elif kind == "move":
        model.update({key: Post(key, rng.randrange(6), "x" * rng.choice([0, 300, 40_000])) for key in some})
        await posts.put_many(map(model.get, some))
    elif kind == "expiry":
        await posts.put_many(map(model.get, some), ttl=3)
        await compare(rng, posts, model)
        await asyncio.sleep(4)
        list(map(model.pop, some))
    elif kind == "rows deleted as a range":  # their entries stay
        await db.delete_range(ROWS + pack((some[0],)), ROWS + pack((some[0] + 9,)))
        list(map(model.pop, model.keys() & range(some[0], some[0] + 9)))
    elif kind == "entries deleted as a range":
        entries = [each async for each in db.scan(prefix=ENTRIES)][rng.randrange(30) :][:8]
        await db.delete_range(entries[0][0], entries[-1][0] + b"\x00")
        list(map(model.pop, [key for key in model if pack((key,)) in dict(entries).values()]))
    else:
        await db.put(ROWS + pack((some[0],)), b'{"id":%d,"author":9}' % model.pop(some[0]).id)


KINDS = ["move", "expiry", "rows deleted as a range", "entries deleted as a range", "stale entry"]


@pytest.mark.parametrize("seed", [0, *(pytest.param(seed, marks=pytest.mark.thorough) for seed in (1, 2, 3))])
def test_lists_equal_a_model(seed):
    async def test(rig):
        rng, (db, posts, model) = Random(seed), await filled(rig)
        if seed % 3 == 2:
            become_tikv(db)
        for kind in [*rng.sample(KINDS, 5), *rng.sample([*KINDS, *["split"] * 4], 9)]:
            async with db.snapshot() as earlier:
                before = dict(model)
                await disturb(rng, rig, posts, model, kind)
                await compare(rng, posts, model)
                await compare(rng, posts.within(earlier), before)
            async with db.transaction(pessimistic=rng.random() < 0.2) as txn:
                own = model[key] = Post(key := rng.choice(sorted(model)), rng.randrange(6))
                await posts.within(txn).put(own)
                await compare(rng, posts.within(txn), model)

    (Rig((), WIDE, stores=3) if seed == 3 else Rig()).run(test)
