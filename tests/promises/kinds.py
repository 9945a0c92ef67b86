"""The rows of the table: every kind of write. Keys from b"m" on lie in a second region."""

import asyncio
from collections.abc import Callable
from dataclasses import dataclass, replace

import flaredb
from flaredb import tuples
from flaredb.client.core.limits import DefaultLimit
from flaredb.recipes.aio import Cache, Counter, Election, Lock, Queue, RateLimiter, Semaphore

HOUR = 3_600


@dataclass(frozen=True)
class Kind:
    prepare: Callable
    """Takes a database, and returns the object to call."""
    call: Callable
    """Takes that object and a timeout, which is also the database's."""
    bounds: tuple = ()
    """Where more regions begin."""
    commits: int = 1
    """With more than one, the call is not atomic, and each has its own timeout."""
    timeout_s: float = 0
    """Of a call that takes none, and does not use the database's."""
    is_quiet: bool = False
    """It may return although its write has failed."""
    is_undone: bool = False
    """If its caller is cancelled, it gives back what it has taken."""
    repeats: bool = False
    """Each call changes the value again, so that callers compete."""
    gives_way: bool = False
    """It may leave contended keys to the others, and choose different ones."""


async def keys(db):
    await db.put_many({b"a": b"1", b"b": b"1", b"z": b"1", b"list": b"[]", b"few/1": b"", b"few/2": b""})
    await db.put_many({b"%b/%d" % (stem, number): b"" for stem in (b"lot", b"mass") for number in range(5)})
    await db.put(b"expiring", b"1", ttl=HOUR)
    return db


# ---------------------------------------------------------------- calls on keys

CALLS = {
    "put": lambda it, t: it.put(b"a", b"2", timeout=t),
    "put with a ttl": lambda it, t: it.put(b"a", b"2", ttl=HOUR, timeout=t),
    "put_many": lambda it, t: it.put_many({b"a": b"2", b"b": b"2"}, timeout=t),
    "put_many across regions": lambda it, t: it.put_many({b"a": b"2", b"z": b"2"}, ttl=HOUR, timeout=t),
    "put_if_absent": lambda it, t: it.put_if_absent(b"c", b"2", timeout=t),
    "setdefault": lambda it, t: it.setdefault(b"c", b"2", timeout=t),
    "compare_and_swap": lambda it, t: it.compare_and_swap(b"a", b"1", b"2", timeout=t),
    "get_and_set": lambda it, t: it.get_and_set(b"a", b"2", timeout=t),
    "get_and_delete": lambda it, t: it.get_and_delete(b"a", timeout=t),
    "pop": lambda it, t: it.pop(b"a", timeout=t),
    "delete": lambda it, t: it.delete(b"a", timeout=t),
    "delete_many": lambda it, t: it.delete_many([b"a", b"b"], timeout=t),
    "delete_range of few keys": lambda it, t: it.delete_range(prefix=b"few/", timeout=t),
    "delete_range across regions": lambda it, t: it.delete_range(b"lot/", b"n", timeout=t),
    "increment": lambda it, t: it.increment(b"a", timeout=t),
    "add": lambda it, t: it.add(b"a", timeout=t),
    "append": lambda it, t: it.append(b"a", b"0", timeout=t),
    "maximum": lambda it, t: it.maximum(b"a", 5, timeout=t),
    "minimum": lambda it, t: it.minimum(b"a", 0, timeout=t),
    "expire": lambda it, t: it.expire(b"a", HOUR, timeout=t),
    "persist": lambda it, t: it.persist(b"expiring", timeout=t),
}
REPEATING = ("put", "put_many", "put_many across regions", "get_and_set", "increment", "add", "append")


async def small_batches(db):
    """As if that were the default, so that a few keys are a load."""
    core = (await keys(db))._operations.core()
    core.options = replace(core.options, batch_keys_max=DefaultLimit(1))
    return db


async def view(db):
    return (await keys(db)).view("", "json")


KINDS = {f"Database.{name}": Kind(keys, call, repeats=name in REPEATING) for name, call in CALLS.items()}
"""The first word of a name is the method."""

