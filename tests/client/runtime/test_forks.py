"""A client that was used before a fork works in both processes, and the child leaves the parent's business alone."""

import os
import subprocess
import sys

import pytest

from flaredb.testing import Cluster
from tests.marks import quick_first
from tests.patience import HANG_S

pytestmark = [pytest.mark.process, pytest.mark.skipif(not hasattr(os, "fork"), reason="there is no fork")]

PRELUDE = """
import asyncio, os, sys, threading, traceback
import flaredb
from flaredb import Database  # an import in one thread can block a child that another forks
from flaredb.errors import ForkError

def in_child(work, fork=os.fork):
    pid = fork()
    if not pid:
        try:
            work()
        except BaseException:
            traceback.print_exc()
            os._exit(1)
        os._exit(0)
    assert os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1]) == 0

def is_refused(call):
    try:
        call()
    except ForkError:
        return True

def uses(key=b"fork/k"):
    value = os.urandom(8)
    db.put(key, value)
    assert db.get(key) == value
    Database(db).run_transaction(lambda txn: txn.put(key + b"/txn", value))

def sockets():
    links = [os.path.realpath(f"/proc/self/fd/{name}").rpartition("/")[2] for name in os.listdir("/proc/self/fd")]
    return {link for link in links if link.startswith("socket:")}

db = flaredb.connect(sys.argv[1], timeout=60)
"""

PROGRAMS = {
    "before and after the first call": """
in_child(uses)
uses()
in_child(lambda: (uses(), in_child(uses), uses(), db.close()))
in_child(db.close)
uses()
""",
    "the child has none of the parent's sockets": """
before = sockets()
uses()
def check():
    assert sockets() <= before
in_child(check)
""",
    "while other threads are in calls": """
def busy(number):
    while not done:
        uses(b"fork/%d" % number)
done = False
threads = [threading.Thread(target=busy, args=[number]) for number in range(3)]
for thread in threads:
    thread.start()
    for _ in range(3):
        in_child(uses)
done = True
for thread in threads:
    thread.join()
""",
    "without Python's hooks, as uWSGI does": """
import ctypes, time
uses()
db.close()
db = flaredb.connect(sys.argv[1], timeout=60)
# A thread that is just ending may hold a part of Python's global lock, which only the hooks would renew.
while sys.platform == "linux" and len(os.listdir("/proc/self/task")) > 1:
    time.sleep(0.001)
in_child(uses, ctypes.PyDLL(None).fork)
""",
    "a direct link stays the parent's, also in the middle of a write": """
from tests.client.direct_rig import holding, is_warm
db, key, before, children = flaredb.open(sys.argv[1], timeout=60), b"fork/" + os.urandom(8), sockets(), []
while not is_warm(db, key):
    pass
def child():
    assert sockets() <= before
    while not is_warm(db, key + b"/child"):
        pass
in_child(child)
while not children:
    db.put(key, b"0")
    with holding("request", lambda: children.append(os.fork())):
        is_child = is_refused(lambda: db.increment(key))
if children == [0]:
    os._exit(0 if is_child else 1)
assert (is_child, os.waitpid(children[0], 0)[1], db.get(key)) == (None, 0, b"1")
""",
    "random ids differ": """
uses()
reader, writer = os.pipe()
def tell():
    os.write(writer, flaredb.Database(db).transaction()._operations.txn.id.encode())
in_child(tell), in_child(tell), tell()
assert len({os.read(reader, 16) for _ in range(3)}) == 3
""",
    "transactions stay the parent's": """
for pessimistic in (False, True):
    flaredb.Database(db).run_transaction(lambda txn: txn.delete(b"fork/open"))
    txn = flaredb.Database(db).transaction(pessimistic=pessimistic)
    txn.put(b"fork/open", b"1")
    def meddle():
        assert is_refused(lambda: txn.get(b"fork/other")) and is_refused(txn.commit)
    in_child(meddle)
    in_child(lambda: (txn.rollback(), uses(), db.close()))
    with flaredb.Database(db).snapshot() as snapshot:
        assert snapshot.get(b"fork/open") is None
    txn.commit()
    assert flaredb.Database(db).run_transaction(lambda txn: txn.get(b"fork/open")) == b"1"
""",
    "locks and places stay the parent's": """
from flaredb.recipes import LeaseLostError, Lock, Semaphore
for data in (db, flaredb.open(sys.argv[1], timeout=60)):
    for make in (lambda: Lock(data, b"fork/lock", ttl=60), lambda: Semaphore(data, b"fork/places", 1, ttl=60)):
        held = make()
        def meddle():
            assert not getattr(held, "is_held", False)
            if data is not db:
                try:
                    held.require(data.transaction())
                except LeaseLostError:
                    pass
                else:
                    assert False
            held.release()
        def wait():
            assert not held.acquire(timeout=0)
        with held:
            in_child(meddle)
            assert not make().acquire(timeout=0)
            in_child(wait)
            reader, writer = os.pipe()
            if not (waiter := os.fork()):
                os.close(writer)
                os.read(reader, 1)
                with held:
                    pass
                os._exit(0)
        os.write(writer, b"!")
        assert os.waitpid(waiter, 0)[1] == 0
""",
    "a child that ends the ordinary way": """
with flaredb.Database(db).transaction(pessimistic=True) as txn:
    txn.put(b"fork/open", b"2")
    if not (pid := os.fork()):
        uses()
        sys.exit()
    assert os.waitpid(pid, 0)[1] == 0
uses()
""",
    "multiprocessing": """
import multiprocessing
uses()
with multiprocessing.get_context("fork").Pool(2) as pool:
    pool.map(uses, [b"fork/%d" % number for number in range(6)])
uses()
""",
    "a lock stays the parent's": """
from flaredb.recipes import Lock
lock = Lock(db, b"fork/lock", ttl=600, name="parent")
with lock:
    in_child(lambda: lock.__exit__(SystemExit, SystemExit(), None))
    assert lock.holder() == "parent"
def takes():
    with lock:
        pass
in_child(takes)
assert lock.holder() is None
""",
    "the asyncio client": """
from flaredb import aio
other, loop = aio.connect(sys.argv[1], timeout=60), asyncio.new_event_loop()
async def uses_other():
    await other.put(b"fork/aio", b"%d" % os.getpid())
    assert await other.get(b"fork/aio") == b"%d" % os.getpid()
loop.run_until_complete(uses_other())
in_child(lambda: asyncio.run(uses_other()))
loop.run_until_complete(uses_other())
loop.run_until_complete(other.close())
""",
}


