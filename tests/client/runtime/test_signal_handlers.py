"""The writes of a thread have one order, also those of its signal handlers, and whichever path sends them."""

import math
import secrets
import signal
import threading
from contextlib import contextmanager
from dataclasses import dataclass
from itertools import count
from unittest import mock

import pytest

import flaredb
from flaredb.client.core.steps import AskStore
from flaredb.client.core.txn.commit import conditional
from flaredb.client.core.txn.guesses import Guess
from flaredb.client.interface.threads import whole
from flaredb.client.runtime.driver import Driver
from flaredb.client.txn.cores import txn_core
from flaredb.local.waiting import wait_until
from flaredb.model.outcomes import Cause, NotSent
from flaredb.recipes import Queue
from flaredb.rpc.direct_links import DirectLink
from tests.client.direct_rig import LISTS, Exit, at_bytecode, direct, holding, prepare_list  # noqa: F401
from tests.patience import HANG_S

# ruff: noqa: F811

pytestmark = pytest.mark.process

DIRECT_WRITES = {
    "put": lambda db, key: db.put(key, b"1"),
    "delete": lambda db, key: db.delete(key),
    "put_many": lambda db, key: db.put_many({key: b"1", key + b"!": b"1"}),
    "delete_many": lambda db, key: db.delete_many([key, key + b"!"]),
    "add": lambda db, key: db.add(key, 1),
    "increment": lambda db, key: db.increment(key),
    "append": lambda db, key: db.append(key, b"1"),
    "get_and_set": lambda db, key: db.get_and_set(key, b"1"),
    "compare_and_swap": lambda db, key: db.compare_and_swap(key, b"0", b"1"),
    "expire": lambda db, key: db.expire(key, 3_600),
    "guess": lambda db, key: db._write_if(Guess({key: b"1"}, {key + b"!": None}), None, None),
    "view": lambda db, key: db.view(key[:1], codec="json").put(key[1:].decode(), 1),
}
"""Each changes the value 0."""


def _commit(db, key):
    with db.transaction() as txn:
        txn.put_many({b"A" + key: b"1", key: b"1"})


OTHER_WRITES = {
    "two regions": lambda db, key: db.put_many({b"A" + key: b"1", key: b"1"}),
    "transaction": _commit,
    "delete_range": lambda db, key: db.delete_range(prefix=key),
}


@pytest.fixture
def key():
    return b"handlers/" + secrets.token_hex(4).encode()


@pytest.fixture
def db(shared_cluster, direct, key):
    """Its key has the value 0."""
    with flaredb.open(shared_cluster.url, timeout=HANG_S) as db:
        direct.warm(db, key)
        yield db


def settle(db):
    """Wait until no write is under way."""
    runner, running = db._client._runner, txn_core(db._client._core).running
    assert wait_until(lambda: not runner.in_flight and db.new_id() and running.is_empty(), HANG_S)


def strides(name, quick, thorough):
    marks = {quick: (), thorough: pytest.mark.thorough, 1: pytest.mark.nightly}
    return [pytest.param(name, stride, marks=mark) for stride, mark in marks.items() if stride]


# ---------------------------------------------------------------- at any point


@pytest.mark.parametrize(
    ("name", "stride"),
    [*strides("put", 97, 7), *(each for name in [*DIRECT_WRITES][1:] for each in strides(name, 0, 53))]
    + [each for name in ("two regions", "delete_range") for each in strides(name, 0, 53)],
)
def test_a_handler_that_writes_and_raises_has_the_last_word(name, stride, db, direct, key):
    def stop():
        db.put(key, b"0")
        raise SystemExit if name == "view" else Exit  # a codec's ValueError is a CodecError

    write = (DIRECT_WRITES | OTHER_WRITES)[name]
    for number in count(0, stride):
        direct.warm(db, key)
        moved = direct.moved
        if at_bytecode(number, lambda: write(db, key), stop) is None:
            if name in OTHER_WRITES or direct.moved == moved:  # or it has taken the shorter way of the general path
                break
            continue
        settle(db)
        assert (db.get(key), db.ttl(key)) == (b"0", math.inf), number
    assert number > 300


@dataclass
class Worker:
    id: int
    state: str


@pytest.mark.parametrize(("name", "stride"), strides("insert", 0, 53))
def test_a_handler_has_the_last_word_on_a_row_that_is_being_inserted(name, stride, db, direct, key):
    def stop():
        workers.put(Worker(number, "stopped"))
        raise SystemExit  # a ValueError of a record's class would be a CodecError

    workers = db.view(key + b"/").table("workers", Worker, key="id", indexes={"state": "state"})
    for number in (-2, -1):
        workers.insert(Worker(number, "stopped"))
    for number in count(0, stride):
        direct.warm(db, key)
        moved = direct.moved
        if at_bytecode(number, lambda n=number: getattr(workers, name)(Worker(n, "running")), stop) is None:
            is_direct = direct.moved == moved
            workers.delete(number)
            if is_direct:
                break
        settle(db)
    assert not workers.index("state").count("running")
    assert {worker.state for worker in workers.scan()} == {"stopped"}


