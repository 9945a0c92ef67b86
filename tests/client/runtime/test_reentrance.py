"""Signal handlers, finalizers and logging handlers may call the client, close it, or wait for a thread that uses it."""

import gc
import logging
import re
import secrets
import signal
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path

import pytest

import flaredb
from flaredb.client.core.steps import Background, Wait
from flaredb.client.core.txn.locking import keepalive
from flaredb.client.runtime import collector, io_thread, poll_loop, runner, thread_context
from flaredb.errors import ClosedError, ConnectionError, TimeoutError, UndeterminedError, WrongLoopError
from flaredb.local.waiting import wait_until
from flaredb.model.timestamps import Offset
from flaredb.recipes import Lock
from tests.patience import HANG_S

pytestmark = pytest.mark.process


@pytest.fixture
def db(shared_cluster):
    with flaredb.open(shared_cluster.url, timeout=HANG_S) as db:
        db.ping()
        yield db


@pytest.fixture
def key():
    return b"reentrance/" + secrets.token_hex(4).encode()


def in_thread(work):
    with ThreadPoolExecutor(1) as pool:
        return pool.submit(work).result(HANG_S)


def in_finalizer(db, work):
    """The outcome of ``work`` in a __del__ method that the collector runs on the I/O thread, within a plan."""
    outcome = []

    class Garbage:
        def __del__(self):
            try:
                outcome.append(work())
            except Exception as error:
                outcome.append(error)

    def plan():
        garbage = Garbage()
        garbage.cycle = garbage
        del garbage
        gc.collect(1)
        # That does nothing while another thread is collecting, and misses an object that has just become old.
        wait_until(lambda: outcome or (gc.collect() and outcome), HANG_S)
        return
        yield

    db._client._fetch_events(plan(), None)
    return outcome[0]


def in_signal_handler(db, work):
    """The outcome of ``work`` in a handler that has interrupted a call. That call ends only after the handler."""
    outcome = []

    def plan():
        signal.pthread_kill(threading.main_thread().ident, signal.SIGUSR1)
        while not outcome:
            yield Wait(1)

    before = signal.signal(signal.SIGUSR1, lambda *_: outcome.append(work()))
    try:
        db._client._run(plan())
    except ClosedError:
        pass
    finally:
        signal.signal(signal.SIGUSR1, before)
    return outcome[0]


@contextmanager
def blocked(db):
    """Keep the I/O thread in a finalizer."""
    has_begun, may_end = threading.Event(), threading.Event()
    with ThreadPoolExecutor(1) as pool:
        ended = pool.submit(in_finalizer, db, lambda: (has_begun.set(), may_end.wait(HANG_S)))
        assert has_begun.wait(HANG_S)
        try:
            yield
        finally:
            may_end.set()
        ended.result(HANG_S)


def use(db, key):
    db._client.put(key, b"raw")
    assert db._client.get_many([key]) == [db._client.get(key)] == [b"raw"]
    db.put(key, b"1")
    with Lock(db, key + b".lock"):
        db.run_transaction(lambda txn: txn.increment(key), pessimistic=True)
    return [value for _, value in db.scan(key, key + b"\0")]


INTERRUPTERS = pytest.mark.parametrize("interrupter", [in_finalizer, in_signal_handler])


@INTERRUPTERS
def test_it_may_call_the_client(interrupter, db, key):
    assert interrupter(db, lambda: use(db, key)) == [b"2"]
    assert use(db, key) == [b"2"]


@INTERRUPTERS
def test_it_may_wait_for_a_thread_that_uses_the_client(interrupter, db, key):
    assert interrupter(db, lambda: in_thread(lambda: use(db, key))) == [b"2"]


@INTERRUPTERS
def test_it_may_commit_a_transaction_that_began_before(interrupter, db, key):
    txn = db.transaction(pessimistic=True)
    txn.put(key, b"1")
    assert interrupter(db, txn.commit) is None
    assert db.get(key) == b"1"


@INTERRUPTERS
@pytest.mark.parametrize("by", [lambda close: close(), in_thread], ids=["itself", "by a thread"])
def test_it_may_close_the_client(interrupter, by, db):
    threads = list(db._client._runner._threads.values())
    assert interrupter(db, lambda: by(db.close)) is None
    with pytest.raises(ClosedError):
        db.get(b"k")
    assert wait_until(lambda: all(thread.has_ended for thread in threads), HANG_S)


def test_the_collector_closes_the_descriptors_of_a_loop():
    """The traceback of an interrupted call can make them part of a cycle."""
    cycle = [poll_loop._Waker()]
    cycle.append(cycle)
    with cycle[0].reader.dup() as reader:
        del cycle
        gc.collect()
        assert reader.recv(1) == b""


def running(work):
    """A plan that returns the result of ``work``."""
    return work()
    yield


def thread_of_a_call(db):
    return db._client._run(running(thread_context.current.get))