KINDS |= {
    "Database.delete_range in batches": Kind(
        keys, lambda db, t: db.delete_range(prefix=b"lot/", in_batches=True, timeout=t), commits=2
    ),
    "Database.put_many of several batches": Kind(small_batches, CALLS["put_many"], repeats=True),
    "View.update": Kind(view, lambda it, t: it.update("a", lambda n: n + 1, timeout=t), repeats=True),
    "View.append": Kind(view, lambda it, t: it.append("list", [1], timeout=t), repeats=True),
    "View.get_and_set": Kind(view, lambda it, t: it.get_and_set("a", 2, timeout=t), repeats=True),
    "View.add": Kind(view, lambda it, t: it.add("a", timeout=t), repeats=True),
}

# ---------------------------------------------------------------- transactions


async def transfer(txn, second):
    return [await txn.increment(b"a", -1), await txn.increment(second)]


async def adds(txn, second):
    await txn.add(b"a")
    await txn.add(second)


async def read_and_adds(txn, second):
    await txn.get(b"list")
    await adds(txn, second)


async def ttls(txn, second):
    await txn.put_many({b"a": await txn.get(b"list"), second: b"2"}, ttl=HOUR)


async def scan(txn, second):
    await txn.put(second, b"%d" % len([row async for row in txn.scan(prefix=b"few/")]))


async def scan_and_change(txn, second):
    async for key, _ in txn.scan(prefix=b"few/"):
        await txn.append(key, b"1")
    await scan(txn, second)


async def range_delete(txn, second):
    await txn.delete_range(prefix=b"lot/")
    await txn.increment(second)


def transaction(work, second, pessimistic):
    def call(db, timeout):
        return db.run_transaction(lambda txn: work(txn, second), pessimistic=pessimistic, timeout=timeout)

    return Kind(keys, call, repeats=work in (transfer, adds, read_and_adds))


async def block(db, timeout):
    async with db.transaction(timeout=timeout) as txn:
        await adds(txn, b"b")


async def commit(db, timeout):
    txn = db.transaction(timeout=timeout)
    await txn.put_many({b"a": b"2", b"z": b"2"})
    await txn.commit()


KINDS |= {
    f"Database.run_transaction {mode} {work.__name__} {where}": transaction(work, second, mode == "pessimistic")
    for work in (transfer, adds, read_and_adds, ttls, scan, scan_and_change, range_delete)
    for where, second in (("in one region", b"b"), ("across regions", b"z"))
    for mode in ("optimistic", "pessimistic")
}
KINDS |= {
    "Database.transaction": Kind(keys, block, repeats=True),
    "Transaction.commit": Kind(keys, commit, repeats=True),
    "Transaction.insert": transaction(lambda txn, key: txn.insert(key, b"2"), b"c", False),
}

# ---------------------------------------------------------------- tables


@dataclass
class Page:
    id: int
    url: str
    hits: int = 0


TABLE_BOUNDS = (tuples.pack(("table", "pages", "index")), tuples.pack(("table", "pages", "row")))


def pages_of(db, **more):
    return db.table("pages", Page, key="id", indexes={"url": flaredb.Unique("url"), **more})


async def pages(db):
    """A table that has had so many new rows that it expects more."""
    table = pages_of(db)
    for number in range(5):
        await table.put(Page(number, f"/{number}"))
    return table


def many_pages(first):
    """More than the conditions of one write can cover."""
    return [Page(number, f"/{number}") for number in range(first, first + 130)]


async def loading_pages(db):
    """A table whose last load has had only new rows."""
    table = await pages(db)
    await table.put_many(many_pages(100)[:40])
    return table


async def with_new_index(db):
    await pages(db)
    return pages_of(db, hits="hits")


async def without_index(db):
    await pages(db)
    return db.table("pages", Page, key="id")


async def second_version(db):
    """Without a row of that version."""
    await pages(db)
    indexes, upgrades = {"url": flaredb.Unique("url")}, {2: {"hits": lambda _: 1}}
    table = db.table("pages", Page, key="id", indexes=indexes, version=2, upgrades=upgrades)
    await table.build_indexes()
    return table


async def corrected_version(db):
    await second_version(db)
    return db.table("pages", Page, key="id", indexes={"url": flaredb.Unique("url")}, version=2, upgrades={2: {}})


def hit(page):
    return replace(page, hits=page.hits + 1)


def scan_and_put(table, timeout):
    async def work(txn):
        await table.within(txn).put_many([hit(page) async for page in table.within(txn).scan(limit=2)])

    return table._source.run_transaction(work, timeout=timeout)


