"""Readers and writers share leases on a table's definition, and miss no change of it (docs/design/tables.md)."""

import asyncio
from itertools import count

import pytest

from flaredb.errors import ConflictError, IndexNotReadyError
from flaredb.sim.workloads.admin import Admin
from flaredb.tuples import pack
from flaredb.txn.commands import ASKS_LEASE, KvGet, Mutation, Op, Prewrite
from flaredb.txn.read_leases import OFFER_MS, lease_request
from flaredb.txn.rows import encode_key
from tests.promises.kinds import LEASED_BOUNDS, TABLE_BOUNDS, Page, busy_pages, hit, pages, pages_of
from tests.promises.rig import Rig, outcome
from tests.promises.test_reads import listed, sent

pytestmark = pytest.mark.thorough

DEFINITION = pack(("table", "pages", "definition"))


def leases(rig):
    return [
        record
        for peer in rig.cluster.stores[0].store.peers.values()
        if peer.range_records
        for record in peer.range_records.protecting
    ]


def of_definition(db):
    """The number of requests that have named it."""
    return sum("definition" in repr(command) for command in db.link.sent)


def in_transaction(call):
    return lambda table, number: table._source.run_transaction(lambda txn: call(table.within(txn), number))


async def repeat(call, table, numbers, pause_s):
    for number in numbers:
        await call(table, number)
        await asyncio.sleep(pause_s)


CALLS = {
    "scan": lambda table, _: listed(table.scan()),
    "page": lambda table, _: table.page(limit=2),
    "count": lambda table, _: table.count(),
    "lookup": lambda table, _: table.index("url").get("/1"),
    "insert": lambda table, number: table.insert(Page(number, f"/{number}")),
    "update": lambda table, _: table.update(1, hit),
}
CALLS |= {f"{name} in a transaction": in_transaction(CALLS[name]) for name in ("lookup", "update")}


@pytest.mark.parametrize("name", [name for name in CALLS if name != "lookup"])  # its one request reads the definition
def test_a_busy_client_does_not_ask_for_the_definition(name):
    async def test(rig):
        table = await pages(db := await rig.open())
        await repeat(CALLS[name], table, range(10, 19), 0.3)
        sent(db)
        await repeat(CALLS[name], table, range(20, 40), 0.01)
        assert of_definition(db) <= 3

    Rig(bounds=TABLE_BOUNDS).run(test)


@pytest.mark.parametrize("name", ["page", "insert"])
def test_quiet_clients_share_leases_and_leave_no_lock(name):
    async def test(rig):
        await pages(rig.other)
        clients = [await rig.open() for _ in range(6)]

        async def work(db, first):
            await repeat(CALLS[name], table := pages_of(db), range(first, first + 8), 0.4)
            sent(db)
            await repeat(CALLS[name], table, range(first + 8, first + 28), 0.15)

        await asyncio.gather(*map(work, clients, count(100, 100)))
        assert sum(map(of_definition, clients)) < 0.45 * 20 * len(clients)
        assert sum(sent(db)["LockRange"] for db in clients) <= 20 * 150 / OFFER_MS + 1
        await asyncio.sleep(3)
        assert not leases(rig)

    Rig(bounds=TABLE_BOUNDS).run(test)


@pytest.mark.parametrize(
    ("bounds", "pause_s"), [((), 0.3), (TABLE_BOUNDS, 0), (TABLE_BOUNDS, 1)], ids=["one region", "few", "rare"]
)
def test_reads_take_no_lease_where_it_would_only_delay_changes(bounds, pause_s):
    async def test(rig):
        await pages(rig.other)
        await asyncio.sleep(1)
        await repeat(CALLS["count"], pages_of(db := await rig.open()), range(9), pause_s)
        assert not sent(db)["LockRange"]

    Rig(bounds=bounds).run(test)


@pytest.mark.parametrize(("wish", "gets"), [(ASKS_LEASE, 1), (0, 9)], ids=["read-only", "TiKV"])
def test_a_client_that_is_offered_no_lease_uses_those_that_it_is_told(wish, gets):
    async def test(rig):
        db = await rig.open()
        db.link.on_send = lambda: isinstance(get := db.link.sent[-1], KvGet) and setattr(get, "lease", wish)
        await busy_pages(rig.other)
        await repeat(CALLS["count"], table := pages_of(db), range(9), 0)
        assert of_definition(db) == gets
        await repeat(CALLS["count"], table, range(9), 0.3)
        assert not sent(db)["LockRange"]

    Rig(bounds=TABLE_BOUNDS).run(test)


def test_each_snapshot_has_the_definition_of_its_time():
    async def test(rig):
        table = await busy_pages(db := await rig.open())
        async with db.snapshot() as old:
            assert await table.within(old).count()
            await rig.other.table("pages", Page, key="id").drop_index("url")
            for _ in range(9):
                assert isinstance(await outcome(table.index("url").get("/1")), IndexNotReadyError)
                assert isinstance(await outcome(CALLS["lookup in a transaction"](table, 0)), IndexNotReadyError)
                assert await table.within(old).index("url").get("/1") == Page(1, "/1")
                await asyncio.sleep(0.2)
            assert leases(rig)

    Rig(bounds=TABLE_BOUNDS).run(test)


