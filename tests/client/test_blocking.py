"""The synchronous client never waits for a loop that cannot answer.

At the end of a process, after interrupts, in signal handlers, on the loop's own thread.
"""

from __future__ import annotations

import asyncio
import contextlib
import gc
import os
import subprocess
import sys
import threading
import warnings
from collections.abc import Callable
from typing import Any

import pytest

import flaredb
from flaredb import aio
from flaredb.client import runner
from flaredb.client.core.steps import Background, KeepVersions, Wait
from flaredb.errors import ConnectionError, UndeterminedError, WrongLoopError
from flaredb.local.waiting import wait_until
from flaredb.rpc.pd import PdClient
from flaredb.testing import Cluster
from tests.patience import HANG_S

NOBODY = "127.0.0.1:1"

LAST_CALLS = {
    "a last write": "db.get(b'a'); atexit.register(put)",
    "functions registered before the first call": "atexit.register(put); db.get(b'a')",
    "the first call at all": "atexit.register(put)",
    "close": "atexit.register(lambda: print('done')); atexit.register(db.close); db.get(b'a')",
    "a finalizer": "weakref.finalize(db, print, 'closed'); atexit.register(put); db.get(b'a')",
    "a thread that begins late": "threading.Thread(target=lambda: (main.join(), put())).start()",
    "a daemon thread in the middle of a call": (
        "threading.Thread(target=lambda: [db.put(b'beat', b'') for _ in iter(int, 1)], daemon=True).start(); put()"
    ),
    "a module's object is deleted": "s = Session(); db.get(b'a')",
}

PROGRAM = """
import atexit, sys, threading, weakref
import flaredb
main = threading.main_thread()
def put():
    db.put(b"bye", b"1")
    assert db.get(b"bye") == b"1"
    print("done")
class Session:
    def __del__(self):
        put()
db = flaredb.connect(sys.argv[1], timeout=60)
"""


@pytest.mark.process
@pytest.mark.parametrize("code", LAST_CALLS.values(), ids=LAST_CALLS)
def test_last_calls_of_a_process(code: str, shared_cluster: Cluster) -> None:
    arguments = [sys.executable, "-W", "ignore", "-c", PROGRAM + code, shared_cluster.address]
    ran = subprocess.run(arguments, capture_output=True, text=True, timeout=HANG_S)
    assert (ran.returncode, ran.stderr) == (0, "")
    assert "done" in ran.stdout


def test_a_first_call_that_is_too_late_says_so() -> None:
    code = f"""
import flaredb
db = flaredb.connect("{NOBODY}")
class Session:
    def __del__(self):
        try:
            db.get(b"k")
        except Exception as error:
            print(error)
session = Session()
"""
    ran = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, timeout=HANG_S)
    assert "the interpreter is shutting down" in ran.stdout, ran


@pytest.fixture
def db() -> Any:
    with flaredb.connect(NOBODY, timeout=0.05) as db:
        with pytest.raises(ConnectionError):
            db.get(b"k")
        yield db


def test_a_call_on_the_loops_own_thread_is_refused(db: flaredb.Client) -> None:
    """Python may run a finalizer or a logging handler there."""
    seen: list[Any] = []
    called = threading.Event()

    def call() -> None:
        for work in (lambda: db.get(b"k"), db.close):
            try:
                seen.append(work())
            except Exception as error:
                seen.append(type(error))
        called.set()

    db._runner._loop.call_soon_threadsafe(call)
    assert called.wait(HANG_S)
    assert seen == [WrongLoopError, None], "a call is refused, closing does not wait"


INTERRUPTED = """
import random, signal, sys, threading, flaredb

class Alarm(eval(sys.argv[2])):
    pass

def ring(*_):
    raise Alarm

def beside():
    while not done:
        db.put(b"beside", b"1")
        pause.wait(0.01)

db = flaredb.connect(sys.argv[1], timeout=60)
rows = {b"interrupted/%d" % number: b"%d" % number for number in range(3)}
db.put_many(rows)
done, pause, chance = False, threading.Event(), random.Random(1)
other = threading.Thread(target=beside)
other.start()
signal.signal(signal.SIGALRM, ring)
for _ in range(150):
    try:
        signal.setitimer(signal.ITIMER_REAL, chance.uniform(0.00001, 0.001))
        while signal.getitimer(signal.ITIMER_REAL)[0]:
            assert db.get(b"interrupted/1") == b"1"
        pause.wait(5)  # the signal is on its way
        print("lost")
    except Alarm:
        pass
    assert db.get_dict(rows) == rows
    assert db.get(b"interrupted/2") == b"2"
done = True
other.join()
db.close()
"""


@pytest.mark.process
@pytest.mark.parametrize("kind", ["KeyboardInterrupt", "TimeoutError"])
def test_a_signal_handler_may_raise_anywhere(kind: str, shared_cluster: Cluster) -> None:
    """Its error reaches the caller, the next call is right, and the writes of another thread do not suffer."""
    arguments = [sys.executable, "-W", "ignore", "-c", INTERRUPTED, shared_cluster.address, kind]
    ran = subprocess.run(arguments, capture_output=True, text=True, timeout=HANG_S)
    assert (ran.returncode, ran.stdout, ran.stderr) == (0, "", "")