@pytest.mark.parametrize("missing", [30, 200])
def test_a_call_goes_on_during_the_finalizers_of_a_collection_that_was_nearly_due(missing, db, key):
    """On the I/O thread they would hold it up for all their calls together, which can be longer than its timeout."""
    has_begun, has_ended, threads = threading.Event(), threading.Event(), []

    class Ticket:
        def __del__(self):
            has_begun.set()
            db.delete(key)
            if (thread := thread_context.current.get()) is None:
                assert has_ended.wait(HANG_S)
            threads.append(thread)

    def plan():
        objects = [set() for _ in range(40)]
        while not has_begun.is_set():
            yield Wait(100)
            objects.append(set())
        has_ended.set()

    db.delete(key)
    gc.collect()
    tickets = [Ticket() for _ in range(20)]
    tickets.append(tickets)
    del tickets
    call = io_thread.SubmittedPlan(plan(), threading.Lock())
    _ballast = [set() for _ in range(gc.get_threshold()[0] - gc.get_count()[0] - missing)]
    db._client._runner._offer(call, False)
    assert call.lock.acquire(timeout=HANG_S)
    assert wait_until(lambda: len(threads) == 20, HANG_S)
    assert threads == [None] * 20


def test_a_collection_runs_no_python_code_that_could_swallow_ctrl_c():
    (callback,) = [each for each in gc.callbacks if collector.__name__ in repr(each)]
    events = []
    sys.setprofile(lambda _frame, event, _argument: events.append(event))
    callback("start", {})
    callback("stop", {})
    sys.setprofile(None)
    assert "call" not in events


def test_a_busy_thread_keeps_its_calls(db, monkeypatch):
    checks, reacts, thread = [], runner._reacts, thread_of_a_call(db)
    monkeypatch.setattr(runner, "_reacts", lambda *given: checks.append(None) or reacts(*given))
    busy = db._client._begin(running(lambda: wait_until(lambda: len(checks) > 10, HANG_S)))
    assert thread_of_a_call(db) is thread
    assert busy.result()


def test_calls_share_one_fallback_which_ends_with_the_finalizer(db):
    thread = thread_of_a_call(db)
    (fallback,) = in_finalizer(db, lambda: {thread_of_a_call(db), in_thread(lambda: thread_of_a_call(db))})
    assert fallback is not thread
    assert wait_until(lambda: fallback.has_ended, HANG_S)
    assert thread_of_a_call(db) is thread


def test_a_finalizer_outside_a_collection_may_call_and_wait_too(db, key, monkeypatch):
    monkeypatch.setattr(runner, "MISSED_FOR_FALLBACK", 3)
    for work in (lambda: in_thread(lambda: use(db, key)), lambda: use(db, key)):
        assert db._client._runner.run(running(work), None, is_pinned=True) == [b"2"]


def test_the_fallback_shares_only_what_changes_in_a_single_step(db, key):
    def state():
        db.put(key, b"1")
        cores = (db._client._core, db._client._core.txn)
        return db._client._run(running(lambda: [(name, getattr(core, name)) for core in cores for name in vars(core)]))

    own = state()
    with blocked(db):
        shared = [(name, value) for (name, value), (_, other) in zip(own, state(), strict=True) if value is other]
    names = {name for name, value in shared if not (value is None or isinstance(value, int | tuple) or callable(value))}
    of_transactions = {"_client", "needs", "features", "kept", "running", "spare", "stable_keys"}
    assert names == {"options", "read_window", "rng", "strain", "txn", *of_transactions}


def test_a_transaction_of_the_fallback_has_heartbeats_and_a_barrier_there_and_afterwards(db, key, monkeypatch):
    senders = {"_send_beat": set(), "_set_barrier": set()}

    def record(name):
        send = getattr(keepalive, name)
        monkeypatch.setattr(keepalive, name, lambda *a: senders[name].add(thread_context.current.get()) or send(*a))

    for name in senders:
        record(name)
    monkeypatch.setattr(keepalive, "RENEWAL_MS", 500)
    thread = thread_of_a_call(db)
    with db.transaction(pessimistic=True) as txn:
        with blocked(db):
            txn.put(key, b"1")
            assert wait_until(lambda: all(senders.values()), HANG_S)
        assert wait_until(lambda: all(thread in each for each in senders.values()), HANG_S)
    assert db.get(key) == b"1"


def test_the_fallback_leaves_the_io_thread_its_own_view_of_pd(db, key):
    db.put(key, b"1")
    before = dict(vars(db._client._core.txn.local))
    with blocked(db):
        db.put(key, b"2")
    assert "pd_news" in before
    assert vars(db._client._core.txn.local) == before


def test_the_fallback_knows_how_far_timestamps_are_ahead(db, key):
    db.put(key, b"1", ttl=3_600)
    with db.snapshot() as snapshot:
        db._client._runner._thread._driver.pd.offset = Offset(60_000, int(time.time() * 1000))
        rows = list(snapshot.scan_with_expiry(prefix=key))
        with blocked(db):
            assert list(snapshot.scan_with_expiry(prefix=key)) == rows