def run(program: str, cluster: Cluster) -> None:
    arguments = [sys.executable, "-W", "ignore", "-c", program, cluster.address]
    ran = subprocess.run(arguments, capture_output=True, text=True, timeout=HANG_S)
    assert (ran.returncode, ran.stderr) == (0, "")


@pytest.mark.parametrize("program", quick_first(4, PROGRAMS.values()), ids=PROGRAMS)
def test_fork(program: str, shared_cluster: Cluster) -> None:
    run(PRELUDE + program, shared_cluster)


GREENLETS = """
import gevent
from flaredb.client.core.steps import Wait

def slow():
    yield Wait(60_000)

uses()
waiting = gevent.spawn(is_refused, lambda: db._run(slow()))
gevent.sleep(0.01)
assert asyncio._get_running_loop() is None, "Django would refuse to serve"
gevent.joinall([gevent.spawn(uses, b"fork/%d" % number) for number in range(20)], raise_error=True)

def child():
    uses()
    assert waiting.get(), "greenlets survive a fork"

in_child(child)
waiting.kill()
with gevent.Timeout(0.01, False):
    db._run(slow())
uses()
"""


def test_greenlets(shared_cluster: Cluster) -> None:
    pytest.importorskip("gevent")
    run("from gevent import monkey; monkey.patch_all()\n" + PRELUDE + GREENLETS, shared_cluster)
