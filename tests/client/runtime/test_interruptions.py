"""Ctrl-C, gevent.Timeout and cancellation leave no lock behind, and lose no rows of a scan."""

import asyncio
import secrets
import signal
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, nullcontext, suppress
from itertools import count
from unittest import mock

import pytest

import flaredb
from flaredb import aio
from flaredb._sync.recipes import lease
from flaredb.client.core.txn.commit import protocol
from flaredb.client.core.txn.state import transaction
from flaredb.client.runtime import runner
from flaredb.client.runtime.plan_driver import PlanRun
from flaredb.client.txn.performer import TxnPerformer
from flaredb.errors import ClosedError
from flaredb.local.waiting import wait_until
from flaredb.recipes import Lock, Semaphore
from flaredb.rpc.kv import KvLink
from flaredb.txn.commands import PessimisticLock, Prewrite
from tests.client.runtime.test_reentrance import blocked
from tests.patience import HANG_S

pytestmark = pytest.mark.process

HOUR_MS = 3_600_000


class Interrupt(BaseException):
    pass


@pytest.fixture
def db(shared_cluster, monkeypatch):
    """A lock that it leaves behind outlasts the test."""
    monkeypatch.setattr(protocol, "LOCK_TTL_MS", HOUR_MS)
    monkeypatch.setattr(protocol.TxnState, "commit_ttl_ms", HOUR_MS)
    with flaredb.open(shared_cluster.url, timeout=HANG_S) as db:
        yield db


@pytest.fixture
def key():
    return b"interruptions/" + secrets.token_hex(4).encode()


def begin(db):
    txn = db.transaction(pessimistic=True)
    txn._operations.txn.attempt.lock_ttl_ms = HOUR_MS
    return txn


@contextmanager
def interrupted_at(kind, monkeypatch):
    """Interrupt the caller when the first request of this kind is to be sent. The block's value sends it, late."""
    take, held = TxnPerformer.take, []

    def hold(performer, step, run):
        if held or not isinstance(getattr(step, "command", None), kind):
            take(performer, step, run)
            return
        run_type = type("Sent", (type(run),), {"__slots__": (), "is_given_up": lambda _run: False})
        run.__class__ = run_type
        held.append(lambda: performer._driver.loop.call_soon_threadsafe(take, performer, step, run))
        signal.pthread_kill(threading.main_thread().ident, signal.SIGUSR1)

    def interrupt(*_):
        raise Interrupt

    monkeypatch.setattr(TxnPerformer, "take", hold)
    before = signal.signal(signal.SIGUSR1, interrupt)
    try:
        yield held
    finally:
        signal.signal(signal.SIGUSR1, before)


def is_free(db, key):
    with db.transaction(pessimistic=True) as txn:
        txn.lock(key)
    return True


def test_a_lock_that_is_granted_after_the_rollback_is_released(db, key, monkeypatch):
    ended = threading.Event()
    with interrupted_at(PessimisticLock, monkeypatch) as held, pytest.raises(Interrupt), begin(db) as txn:
        txn.put(key, b"1")
    assert is_free(db, key), "the rollback has arrived"
    give_up = PlanRun._give_up
    monkeypatch.setattr(PlanRun, "_give_up", lambda run: (give_up(run), ended.set()))
    held[0]()
    assert ended.wait(HANG_S)
    assert is_free(db, key)


def test_an_interrupted_commit_goes_on(db, key, monkeypatch):
    with interrupted_at(Prewrite, monkeypatch) as held, pytest.raises(Interrupt), begin(db) as txn:
        txn.put(key, b"1")
    held[0]()
    assert is_free(db, key)
    assert db.get(key) == b"1"


@pytest.mark.parametrize("in_fallback", [False, True])
def test_the_next_write_follows_an_interrupted_one(db, key, monkeypatch, in_fallback):
    thread = blocked(db) if in_fallback else nullcontext()
    with thread, interrupted_at(Prewrite, monkeypatch) as held, pytest.raises(Interrupt):
        db.put(key, b"1")
    db.put(key + b"/other", b"")
    with pytest.raises(TimeoutError, match="has given up"):
        db.put(key, b"0", timeout=0.05)
    held[0]()
    db.append(key, b"2")
    assert db.get(key) == b"12"


