"""The synchronous client never waits for a thread that cannot answer: at the end of a process, or after interrupts."""

import asyncio
import gc
import os
import subprocess
import sys
import threading
import warnings
from typing import Any

import pytest

import flaredb
from flaredb import aio
from flaredb.client.core.steps import Background, KeepVersions, Wait
from flaredb.errors import ConnectionError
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
    "no thread can be started": "import _thread; _thread.start_new_thread = refuse; put(); put()",
}

PROGRAM = """
import atexit, sys, threading, weakref
import flaredb
main = threading.main_thread()
def put():
    db.put(b"bye", b"1")
    assert db.get(b"bye") == b"1"
    print("done")
def refuse(*_):
    raise RuntimeError("can't start new thread")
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


@pytest.mark.thorough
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
        with pytest.raises((ConnectionError, TimeoutError)):  # on a busy machine the first try may come too late
            db.get(b"k")
        yield db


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

def read_until_the_alarm():  # in the try itself, CPython leaves the loop's backward jump without a handler
    while signal.getitimer(signal.ITIMER_REAL)[0]:
        assert db.get(b"interrupted/1") == b"1"

db = flaredb.connect(sys.argv[1], timeout=60)
rows = {b"interrupted/%d" % number: b"%d" % number for number in range(3)}
db.put_many(rows)
done, pause, chance = False, threading.Event(), random.Random(1)
other = threading.Thread(target=beside, daemon=True)
other.start()
signal.signal(signal.SIGALRM, ring)
for _ in range(150):
    try:
        signal.setitimer(signal.ITIMER_REAL, chance.uniform(0.00001, 0.001))
        read_until_the_alarm()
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