def test_a_lease_that_arrives_after_a_range_delete_does_not_prolong_the_deleted_definition():
    async def test(rig):
        await pages(db := await rig.open())
        async with db.snapshot() as old:
            await old.get(b"z")
            await rig.other.delete_range(b"\x01", b"a")
            core = rig.other.link.core

            def take():
                command = lease_request(DEFINITION, (yield from core.timestamp(due_ms := core.now_ms() + 1_000)))
                yield from core.call_with_retry(DEFINITION, lambda _region: command, due_ms)

            await rig.other.snapshot()._run(take())
            assert any(
                peer.range_records and peer.range_records.tombstones
                for peer in rig.cluster.stores[0].store.peers.values()
            )
            assert leases(rig)
            assert await old.get(DEFINITION)
        async with db.snapshot() as new:
            assert await new.get(DEFINITION) is None

    Rig().run(test)


async def leave_lock(db, op):
    """As a client does that dies before it has prewritten its primary."""
    core = db.link.core

    def plan():
        due_ms = core.now_ms() + 1_000
        prewrite = Prewrite([Mutation(op, DEFINITION)], b"primary", (yield from core.timestamp(due_ms)), 3_000)
        assert not (yield from core.call_with_retry(DEFINITION, lambda _region: prewrite, due_ms)).errors

    await db.snapshot()._run(plan())


def test_a_get_does_not_wait_for_the_definition_that_it_prefetches():
    async def test(rig):
        table = await pages(db := await rig.open())
        await leave_lock(rig.other, Op.DELETE)
        await table.get(1)
        sent(db)
        async with db.transaction() as txn:
            assert await table.within(txn).get(1) == Page(1, "/1")
            assert sent(db) == {"KvBatchGet": 1}
            assert await txn.get(DEFINITION)

    Rig().run(test)


def test_the_lock_of_a_dead_client_keeps_leases_out_only_until_it_expires():
    async def test(rig):
        table = await pages(rig.other)
        await leave_lock(rig.other, Op.LOCK)
        await repeat(CALLS["count"], table, range(15), 0.3)
        assert leases(rig)

    Rig(bounds=TABLE_BOUNDS).run(test)


@pytest.mark.parametrize("splits", [False, True])
@pytest.mark.parametrize(("delay_s", "commits"), [(0.5, True), (1.9, False)])
def test_an_index_that_is_added_between_prewrite_and_commit_misses_no_row(splits, delay_s, commits):
    async def test(rig):
        db = await rig.open(timeout=30)
        table, newer = await busy_pages(db), pages_of(rig.other, hits="hits")

        async def insert():
            async with db.transaction() as txn:
                await txn.get(b"z")
                await table.within(txn).insert(Page(9, "/9"))

        db.link.prewrite_delay_s = delay_s
        inserting = asyncio.create_task(outcome(insert()))
        await asyncio.sleep(0.1)
        assert leases(rig)
        if splits:
            Admin(rig.cluster).split_at([encode_key(TABLE_BOUNDS[0])])
        await newer.build_indexes()
        assert isinstance(await inserting, type(None) if commits else ConflictError)
        assert await listed(newer.index("hits").scan()) == await listed(newer.scan())
        assert bool(await newer.get(9)) == commits

    Rig(bounds=LEASED_BOUNDS).run(test)


@pytest.mark.parametrize("change", ["build_indexes", "drop"])
def test_busy_clients_do_not_starve_a_change(change):
    async def test(rig):
        await pages(rig.other)
        numbers, began_s = count(10), rig.now_s

        async def keep_calling(call):
            table = pages_of(await rig.open())
            while not changing.done():
                assert rig.now_s < began_s + 5.5
                await outcome(call(table, next(numbers)))
                await asyncio.sleep(0.1)

        async def change_table():
            await asyncio.sleep(2.5)
            assert leases(rig)
            await getattr(pages_of(rig.other, hits="hits"), change)()

        changing = asyncio.create_task(change_table())
        await asyncio.gather(changing, *(keep_calling(CALLS[name]) for name in ("insert", "count", "page")))

    Rig(bounds=LEASED_BOUNDS).run(test)


def test_an_import_of_many_definitions_waits_for_their_leases_together():
    names = [f"t{number}" for number in range(7)]

    async def test(rig):
        async def keep_reading(name):
            await (table := rig.other.table(name, Page, key="id")).put(Page(1, "/1"))
            while not importing.done():
                await table.count()
                await asyncio.sleep(0.09)

        async def import_again():
            db, keys = await rig.open(), [pack(("table", name, "definition")) for name in names]
            await asyncio.sleep(2.5)
            assert len(leases(rig)) >= len(names)
            await db.put_many(dict(zip(keys, await db.get_many(keys), strict=True)), timeout=2.5)

        importing = asyncio.create_task(import_again())
        await asyncio.gather(importing, *map(keep_reading, names))

    Rig(bounds=[pack(("table", name, "row")) for name in names]).run(test)


@pytest.mark.parametrize(("pause_s", "takes"), [(0.25, False), (0.02, True)], ids=["quiet", "busy"])
def test_only_a_busy_client_takes_leases_for_commits_to_several_tables(pause_s, takes):
    async def test(rig):
        tables = [rig.other.table(name, Page, key="id") for name in "ab"]
        for number in range(40 if takes else 12):
            async with rig.other.transaction() as txn:
                for table in tables:
                    await table.within(txn).put(Page(number, ""))
            await asyncio.sleep(pause_s)
        assert bool(sent(rig.other)["LockRange"]) == takes

    Rig(bounds=[pack(("table", "b"))]).run(test)