RAW_WRITES = [
    lambda raw, key, timeout=None: raw.get_and_set(key, b"1", timeout=timeout),
    lambda raw, key, timeout=None: raw.put_many({b"A" + key: b"", key: b"1"}, timeout=timeout),
    lambda raw, key, timeout=None: raw.delete_range(key, key + b"/", timeout=timeout),
]


@pytest.mark.parametrize("first", RAW_WRITES)
def test_a_raw_write_is_not_sent_before_a_cancelled_one_has_its_response(shared_cluster, key, first, monkeypatch):
    async def test():
        async with aio.connect(shared_cluster.url, timeout=HANG_S) as raw:
            await raw.put_many({b"A" + key: b"", key: b""})
            held, sent = [], KvLink.sent
            monkeypatch.setattr(KvLink, "sent", lambda link: sent(link) + held)
            with mock.patch.object(KvLink, "send", lambda _link, call, _is_limited: held.append(call)):
                task = asyncio.create_task(first(raw, key))
                await asyncio.sleep(0)
            task.cancel()
            for second in RAW_WRITES[::2]:
                with pytest.raises(TimeoutError):
                    await second(raw, key, 0.02)
            await raw.put(key + b"/", b"")
            await raw.put(key, b"", cf="write")
            assert await raw.get(key) == b""
            last = asyncio.create_task(raw.put(key, b"2"))
            await asyncio.sleep(0)
            while held:
                held.pop().answered(None)
            await last

    asyncio.run(test())


def test_a_commit_that_is_interrupted_in_the_fallback_goes_on(db, key, monkeypatch):
    with blocked(db), interrupted_at(Prewrite, monkeypatch) as held, pytest.raises(Interrupt), begin(db) as txn:
        txn.put(key, b"1")
    db.ping()
    held[0]()
    assert is_free(db, key)
    assert db.get(key) == b"1"


@pytest.mark.parametrize("end", ["commit", "rollback"])
def test_an_end_that_never_reaches_the_io_thread_frees_the_locks(end, db, key):
    def interrupt(*_):
        raise Interrupt

    txn = begin(db)
    txn.put(key, b"1")
    with mock.patch.object(runner.Runner, "_offer", interrupt), pytest.raises(Interrupt):
        getattr(txn, end)()
    assert is_free(db, key)
    assert txn._operations.txn.phase is transaction.Phase.ROLLED_BACK


def test_a_transaction_that_is_dropped_frees_its_locks(db, key):
    begin(db).put(key, b"1")
    assert is_free(db, key)
    assert db.get(key) is None


@pytest.mark.parametrize("make", [Lock, lambda *given, ttl: Semaphore(*given, 1, ttl=ttl)], ids=["Lock", "Semaphore"])
@pytest.mark.parametrize("when", ["acquire", "release"])
def test_recipes_free_what_an_interrupted_call_has_taken(make, when, db, key, monkeypatch):
    holder = make(db, key, ttl=3_600)
    if when == "release":
        holder.acquire()
    with interrupted_at(Prewrite, monkeypatch) as held:
        late = threading.Timer(0.1, lambda: wait_until(lambda: held, HANG_S) and held[0]())
        late.start()
        with pytest.raises(Interrupt):
            getattr(holder, when)()
    late.join()
    assert is_free(db, key)
    next_one = make(db, key, ttl=3_600)
    assert next_one.acquire(timeout=0)
    next_one.release()


@pytest.mark.parametrize("make", [Lock, lambda *given, ttl: Semaphore(*given, 1, ttl=ttl)], ids=["Lock", "Semaphore"])
def test_recipes_free_what_they_get_after_a_second_interruption(make, db, key, monkeypatch):
    has_left, is_taken, occupy = threading.Event(), threading.Event(), lease.Lease.take_any

    def interrupt(*_):
        if sys._getframe(1).f_code.co_qualname == "whole.<locals>.finish" and not has_left.is_set() and next(sent) < 2:
            raise Interrupt

    def occupy_late(*arguments):
        while not has_left.wait(0.01):
            signal.pthread_kill(threading.main_thread().ident, signal.SIGUSR1)
        result = occupy(*arguments)
        is_taken.set()
        return result

    sent, before = count(), signal.signal(signal.SIGUSR1, interrupt)
    monkeypatch.setattr(lease.Lease, "take_any", occupy_late)
    try:
        with pytest.raises(Interrupt):
            make(db, key, ttl=3_600).acquire()
    finally:
        has_left.set()
        assert is_taken.wait(HANG_S)
        signal.signal(signal.SIGUSR1, before)
    assert wait_until(lambda: not db.get(key) and not db.get(key + b"/0"), HANG_S)