@pytest.mark.parametrize(("name", "stride"), strides("increment", 97, 11))
def test_a_write_goes_on_after_a_handler_that_writes_and_returns(name, stride, db, direct, key):
    results = []
    for number in count(0, stride):
        direct.warm(db, key)
        results.clear()
        moved = direct.moved
        if at_bytecode(number, lambda: results.append(db.increment(key)), lambda: db.add(key, 10)):
            assert (results[0] in (1, 11), db.get(key)) == (True, b"11"), number
        elif direct.moved == moved:
            break
    assert not db._client._runner.in_flight


@pytest.mark.parametrize(("name", "stride"), [each for name in LISTS for each in strides(name, 197, 23)])
def test_a_list_goes_on_after_a_handler_that_reads_and_writes(name, stride, db, direct, key):
    (read, expected), results = prepare_list(name, db, direct, key), []

    def note():
        results.append(read())

    for number in count(0, stride):
        assert wait_until(lambda: direct.is_direct(read), HANG_S)
        results.clear()
        if not at_bytecode(number, note, lambda: (db.put(key, b"1"), note())):
            break
        assert results == [expected, expected], number
    assert number > 300


# ---------------------------------------------------------------- while the write waits


def test_a_recipe_in_a_handler_follows_the_write(db, direct, key):
    """Recipes make their writes from another thread."""

    def stop():
        whole(db.put, key, b"stopped")
        raise Exit

    with holding("request", stop) as late, pytest.raises(Exit):
        db.put(key, b"running")
    assert late.has_begun
    settle(db)
    assert db.get(key) == b"stopped"


def test_a_queue_in_a_handler_settles_the_write_of_its_thread(db, direct, key):
    queue, seen = Queue(db, key + b"/"), []

    def cancel():
        queue.cancel(job_id)
        seen.append(db.get(key))

    job_id = queue.put(b"job")
    direct.warm(db, key)
    with holding("request", cancel):
        db.put(key, b"1")
    assert seen == [b"1"], "the recipe's call has made an I/O thread settle the write"


@contextmanager
def delayed_first_step(handler):
    """At the client's next request a signal lets the caller run ``handler``. A while later, that request fails."""
    perform, main, delayed = Driver.perform, threading.get_ident(), []

    def delay(driver, step, run):
        if delayed or not isinstance(step, AskStore):
            return perform(driver, step, run)
        delayed.append(run)
        signal.pthread_kill(main, signal.SIGUSR1)
        return driver.call_later(200, lambda _: run.answered(NotSent("the test says so", Cause.STORE_SLOW)))

    before = signal.signal(signal.SIGUSR1, lambda *_: handler())
    try:
        with mock.patch.object(Driver, "perform", delay), mock.patch("flaredb.client.runtime.direct.BESIDE_MAX", -1):
            yield
    finally:
        signal.signal(signal.SIGUSR1, before)
    assert delayed


def linger():
    """Like a handler that drains a pool. The interrupted write has time for its retry, and no condition shows that."""
    threading.Event().wait(0.4)


def stopping(client, key):
    def stop():
        client.put(key, b"stopped")
        linger()
        raise Exit

    return stop


@pytest.mark.thorough
@pytest.mark.parametrize("name", ["put", *OTHER_WRITES])
def test_a_retry_on_the_general_path_does_not_overwrite_the_handler(name, db, key):
    """A range is read before its commit begins, so that is not known yet when the handler writes."""
    with delayed_first_step(stopping(db, key)), pytest.raises(Exit):
        (DIRECT_WRITES | OTHER_WRITES)[name](db, key)
    settle(db)
    assert db.get(key) == b"stopped"


@pytest.mark.thorough
def test_a_commit_waits_for_its_caller_only_if_that_has_written_its_keys(db, key):
    with delayed_first_step(lambda: (db.put(key, b"beat"), linger(), seen.append(db.get(key)))):
        seen = []
        db.delete_range(prefix=key)
    assert (seen, db.get(key)) == ([b"beat"], None)

    def wait_for_delete():
        db.put(b"A" + key, b"beat")
        assert wait_until(lambda: db.get(key) is None, HANG_S)

    db.put(key, b"0")
    with delayed_first_step(wait_for_delete):
        db.delete_range(prefix=key)


@pytest.mark.thorough
def test_a_second_signal_cannot_hide_that_the_write_was_given_up(db, key):
    def raise_both():
        signal.pthread_sigmask(signal.SIG_BLOCK, both)
        for each in both:
            signal.raise_signal(each)
        signal.pthread_sigmask(signal.SIG_UNBLOCK, both)

    both, before = {signal.SIGINT, signal.SIGUSR2}, signal.signal(signal.SIGUSR2, lambda *_: stopping(db, key)())
    try:
        with delayed_first_step(raise_both), pytest.raises((Exit, KeyboardInterrupt)):
            db.put(key, b"running")
    finally:
        signal.signal(signal.SIGUSR2, before)
    settle(db)
    assert db.get(key) == b"stopped"