LEASED_BOUNDS = TABLE_BOUNDS[1:]
"""The index shares the region of the definition."""


async def busy_pages(db):
    """Its reads have just taken a lease on the definition."""
    table = await pages(db)
    for _ in range(7):
        await asyncio.sleep(0.35)
        await table.count()
    await asyncio.sleep(0.05)
    return table


def read_and_insert(table, timeout, number=9):
    async def work(txn):
        await txn.get(b"z")
        await table.within(txn).insert(Page(number, f"/{number}"))

    return table._source.run_transaction(work, timeout=timeout)


KINDS |= {
    "Table.insert under a lease": Kind(busy_pages, read_and_insert, LEASED_BOUNDS),
    "Table.put_many after a scan": Kind(pages, scan_and_put),
    "Table.insert": Kind(pages, lambda it, t: it.insert(Page(9, "/9"), timeout=t)),
    "Table.insert across regions": Kind(pages, lambda it, t: it.insert(Page(9, "/9"), timeout=t), TABLE_BOUNDS),
    "Table.put": Kind(pages, lambda it, t: it.put(Page(9, "/9"), ttl=HOUR, timeout=t)),
    "Table.put_many": Kind(pages, lambda it, t: it.put_many([Page(8, "/8"), Page(9, "/9")], timeout=t)),
    "Table.put_many of a load": Kind(loading_pages, lambda it, t: it.put_many(many_pages(500), timeout=t)),
    "Table.update": Kind(pages, lambda it, t: it.update(1, hit, timeout=t), repeats=True),
    "Table.update across regions": Kind(pages, lambda it, t: it.update(1, hit, timeout=t), TABLE_BOUNDS, repeats=True),
    "Table.expire": Kind(pages, lambda it, t: it.expire(1, HOUR, timeout=t)),
    "Table.delete": Kind(pages, lambda it, t: it.delete(1, timeout=t)),
    "Table.delete_many": Kind(pages, lambda it, t: it.delete_many([1, 2], timeout=t)),
    "Table.delete_range": Kind(pages, lambda it, t: it.delete_range(start=3, timeout=t)),
    "IndexWrites.delete_range": Kind(pages, lambda it, t: it.index("url").delete_range(start="/3", timeout=t)),
    "Table.load": Kind(pages, lambda it, t: it.load([Page(8, "/8"), Page(9, "/9")], timeout=t)),
    "Table.update_range": Kind(pages, lambda it, t: it.update_range(hit, start=3, timeout=t), commits=2),
    "IndexWrites.update_range": Kind(
        pages, lambda it, t: it.index("url").update_range(hit, start="/3", timeout=t), commits=2
    ),
    "Table.drop": Kind(pages, lambda it, t: it.drop(timeout=t), commits=2),
    "Table.build_indexes": Kind(with_new_index, lambda it, _: it.build_indexes(), commits=3, timeout_s=30),
    "Table.drop_index": Kind(without_index, lambda it, _: it.drop_index("url"), commits=3, timeout_s=30),
    "Table.roll_back": Kind(second_version, lambda it, t: it.roll_back(1, timeout=t), commits=2),
    "Table.redefine": Kind(corrected_version, lambda it, _: it.redefine(), commits=2, timeout_s=30),
    "Table.rewrite": Kind(pages, lambda it, _: it.rewrite("hit", hit), commits=3, timeout_s=30),
}

# ---------------------------------------------------------------- recipes


def recipe(make, then=None):
    async def prepare(db):
        made = make(await keys(db))
        if then is not None:
            await then(made)
        return made

    return prepare


def lock(db):
    return Lock(db, b"lock", ttl=HOUR)


def semaphore(db):
    return Semaphore(db, b"slots", 1, ttl=HOUR)


async def acquire(it, timeout=None):
    return bool(await it.acquire(timeout))


async def lead_once(election, timeout):
    stop = asyncio.Event()
    asyncio.get_running_loop().call_later(timeout, stop.set)

    async def lead(_lock):
        stop.set()

    await election.run(lead, stop)


def cached(db):
    @Cache(db, b"cache/", ttl=HOUR, timeout=db._client.options.timeout_ms / 1000)
    async def answer() -> int:
        return 42

    return answer