def test_recipes_leave_no_thread_in_the_programs_list(db, key):
    before = set(threading.enumerate())
    with Lock(db, key):
        pass
    assert wait_until(lambda: set(threading.enumerate()) <= before, HANG_S)


def interrupt_at(number, work, spared=()):
    """Raise at one of the places where signal handlers run: a function begins, or one in C has returned.

    Returns the exception, which keeps all objects of the work alive; None if the work has fewer places.
    """
    places = count()

    def profile(frame, event, _argument):
        caller = frame
        while caller.f_code is not work.__code__:
            if caller.f_back is None or caller.f_code.co_name in ("__del__", "remove", "_remove"):
                return  # an exception in a finalizer is ignored
            caller = caller.f_back
        if event == "c_return" or (event == "call" and frame.f_code.co_qualname not in spared):
            if next(places) == number:
                raise Interrupt

    sys.setprofile(profile)
    try:
        work()
    except Interrupt as error:
        return error
    finally:
        sys.setprofile(None)
    return None


@pytest.mark.thorough
@pytest.mark.parametrize("kind", ["with", "run_transaction"])
def test_a_transaction_frees_its_locks_wherever_it_is_interrupted(kind, db, key):
    def put(txn):
        txn._operations.txn.attempt.lock_ttl_ms = HOUR_MS
        txn.put(key, b"1")

    def work():
        if kind == "run_transaction":
            return db.run_transaction(put, pessimistic=True)
        with db.transaction(pessimistic=True) as txn:
            return put(txn)

    work()
    for number in count():
        if not (_kept := interrupt_at(number, work, ["Transaction.__exit__"] if kind == "with" else [])):
            break
        assert is_free(db, key)
    assert number > 50


@pytest.mark.thorough
@pytest.mark.parametrize("make", [Lock, lambda *given, ttl: Semaphore(*given, 1, ttl=ttl)], ids=["Lock", "Semaphore"])
def test_a_recipe_is_free_wherever_it_is_interrupted(make, db, key):
    holder = make(db, key, ttl=3_600)
    entries = ["Lock.__exit__", "Lock.release", "Semaphore.__exit__", "Semaphore.release", "whole"]

    def work():
        with holder:
            pass

    with ThreadPoolExecutor(1) as pool:
        for number in count():
            if not interrupt_at(number, work, entries):
                break
            assert pool.submit(holder.acquire, 0).result(HANG_S), number
            holder.release()
    assert number > 50


def test_a_scan_goes_on_after_an_interruption(db, key):
    rows = {key + b"/%05d" % number: b"" for number in range(2_000)}
    db.put_many(rows)
    wait, interrupted = runner.Runner.wait, set()

    def wait_and_interrupt(self, call, *arguments):
        wait(self, call, *arguments)
        if call not in interrupted:
            interrupted.add(call)
            raise Interrupt

    scan, found = db.scan(prefix=key, keys_only=True), []
    with mock.patch.object(runner.Runner, "wait", wait_and_interrupt):
        for _ in range(20):
            with suppress(Interrupt):
                found.extend(scan)
    assert len(interrupted) > 1
    assert found == list(rows)


def test_a_scan_that_may_have_lost_a_page_says_so(db, key):
    def begin_and_interrupt(*arguments):
        begin(*arguments)
        raise Interrupt

    scan, begin = db.scan(prefix=key), runner.Runner.begin
    with mock.patch.object(runner.Runner, "begin", begin_and_interrupt), pytest.raises(Interrupt):
        next(scan)
    with pytest.raises(ClosedError, match="interrupted"):
        next(scan)


async def test_a_scan_goes_on_after_a_cancellation(shared_cluster, key):
    rows = {key + b"/%05d" % number: b"" for number in range(2_000)}
    async with aio.open(shared_cluster.url, timeout=HANG_S) as db:
        await db.put_many(rows)
        scan, found = db.scan(prefix=key, keys_only=True), []

        async def read():
            async for each in scan:
                found.append(each)

        while True:
            task = asyncio.create_task(read())
            await asyncio.sleep(0)
            if not task.cancel():
                break
            await asyncio.wait([task])
        await task
    assert found == list(rows)
