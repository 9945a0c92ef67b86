"""Recipes in views, and queues with typed and delayed jobs."""

import math
import threading
from dataclasses import dataclass
from datetime import datetime, timedelta

import pytest

from flaredb import codecs
from flaredb._sync.recipes.database_jobs import SLOW_COMMIT_BYTES
from flaredb.errors import CodecError
from flaredb.recipes import Cache, Counter, Election, LeaseLostError, Lock, Queue, RateLimiter, Semaphore, aio
from flaredb.testing import AsyncMemoryDatabase, MemoryDatabase


@dataclass
class Mail:
    to: str


def test_all_recipes_keep_their_keys_below_the_prefix(rig):
    for name in ("a/", "b/"):
        view, stop = rig.db.view("app/", "json").view(name), threading.Event()
        with Lock(view, "lock") as token, Semaphore(view, b"places", 1):
            assert rig.db[f"app/{name}lock/token".encode()] == b"%d" % token
            assert Lock(rig.db, f"app/{name}lock".encode()).acquire(timeout=0) is None
            assert Counter(view, "count").add() == 1
            assert RateLimiter(view, "rates/", 1, 60).allow("ada")
            assert Cache(view, "cache/", ttl=60)(lambda: 7)() == 7
            Election(view, "leader", "me").run(lambda _, stop=stop: stop.set(), stop)
            Queue(view, "").put({"for": name})
            assert Queue(view, "").claim(timeout=0).data == {"for": name}
            assert Counter(view, "count").reset() == 1
            assert all(key.startswith((b"app/a/", f"app/{name}".encode())) for key in rig.db)


def test_recipes_join_the_transaction_of_a_view(shop):
    app = shop.db.view("app/")
    orders = app.view("orders/", "json")
    queue, count, lock = Queue(app, "jobs/"), Counter(app, "count"), Lock(app, "lock")

    def order(is_locked):
        with orders.transaction() as txn:
            txn.put("1", {})
            queue.put(b"job", txn=txn)
            count.add(txn=txn)
            lock.require(txn)
            if not is_locked:
                lock.release()

    lock.acquire()
    with pytest.raises(LeaseLostError):
        order(is_locked=False)
    assert (len(queue), count.value, orders.count()) == (0, 0, 0)
    with lock:
        order(is_locked=True)
    job = queue.claim(timeout=0)
    orders.run_transaction(lambda txn: job.done(txn=txn))
    assert (len(queue), count.value, orders.count()) == (0, 1, 1)
    with MemoryDatabase() as other, other.view("app/").transaction() as txn:
        with pytest.raises(ValueError, match="another database"):
            queue.put(b"job", txn=txn)
        with pytest.raises(TypeError, match="nor a transaction"):
            Queue(txn, "jobs/")


def test_typed_jobs_are_stored_as_their_bytes(rig):
    queue = Queue(rig.db, b"q/", codec=codecs.json(Mail), tries_max=1)
    with pytest.raises(CodecError, match="nothing was written"):
        queue.put({"cc": "ada"})
    job_id = queue.put(Mail("ada"))
    assert rig.db[b"q/job/" + job_id] == b'{"to":"ada"}'
    job = queue.claim(timeout=0)
    assert job.data == Mail("ada")
    job.retry()
    assert queue.claim(timeout=0) is None
    assert list(queue.dead_letters()) == [(job_id, Mail("ada"))]


def test_a_job_that_does_not_decode_holds_up_no_other(rig):
    plain, typed = (Queue(rig.db, b"q/", codec=codec, tries_max=1) for codec in (None, "json"))
    job_id = plain.put(b"{")
    typed.put(None)
    with pytest.raises(CodecError, match=job_id.decode()):
        typed.claim(timeout=0)
    job = typed.claim(timeout=0)
    assert job.data is None
    job.done()
    rig.now_s += 61
    assert typed.claim(timeout=0) is None
    assert list(plain.dead_letters()) == [(job_id, b"{")]


def test_a_delayed_job_is_not_claimed_early(rig):
    queue = Queue(rig.db, b"q/", deadline=10_000)
    queue.put(b"last", delay=timedelta(minutes=10))
    queue.put(b"later", delay=100)
    queue.put(b"now")
    assert len(queue) == 3
    for passed_s, expected in [(0, b"now"), (98, None), (4, b"later"), (496, None), (4, b"last")]:
        rig.now_s += passed_s
        job = queue.claim(timeout=0)
        assert (job and (job.data, job.tries)) == (expected and (expected, 1))
        assert Queue(rig.db, b"q/").claim(timeout=0) is None


def test_many_delayed_jobs_hide_no_other(rig):
    queue = Queue(rig.db, b"q/", deadline=10_000)
    for _ in range(70):
        queue.put(b"late", delay=1000)
    queue.put(b"soon", delay=100)
    queue.put(b"now")
    assert queue.claim(timeout=0).data == b"now"
    rig.now_s += 102
    assert queue.claim(timeout=0).data == b"soon"


@pytest.mark.parametrize("size", [1, SLOW_COMMIT_BYTES])
def test_a_delay_counts_from_the_commit(shop, size):
    queue = Queue(shop.db, b"q/")
    with shop.db.transaction() as txn:
        queue.put(b"x" * size, txn=txn, delay=100)
        shop.now_s += 1000
    shop.now_s += 98
    assert queue.claim(timeout=0) is None
    shop.now_s += 4
    queue.claim(timeout=0).done()
    assert shop.db.count(prefix=b"q/due/") == 0


@pytest.mark.parametrize("delay", [-1, math.nan, math.inf, timedelta.max])
def test_an_impossible_delay_is_refused(rig, delay):
    with pytest.raises(ValueError, match="delay must be"):
        Queue(rig.db, b"q/").put(b"job", delay=delay)
    assert rig.db.count() == 0


@pytest.mark.parametrize("time", [datetime(2030, 1, 1), "60", None])
def test_a_time_of_another_type_is_named(time):
    with MemoryDatabase() as db:
        for call in (lambda: Queue(db, b"q/").put(b"job", delay=time), lambda: Lock(db, b"lock", ttl=time)):
            with pytest.raises(TypeError, match=f"seconds or a timedelta, not {type(time).__name__}"):
                call()


def test_a_tuple_is_refused_as_the_prefix_of_a_view_or_recipe():
    with MemoryDatabase() as db:
        view = db.view("t/", codecs.tuple_keys())
        for call in (view.view, lambda key: Queue(view, key)):
            with pytest.raises(TypeError, match="must be text or bytes, also where keys are tuples"):
                call(("web",))


async def test_an_asyncio_worker_in_a_view_wakes_for_a_delayed_job():
    async with AsyncMemoryDatabase() as db:
        view = db.view("app/", codecs.msgpack(Mail))
        queue = aio.Queue(view, "q/")
        async with aio.Lock(view, "lock"), view.transaction() as txn:
            await queue.put(Mail("ada"), txn=txn, delay=0.05)
        assert (await queue.claim()).data == Mail("ada")
        with pytest.raises(TypeError, match="not one for asyncio"):
            Queue(view, "q/")