def test_timeouts_hold_while_the_thread_is_blocked(db, key, monkeypatch):
    monkeypatch.setattr(runner, "MISSED_MAX", 3)
    may_end = threading.Event()

    def plan():
        may_end.wait(HANG_S)
        yield Wait(1)

    with db.watch(prefix=key) as watch:
        with blocked(db), pytest.raises(TimeoutError, match="was blocked"):
            watch.next(0.01)
        db.put(key, b"1")
        assert watch.next(HANG_S).key == key
    try:
        with pytest.raises(UndeterminedError, match="was blocked"):
            db._client._run(plan(), 0.01)
    finally:
        may_end.set()


def test_a_write_that_timed_out_on_a_blocked_thread_does_not_commit_afterwards(db, key, monkeypatch):
    monkeypatch.setattr(runner, "MISSED_MAX", 3)
    db.put(key, b"old")
    may_go_on, has_ended = threading.Event(), threading.Event()
    put = db._operations.put(key, b"late", None, None, None, 0.01)

    def plan():
        may_go_on.wait(HANG_S)
        try:
            yield from put
        finally:
            has_ended.set()

    try:
        with pytest.raises(UndeterminedError, match="was blocked"):
            db._client._run(plan(), 0.01)
    finally:
        may_go_on.set()
    assert has_ended.wait(HANG_S)
    assert db.get(key) == b"old"


def test_every_call_tells_its_timeout(db, key, monkeypatch):
    timeouts, run, begin = set(), runner.Runner.run, runner.Runner.begin
    monkeypatch.setattr(runner.Runner, "run", lambda *a, **k: timeouts.add(round(a[2] or 0)) or run(*a, **k))
    monkeypatch.setattr(runner.Runner, "begin", lambda *a: timeouts.add(round(a[2] or 0)) or begin(*a))
    for data in (db, db._client):
        data.put(key, b"1", timeout=77)
        data.increment(key, timeout=77)
        data.get_many([key], timeout=77)
        data.count(prefix=key, timeout=77)
        assert list(data.scan(prefix=key, timeout=77))
    with db.transaction(pessimistic=True, timeout=77) as txn:
        txn.put(key, b"2")
        assert list(txn.scan(prefix=key))
    with db.snapshot(timeout=77) as snapshot:
        snapshot.get(key)
    assert timeouts == {77}


def test_a_finalizer_on_the_thread_of_watches_cannot_wait_for_one(db, key):
    with db.watch(prefix=key) as watch:
        assert isinstance(in_finalizer(db, lambda: watch.next(0)), WrongLoopError)


def test_a_transaction_that_is_in_a_call_lets_other_threads_time_out(db, key):
    with db.transaction(timeout=0.05) as txn, txn._order.alone(), pytest.raises(TimeoutError, match="another call"):
        in_thread(lambda: txn.put(key, b"1"))


class ToDatabase(logging.Handler):
    def __init__(self, db, prefix):
        super().__init__()
        self.db, self.prefix = db, prefix

    def emit(self, record):
        self.db.put(self.prefix + record.getMessage().encode(), b"")


def test_a_logging_handler_may_write_while_the_client_logs(shared_cluster, key, caplog):
    """The handler's lock is held during its call, and hpack logs each header of a new connection."""
    caplog.set_level(logging.DEBUG)

    def logs():
        logging.getLogger("flaredb.rpc.pd").warning("from the client")
        yield Wait(1)

    def plan():
        yield Background(logs())

    with flaredb.open(shared_cluster.url, timeout=HANG_S) as db:
        handler = ToDatabase(db, key)
        logging.root.addHandler(handler)
        try:
            logging.getLogger("program").info("first")
            with handler.lock:
                db._client._run(plan())
            assert wait_until(lambda: key + b"from the client" in db, HANG_S)
        finally:
            logging.root.removeHandler(handler)
        assert list(db.keys(key)) == [key + b"first", key + b"from the client"]


def test_the_clients_warnings_still_reach_handlers(caplog):
    with flaredb.connect("127.0.0.1:1", timeout=0.05) as db, pytest.raises(ConnectionError):
        db.get(b"k")
    assert wait_until(lambda: "reaching PD failed" in caplog.text, HANG_S)


def test_all_loggers_of_io_threads_are_listed():
    top = Path(flaredb.__file__).parent
    paths = [path for folder in ("client", "rpc", "security") for path in (top / folder).rglob("*.py")]
    names = {
        named or ".".join(path.relative_to(top.parent).with_suffix("").parts)
        for path in paths
        for named in re.findall(r'getLogger\((?:__name__|"(flaredb\.[\w.]+)")\)', path.read_text())
    }
    only_of_stores = {"flaredb.rpc.order_refusals", "flaredb.rpc.pd_heartbeats"}
    assert names - only_of_stores == set(thread_context.LOGGERS)


def test_a_finalizer_on_the_fallback_does_not_wait_for_the_blocked_thread(db, key, monkeypatch):
    monkeypatch.setattr(runner, "MISSED_FOR_FALLBACK", sys.maxsize)
    db.put(key, b"v")
    run = db._client._run
    assert run(running(lambda: run(running(lambda: db.get(key))))) == b"v"