def test_a_recipe_in_a_handler_follows_the_recipe_that_it_has_interrupted():
    def slow():
        signal.pthread_kill(main, signal.SIGUSR1)
        assert has_begun.wait(HANG_S)
        threading.Event().wait(0.05)
        done.append("interrupted")

    main, has_begun, done = threading.get_ident(), threading.Event(), []
    before = signal.signal(signal.SIGUSR1, lambda *_: (has_begun.set(), whole(done.append, "handler")))
    try:
        whole(slow)
    finally:
        signal.signal(signal.SIGUSR1, before)
    assert done == ["interrupted", "handler"]


def test_a_child_that_a_handler_forks_does_not_wait_for_the_recipe_of_its_parent(monkeypatch):
    def slow():
        signal.pthread_kill(main, signal.SIGUSR1)
        assert has_ended.wait(HANG_S)

    def as_child(*_):
        with monkeypatch.context() as patch:
            patch.setattr("os.getpid", lambda: 0)
            whole(has_ended.set)

    main, has_ended, before = threading.get_ident(), threading.Event(), signal.signal(signal.SIGUSR1, as_child)
    try:
        whole(slow)
    finally:
        signal.signal(signal.SIGUSR1, before)


@pytest.mark.thorough
def test_a_raw_write_is_not_retried_after_that_of_the_handler(shared_cluster, key):
    with flaredb.connect(shared_cluster.address, timeout=HANG_S) as raw:
        raw.get(key)
        with delayed_first_step(stopping(raw, key)), pytest.raises(Exit):
            raw.put(key, b"running")
        assert raw.get(key) == b"stopped"
        with delayed_first_step(lambda: raw.put(key, b"beat")):
            raw.put(key, b"running")
        assert raw.get(key) == b"running"


def test_a_handler_does_not_wait_for_a_write_of_another_key(db, direct, key, shared_cluster):
    def beat():
        db.put(key + b"/beat", b"1")
        holder.rollback()

    with flaredb.open(shared_cluster.url, timeout=HANG_S) as other, other.transaction(pessimistic=True) as holder:
        holder.lock(key)
        with delayed_first_step(beat):
            db.put(key, b"1")
    assert db.get_many([key, key + b"/beat"]) == [b"1", b"1"]


# ---------------------------------------------------------------- slow handlers


def test_a_response_counts_although_a_handler_has_had_the_write_repeated(db, direct, key):
    """The repetition gets no response."""
    perform, kept = Driver.perform, []

    def keep(driver, step, run):
        if isinstance(step, AskStore) and step.command.primary == key:
            kept.append(lambda: driver.loop.call_soon_threadsafe(perform, driver, step, run))
        else:
            perform(driver, step, run)

    def beat():
        with mock.patch.object(Driver, "perform", keep):
            db.put(key + b"/beat", b"1")
        held.link._poll = held._real

    with holding("response", beat, quiet_ms=HANG_S * 1000) as held:
        assert db.increment(key) == 1
    kept[0]()
    assert db.increment(key) == 2


@pytest.mark.parametrize("uses_client", [False, True])
@pytest.mark.parametrize(("call", "result"), [("get", b"0"), ("increment", 1)])
def test_a_response_that_has_arrived_counts_after_a_long_handler(
    call, result, uses_client, db, direct, key, monkeypatch
):
    """Python's ``poll`` returns nothing, without looking again, if a handler has run for longer than its timeout."""
    ask, interrupted = DirectLink.ask, []

    class LongHandler:
        def __init__(self, link, due_ms):
            self._link, self._real, self._due_ms = link, link._poll, due_ms

        def poll(self, _timeout_ms):
            self._link._poll = self._real
            assert self._real.poll(HANG_S * 1000)
            interrupted.append(self._link._now_ms() < self._due_ms)
            assert wait_until(lambda: self._link._now_ms() > self._due_ms, HANG_S)
            if uses_client:
                db.put(key + b"/beat", b"1")
            return []

    def interrupted_ask(link, request, *more):
        if not interrupted:
            link._poll = LongHandler(link, request.due_ms)
        return ask(link, request, *more)

    monkeypatch.setattr(conditional, "WAITING_LEFT_MS", 0)  # or a write with little time would ask PD first
    for timeout in (0.1 * 2**tries for tries in count()):
        direct.warm(db, key)
        interrupted.clear()
        with mock.patch.object(DirectLink, "ask", interrupted_ask):
            try:
                found = getattr(db, call)(key, timeout=timeout)
            except flaredb.ClientError as error:
                found = error
        if interrupted == [True]:  # or the machine is too slow for this timeout
            break
    assert found == result
