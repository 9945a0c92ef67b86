"""A page whose entries and rows lie on several stores takes no timestamp, and shows one moment.

See docs/design/tables.md#pages.
"""

import asyncio
from collections import Counter
from dataclasses import replace

import pytest

from flaredb.client.core.steps import Wait
from flaredb.client.core.txn.reads import single_lookups
from flaredb.client.core.txn.shared.read_credit import ReadCredit
from flaredb.engine.base import BadBlock, TooManyDeleted
from flaredb.store.reads.executor import ReadExecutor
from flaredb.store.reads.reach import Reach
from flaredb.tuples import pack
from flaredb.txn.commands import MAX_TS, Commit, KvBatchGet, KvLookup, is_single_read
from flaredb.txn.rows import encode_key
from tests.promises.rig import Rig
from tests.promises.test_lookups import ENTRIES, ROWS, WIDE, Post, each_query, expected, filled, posts_of, split


def row(number):
    return ROWS + pack((number,))


def leader_of(rig, key):
    """The store and its replica."""
    for node in rig.cluster.stores:
        if (peer := node.store.awake.get(node.store.region_map.find(encode_key(key)).id)) and peer.is_leader:
            return node.store.store_id, peer
    return None, None


def rows_beside_the_entries(rig, is_beside):
    """The ids of author 1 whose rows the store of the entries leads, or does not lead."""
    return [at for at in range(1, 100, 5) if (leader_of(rig, row(at))[0] == leader_of(rig, ENTRIES)[0]) == is_beside]


async def page(db, posts, limit=100, **query):
    """The records, and the requests by store; None in their place if the page took a timestamp."""
    stores, ask = Counter(), db.link._ask_store
    db.link.sent.clear()
    db.link._ask_store = lambda step, done: (stores.update([step.route.store_id]), ask(step, done))
    try:
        records = (await posts.index("author").page(**query or {"prefix": 1}, limit=limit)).records
    finally:
        del db.link._ask_store
    return records, stores if all(map(is_single_read, db.link.sent)) else None


async def warm(rig):
    """A table, and a client whose requests the leases of all its regions cover."""
    db, posts, model = await filled(rig)
    for _ in range(2):
        await asyncio.sleep(0.3)
        await posts.count()
    return db, posts, model


def wide(test, **store):
    return Rig((), WIDE, stores=3, **store).run(test)


def before_the_rows(monkeypatch, wait_ms=300):
    true = single_lookups._Read._run_all

    def late(read, plans):
        if plans:
            yield Wait(wait_ms)
        yield from true(read, plans)

    monkeypatch.setattr(single_lookups._Read, "_run_all", late)


@each_query
def test_a_page_asks_each_store_once(query):
    async def test(rig):
        db, posts, model = await warm(rig)
        records, stores = await page(db, posts, **query)
        assert records == expected(model, **query)
        assert [*stores.values()] == [1, 1, 1]

    wide(test)


def test_a_feed_from_many_regions_asks_each_store_for_entries_and_for_rows(monkeypatch):
    async def test(rig):
        db, posts, model = await warm(rig)
        entries = [key async for key in db.scan(prefix=ENTRIES, keys_only=True)]
        for author in range(1, 5):
            await split(rig, entries[0][: -len(pack((0, 0)))] + pack((author,)))
        for at in (20, 60):
            await lead_elsewhere(rig, entries[at])
        await db.count()
        await asyncio.sleep(1)
        await db.count()
        query = {"prefixes": [0, 1, 2, 3, 4], "reverse": True}
        records, stores = await page(db, posts, 30, **query)
        assert records == expected(model, **query)[:30]
        assert max(stores.values()) == 2
        assert 1 < sum(type(each) is KvLookup for each in db.link.sent) <= 3

        before_the_rows(monkeypatch, 1_000)
        reading = asyncio.create_task(page(db, posts, **query))
        await asyncio.sleep(0.1)
        await posts_of(rig.other).delete_many([0, 1, 2, 3, 4])
        assert await reading == (expected(model, **query)[:95], None)

    wide(test)


async def lead_elsewhere(rig, key):
    store_id, peer = leader_of(rig, key)
    while peer is None:
        await asyncio.sleep(0.1)
        store_id, peer = leader_of(rig, key)
    peer.node.transfer_leader(next(each.id for each in peer.region.peers if each.store_id != store_id))
    while leader_of(rig, key)[0] in (store_id, None):
        await asyncio.sleep(0.1)


def test_rows_that_change_after_the_list_are_not_mixed_with_it(monkeypatch):
    async def test(rig):
        db, posts, model = await warm(rig)
        before_the_rows(monkeypatch)
        reading = asyncio.create_task(page(db, posts))
        await asyncio.sleep(0.05)
        changed = {at: Post(at, 1, "new") for at in (rows_beside_the_entries(rig, False)[0], 100)}
        await posts_of(rig.other).put_many(changed.values())
        assert await reading == (expected(model | changed, 1), None)

    wide(test)


@pytest.mark.parametrize("is_beside", [False, True])
@pytest.mark.parametrize("change", ["range delete", "lock", "expiry"])
def test_a_row_of_another_region_is_read_as_by_a_get(change, is_beside):
    async def test(rig):
        db, posts, model = await warm(rig)
        for at in rows_beside_the_entries(rig, is_beside)[2:3]:
            if change == "range delete":
                rig.other.link.core.small_range_keys = 0
                await rig.other.delete_range(row(at), row(at + 1))
                assert leader_of(rig, row(at))[1].range_records
                del model[at]
            elif change == "expiry":
                await rig.other.put(row(at), await db.get(row(at)), ttl=1)
                await asyncio.sleep(1.5)
                del model[at]
            else:
                rig.other.link.holds = lambda: (
                    type(sent := rig.other.link.sent[-1]) is Commit and row(0) not in sent.keys
                )
                writing = asyncio.create_task(
                    posts_of(rig.other).put_many([Post(at, 1, "new"), Post(0, 0), Post(99, 4)])
                )
                await asyncio.sleep(0.2)
                await writing
                assert rig.locks()
                model[at] = Post(at, 1, "new")
            await db.count(ENTRIES, ENTRIES + b"\0")  # so that its store knows a recent timestamp
            assert (await page(db, posts))[0] == expected(model, 1)

    wide(test)