async def queue(db):
    jobs = Queue(db, b"jobs/", deadline=HOUR, tries_max=1)
    await jobs.claim(0)  # the first claim of a queue also moves its head
    await jobs.put(b"work")
    return jobs


async def claim(jobs, _timeout):
    return await jobs.claim(0) is not None


async def job(db):
    return await (await queue(db)).claim(0)


async def dead_letter(db):
    failed = await job(db)
    await failed.retry()
    assert await failed._queue.claim(0) is None
    return failed


async def waiting_job(db):
    jobs = await queue(db)
    return jobs, await jobs.put(b"unwanted")


async def put_job(jobs, _timeout):
    await jobs.put(b"more")


KINDS |= {
    "Counter.add": Kind(recipe(lambda db: Counter(db, b"a")), lambda it, _: it.add(), repeats=True),
    "Counter.reset": Kind(recipe(lambda db: Counter(db, b"a")), lambda it, _: it.reset()),
    "RateLimiter.allow": Kind(
        recipe(lambda db: RateLimiter(db, b"rate/", 5, HOUR)), lambda it, _: it.allow("ada"), repeats=True
    ),
    "Cached.__call__": Kind(recipe(cached), lambda it, _: it(), commits=2, is_quiet=True),
    "Cached.forget": Kind(recipe(cached, lambda it: it()), lambda it, _: it.forget()),
    "Lock.acquire": Kind(recipe(lock), acquire, commits=4, is_quiet=True, is_undone=True),
    "Lock.acquire across regions": Kind(recipe(lock), acquire, (b"lock/",), commits=4, is_quiet=True, is_undone=True),
    "Lock.acquire after waiters": Kind(
        recipe(lock, lambda it: it._db.put(b"lock/line/last", b"7")), acquire, commits=4, is_quiet=True, is_undone=True
    ),
    "Lock.release": Kind(recipe(lock, acquire), lambda it, _: it.release(), commits=2, is_quiet=True),
    "Semaphore.acquire": Kind(recipe(semaphore), acquire, commits=4, is_quiet=True, is_undone=True),
    "Semaphore.release": Kind(recipe(semaphore, acquire), lambda it, _: it.release(), commits=2, is_quiet=True),
    "Election.run": Kind(
        recipe(lambda db: Election(db, b"boss", "ada", ttl=HOUR)), lead_once, commits=5, is_quiet=True, is_undone=True
    ),
    "Queue.put": Kind(queue, put_job, gives_way=True),
    "Queue.claim": Kind(queue, claim, commits=2, is_quiet=True, is_undone=True, gives_way=True),
    "Queue.claim across regions": Kind(
        queue, claim, (b"jobs/job/",), commits=2, is_quiet=True, is_undone=True, gives_way=True
    ),
    "Queue.revive": Kind(dead_letter, lambda it, _: it._queue.revive(it.id)),
    "Queue.discard": Kind(dead_letter, lambda it, _: it._queue.discard(it.id)),
    "Queue.cancel": Kind(waiting_job, lambda it, _: it[0].cancel(it[1])),
    "Job.done": Kind(job, lambda it, _: it.done()),
    "Job.retry": Kind(job, lambda it, _: it.retry(reason="no response")),
    "Job.extend": Kind(job, lambda it, _: it.extend(2 * HOUR)),
}

SAMPLE = {
    "Database.put with a ttl": ("write_lock_waits",),
    "Database.increment": ("conditional_writes",),
    "Database.put_many across regions": ("async_commit", "outcome_cache"),
    "Database.transaction": ("local_latches",),
    "Database.run_transaction optimistic ttls across regions": (),
    "Database.run_transaction pessimistic transfer in one region": ("one_phase_commit",),
    "View.update": ("single_gets",),
    "Table.insert": ("read_cache",),
    "Table.insert under a lease": ("read_leases",),
    "Table.put_many after a scan": ("prefetched_keys",),
    "Job.done": (),
}
"""Rows that take different ways to their commit, each with the shortcuts that CI switches off for it one by one."""

QUICK_ROW = "Database.increment"

SHORTCUTS = ("conditional_writes", "one_phase_commit", "async_commit", "local_latches", "write_lock_waits")
SHORTCUTS += ("single_gets", "outcome_cache", "read_cache", "prefetched_keys", "read_leases")
"""The simulator's switches that change what a client sends for a write."""
