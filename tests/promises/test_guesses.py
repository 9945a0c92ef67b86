"""A guess saves a read. It never changes a result, an error or what the call waits for.

Each situation is played twice: by an object whose earlier calls let it guess, and by a new one, which has to read.
"""

import asyncio
import re
from dataclasses import dataclass, replace
from datetime import UTC, datetime
from pathlib import Path
from unittest.mock import AsyncMock

import pytest

import flaredb
from flaredb import tuples
from flaredb.recipes.aio import Cache, Queue
from flaredb.txn.commands import Prewrite
from tests.promises.kinds import HOUR, TABLE_BOUNDS, Page, many_pages, pages, pages_of, queue
from tests.promises.rig import Rig, outcome, shape

LOCKED_S = 2


@dataclass
class Visit:
    id: int
    at: datetime


def row(number):
    return tuples.pack(("table", "pages", "row", number))


def table_write(method, page, locked=(), meanwhile=None):
    async def situation(rig, db, guesses):
        await pages(rig.other)
        table, new = (db.table("pages", Page, key="id") for _ in range(2))
        for number in range(10, 15):
            await table.put(Page(number, f"/{number}"))
        if method == "put_many":
            await table.put_many(many_pages(100)[:40])
        if meanwhile is not None:
            await meanwhile(rig)
        return getattr(table if guesses else new, method)(page), locked

    return situation


def drop_index(rig):
    return rig.other.table("pages", Page, key="id").drop_index("url")


def add_index(rig):
    return pages_of(rig.other, hits="hits").build_indexes()


async def fill_disk(rig):
    rig.cluster.stores[0].disk.fill_up_to(32 << 10)
    await asyncio.sleep(2)


def jobs_of(db):
    return Queue(db, b"jobs/", deadline=HOUR)


async def claimed(jobs):
    return (job := await jobs.claim(0)) and job.data


async def next_job_is_taken(rig, db, guesses):
    jobs = jobs_of(db)
    async with db.transaction() as txn:
        for number in range(20):
            await jobs.put(b"%d" % number, txn=txn)
    await jobs.claim(0)
    taken = await jobs_of(rig.other).claim(0)
    return claimed(jobs if guesses else jobs_of(db)), [b"jobs/state/" + taken.id]


async def next_job_is_locked(rig, db, guesses):
    jobs = await queue(db)
    return claimed(jobs if guesses else jobs_of(db)), [key async for key in rig.other.keys(b"jobs/due/")]


async def finished_job_has_moved(rig, db, guesses):
    job = await (await queue(db)).claim(0)
    former = [key async for key in rig.other.keys(b"jobs/due/")]
    await jobs_of(rig.other).extend(job.id, job._owner, 2 * HOUR)
    return (job if guesses else replace(job, _queue=jobs_of(db))).done(), former


def view_update(locked=()):
    async def situation(rig, db, guesses):
        view = db.view("n/", "json")
        await view.put("a", 1, ttl=HOUR)

        def in_transaction(txn):
            return view.within(txn).update("a", lambda old: old + 1)

        return view.update("a", lambda old: old + 1) if guesses else db.run_transaction(in_transaction), locked

    return situation


async def role(user: str, level: int = 1) -> str:
    return user * level


async def another_miss_is_quicker(rig, db, guesses):
    cached, other = (Cache(each, b"c/", ttl=HOUR)(role) for each in (db, rig.other))
    read = db.get_dict

    async def outdated(*arguments, **options):
        found = await read(*arguments, **options)
        await other("ada")
        return found

    db.get_dict = outdated
    if not guesses:
        db._write_if = AsyncMock(return_value=False)
    return cached("ada"), ()


SITUATIONS = {
    "another miss has created a cache's markers": another_miss_is_quicker,
    "a value that expires is updated": view_update(),
    "an updated value is locked": view_update([b"n/a"]),
    "a new row is locked": table_write("insert", Page(9, "/9"), [row(9)]),
    "the row exists": table_write("insert", Page(1, "/9")),
    "the row exists, and is locked": table_write("insert", Page(1, "/9"), [row(1)]),
    "the row exists, and the disk is full": table_write("insert", Page(1, "/9"), meanwhile=fill_disk),
    "the unique value exists, and the row is locked": table_write("put", Page(9, "/1"), [row(9)]),
    "a put replaces a row": table_write("put", Page(1, "/9")),
    "an index that refuses the row is gone": table_write("insert", Page(9, "x" * 9_000), meanwhile=drop_index),
    "there is a new index": table_write("insert", Page(9, "/9"), meanwhile=add_index),
    "a load replaces a row": table_write("put_many", [*many_pages(500), Page(1, "/9")]),
    "a load repeats a unique value, and has a locked row": table_write(
        "put_many", [*many_pages(500), Page(9, "/1")], [row(9)]
    ),
    "a load meets a new index": table_write("put_many", many_pages(500), meanwhile=add_index),
    "another worker has the next job": next_job_is_taken,
    "the next job is locked": next_job_is_locked,
    "a finished job has moved": finished_job_has_moved,
}