def test_a_commit_under_way_in_another_region_of_the_store_refuses_the_list():
    async def test(rig):
        db, posts, model = await warm(rig)
        key = row(rows_beside_the_entries(rig, True)[-1])
        value, network, own = await db.get(key), rig.cluster.network, rig.cluster.find(leader_of(rig, key)[0])
        for node in rig.cluster.stores:
            network.slow_down(own.name, node.name, 100_000)
        writing = asyncio.create_task(rig.other.put(key, value))
        while not ((txns := leader_of(rig, key)[1].txns) and txns.is_latched(key)):
            await asyncio.sleep(0.001)
        assert await page(db, posts) == (expected(model, 1), None)
        await writing

    wide(test)


def test_a_response_that_arrives_after_the_lease_is_dropped(monkeypatch):
    async def test(rig):
        db, posts, model = await warm(rig)
        true = single_lookups._Read._look_up

        def late(*arguments):
            answer = yield from true(*arguments)
            assert 0 < answer.lease_ms <= rig.cluster.options.store.raftstore.lease_ms
            yield Wait(answer.lease_ms)
            return answer

        monkeypatch.setattr(single_lookups._Read, "_look_up", late)
        assert await page(db, posts) == (expected(model, 1), None)

    wide(test)


def test_without_leases_each_region_is_asked_with_a_timestamp_that_the_client_knew():
    async def test(rig):
        db, posts, model = await warm(rig)
        known_ts = db.link.core.features.issued_ts
        await rig.other.count(ENTRIES, ENTRIES + b"\0")
        records, stores = await page(db, posts)
        assert (records, stores.total()) == (expected(model, 1), 14)
        assert {each.version for each in db.link.sent} == {MAX_TS, known_ts}

    wide(test, read_mode="read-index")


def test_regions_that_sleep_are_woken_and_then_stay_awake():
    async def test(rig):
        db, posts, model = await warm(rig)
        while leader_of(rig, row(50))[1]:
            await asyncio.sleep(1)
        for second in range(60):
            records, stores = await page(db, posts)
            assert (records, bool(stores)) == (expected(model, 1), True)
            assert second < 3 or stores.total() == 3
            await asyncio.sleep(1)

    wide(test)


@pytest.mark.parametrize("error", [BadBlock, TooManyDeleted])
def test_a_region_is_not_blamed_for_what_a_read_meets_in_another(monkeypatch, error):
    met, join = [], Reach._join

    def meet(reach, *bounds):
        is_joined = join(reach, *bounds)
        if reach.joined:
            met.append(error)
            raise error
        return is_joined

    async def test(rig):
        db, posts, model = await warm(rig)
        monkeypatch.setattr(Reach, "_join", meet)
        monkeypatch.setattr(ReadExecutor, "_await_purge", lambda *_: pytest.fail("the named region is purged"))
        assert await page(db, posts) == (expected(model, 1), None)
        assert met
        assert not any(peer.stats.is_damaged for node in rig.cluster.stores for peer in node.store.awake.values())

    wide(test)


def test_rows_count_as_the_traffic_of_their_own_regions():
    async def test(rig):
        db, posts, _ = await warm(rig)
        peers = [leader_of(rig, key)[1] for key in WIDE]
        before = [peer.stats.traffic.keys_read for peer in peers]
        await page(db, posts)
        rows = Counter(min(at // 8, 11) for at in range(1, 100, 5))
        read = [peer.stats.traffic.keys_read - was for peer, was in zip(peers, before, strict=True)]
        assert read == [20, *(rows[at] for at in range(12))]

    wide(test)


def test_a_busy_reader_leases_the_definition_until_the_index_is_dropped():
    async def test(rig):
        db, posts, _ = await warm(rig)
        if leader_of(rig, b"\x01")[0] == leader_of(rig, ENTRIES)[0]:
            await lead_elsewhere(rig, b"\x01")
        for _ in range(200):
            await asyncio.sleep(0.02)
            await page(db, posts, 1)
        asked = [key for each in db.link.sent if type(each) is KvBatchGet for key in each.keys + each.other_keys]
        assert all(key.startswith(ROWS) for key in asked)
        await posts_of(rig.other).drop_index("author")
        with pytest.raises(Exception, match="author"):
            await page(db, posts, 1)

    wide(test)


@pytest.mark.parametrize("kind", [KvLookup, KvBatchGet])
def test_a_store_of_the_last_release_is_asked_only_now_and_then(kind):
    async def test(rig):
        db, posts, model = await warm(rig)
        encode = db.link._encode

        def as_it_is_understood(step):
            if type(command := step.command) is kind and is_single_read(command):
                fields = {"reaches": False} if kind is KvLookup else {"other_keys": [], "page_bytes": 0}
                step = type(step)(replace(command, **fields), step.route, step.due_ms)
            return encode(step)

        db.link._encode = as_it_is_understood
        for pause_s, tries in ((0, True), (0, False), (11, True)):
            await asyncio.sleep(pause_s)
            db.link.core.local.read_credit = ReadCredit()
            assert await page(db, posts) == (expected(model, 1), None)
            assert any(map(is_single_read, db.link.sent)) == tries

    wide(test)