@pytest.mark.process
def test_a_call_within_a_call(shared_cluster: Cluster) -> None:
    """As a signal handler or a finalizer makes it, while its thread holds the client's connections."""

    def plan() -> Any:
        yield from db._operations.put(b"outer", b"1", None, None, None, None)
        db.put(b"inner", b"2")
        return (yield from db._operations.get(b"inner", None, None))

    def at_first() -> Any:
        db.put(b"inner", b"3")
        return (yield from db._operations.get(b"inner", None, None))

    def works(call: Callable[[], Any], value: bytes) -> bool:
        with contextlib.suppress(WrongLoopError):  # the background thread had the turn
            assert db._run(call()) == value
            return True
        return False

    with shared_cluster.connect() as db:
        assert wait_until(lambda: works(plan, b"2"), HANG_S)
        assert wait_until(lambda: works(at_first, b"3"), HANG_S)


@pytest.mark.process
def test_a_lone_caller_needs_no_other_thread(shared_cluster: Cluster) -> None:
    def plan() -> Any:
        yield from db._operations.get(b"k", None, None)
        return threading.get_ident()

    with shared_cluster.connect() as db:
        assert wait_until(lambda: db._run(plan()) == threading.get_ident(), HANG_S)


def test_plans_in_the_background_go_on_between_calls(db: flaredb.Client) -> None:
    ended = threading.Event()

    def later() -> Any:
        yield Wait(20)
        ended.set()

    def plan() -> Any:
        yield Background(later())

    for _ in range(5):
        ended.clear()
        db._run(plan())
        assert ended.wait(HANG_S)


def test_a_blocked_loop_ends_calls(db: flaredb.Client, monkeypatch: pytest.MonkeyPatch) -> None:
    """A logging handler that runs on the loop may wait for a lock that the caller holds."""
    monkeypatch.setattr(runner, "LOOK_S", 0.01)
    release, blocked = threading.Event(), threading.Event()

    def block() -> None:
        blocked.set()
        release.wait(HANG_S)

    db._runner._loop.call_soon_threadsafe(block)
    assert blocked.wait(HANG_S)
    try:
        with pytest.raises(UndeterminedError, match="has been blocked"):
            db.get(b"k")
    finally:
        release.set()


def open_sockets(port: str) -> int:
    """How many connections of this process lead to a port of this machine."""
    wanted = f":{int(port):04X}"
    with open("/proc/self/net/tcp") as lines:
        inodes = {line.split()[9] for line in lines if line.split()[2].endswith(wanted)}
    links = []
    for name in os.listdir("/proc/self/fd"):
        try:
            links.append(os.readlink(f"/proc/self/fd/{name}"))
        except OSError:  # closed meanwhile
            continue
    return sum(f"socket:[{inode}]" in links for inode in inodes)


@pytest.mark.process
@pytest.mark.skipif(not sys.platform.startswith("linux"), reason="counts sockets in /proc")
def test_clients_that_are_dropped_free_their_sockets(shared_cluster: Cluster) -> None:
    """As a program does that makes one for each web request."""
    pd_port = shared_cluster.address.rpartition(":")[2]
    before = open_sockets(pd_port)
    with warnings.catch_warnings(record=True) as warned:
        warnings.simplefilter("always", ResourceWarning)
        for _ in range(5):
            flaredb.connect(shared_cluster.address, timeout=60).get(b"k")
        gc.collect()
    assert sum("was not closed" in str(warning.message) for warning in warned) == 5
    assert wait_until(lambda: open_sockets(pd_port) <= before, HANG_S)


@pytest.mark.process
@pytest.mark.skipif(not sys.platform.startswith("linux"), reason="counts sockets in /proc")
async def test_asyncio_clients_that_are_dropped_free_their_sockets(shared_cluster: Cluster) -> None:
    pd_port = shared_cluster.address.rpartition(":")[2]
    before = open_sockets(pd_port)
    with warnings.catch_warnings():
        warnings.simplefilter("ignore", ResourceWarning)
        for _ in range(3):
            await aio.connect(shared_cluster.address, timeout=60).get(b"k")
        gc.collect()
    async with asyncio.timeout(HANG_S):
        while open_sockets(pd_port) > before:
            await asyncio.sleep(0.01)


@pytest.mark.parametrize("step", [object(), KeepVersions("reader", 1, 60, 0)], ids=["at once", "in a task"])
def test_an_unexpected_error_on_the_loop_reaches_the_caller(step: Any, monkeypatch: pytest.MonkeyPatch) -> None:
    """Whatever raises it: the caller would wait for ever."""

    async def refuse(*_args: object) -> int:
        raise ZeroDivisionError

    monkeypatch.setattr(PdClient, "update_service_safe_point", refuse)
    errors: list[BaseException] = []

    def plan() -> Any:
        yield step

    with flaredb.connect(NOBODY) as db:

        def call() -> None:
            try:
                db._run(plan())
            except (AssertionError, ZeroDivisionError) as error:
                errors.append(error)

        caller = threading.Thread(target=call, daemon=True)
        caller.start()
        caller.join(HANG_S)
    assert len(errors) == 1