@pytest.mark.thorough
@pytest.mark.parametrize("bounds", [(), (*TABLE_BOUNDS, b"jobs/job/")], ids=["in one region", "across regions"])
@pytest.mark.parametrize("name", SITUATIONS)
def test_a_guess_changes_nothing(name, off, bounds):
    async def test(rig, guesses):
        call, locked = await SITUATIONS[name](rig, await rig.open(), guesses)
        async with rig.locked(locked):
            task = asyncio.create_task(outcome(call))
            is_quick = bool((await asyncio.wait([task], timeout=0.09))[0])
            await asyncio.wait([task], timeout=LOCKED_S)
        return repr(await task), is_quick, shape(await rig.rows())

    assert Rig(off, bounds).run(lambda rig: test(rig, True)) == Rig(off, bounds).run(lambda rig: test(rig, False))


def test_every_module_that_guesses_has_situations():
    files = Path(flaredb.__file__).parent.rglob("*.py")
    guessing = {file.name for file in files if re.search(r"\._write_if\(", file.read_text())}
    guessing.remove("row_writes.py")  # the tests of the import disturb its guess
    of_recipes = {"database_jobs.py", "database_claims.py", "cache.py"}
    assert guessing == {"aio_writes.py", "writes.py", "aio_database.py", "database.py", *of_recipes}


def test_a_wrong_guess_waits_for_only_one_try_in_a_region_that_is_silent():
    async def test(rig):
        db = await rig.open()
        table, sent = await pages(db), db.link.sent
        db.link.holds = lambda: isinstance(sent[-1], Prewrite) and sent[-1].mutations[0].key < row(0)
        began_s = rig.now_s
        assert isinstance(await outcome(table.insert(Page(1, "/9"))), flaredb.errors.KeyExistsError)
        assert rig.now_s - began_s < 2

    Rig(bounds=TABLE_BOUNDS).run(test)


@pytest.mark.parametrize("what", ["insert", "done"])
def test_a_wrong_guess_does_not_start_the_timeout_again(what):
    """The guess is refused after a second, and nothing after it gets a response."""

    async def test(rig):
        db = await rig.open(timeout=5)
        if what == "insert":
            call = (await pages(db)).insert(Page(1, "/9"), timeout=5)
        else:
            call, _ = await finished_job_has_moved(rig, db, True)
        sent, before, began_s = db.link.sent, len(db.link.sent), rig.now_s
        db.link.prewrite_delay_s, db.link.holds = 1, lambda: len(sent) > before + 1
        assert isinstance(await outcome(call), TimeoutError)
        assert [isinstance(command, Prewrite) for command in sent[before : before + 2]] == [True, False]
        assert rig.now_s - began_s < 5.5

    Rig().run(test)


@pytest.mark.parametrize(("bounds", "size_bytes"), [((b"jobs/job/",), 10), ((), 300_000)], ids=["split", "large"])
def test_a_claim_after_a_poll_checks_no_reads(bounds, size_bytes):
    async def test(rig):
        db = await rig.open()
        jobs = jobs_of(db)
        await jobs.claim(0)  # it moves the head
        db.link.sent.clear()
        for _ in range(3):
            await jobs_of(rig.other).put(bytes(size_bytes))
            assert len(await claimed(jobs)) == size_bytes
        assert not [command for command in db.link.sent if getattr(command, "resolved_locks", None)]

    Rig(bounds=bounds).run(test)


def test_an_outdated_definition_causes_no_warning():
    async def test(rig):
        db = await rig.open()
        table = db.table("visits", Visit, key="id", indexes={"at": "at"})
        for number in range(3):
            await table.insert(Visit(number, datetime(2027, 1, 1)))
        other = rig.other.table("visits", Visit, key="id", indexes={"at": "at"})
        await other.drop()
        await other.insert(Visit(3, datetime(2027, 1, 1, tzinfo=UTC)))
        await table.insert(Visit(4, datetime(2027, 1, 1, tzinfo=UTC)))

    Rig().run(test)
