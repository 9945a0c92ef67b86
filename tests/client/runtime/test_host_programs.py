"""The client in programs that patch threads, sockets or clocks, or that close all their descriptors."""

import subprocess
import sys
from importlib.util import find_spec

import pytest

import flaredb
from tests.patience import HANG_S

pytestmark = pytest.mark.process

PRELUDE = """
import gc, os, random, signal, socket, sys, time
import flaredb
from flaredb.client.core.txn.commit import protocol
from flaredb.recipes import Lock, Queue

def connect():
    return flaredb.open(sys.argv[1], timeout=60)

def new_key():
    return b"host/" + os.urandom(8).hex().encode()

def use(db):
    key = new_key()
    with Lock(db, key + b"/lock"), db.watch(key, key + b"\\0") as watch:
        db.put(key, b"1", ttl=600)
        assert watch.next(60).value == b"1"
        assert watch.next(0.02) is None
        assert db.run_transaction(lambda txn: txn.increment(key), pessimistic=True) == 2
    jobs = Queue(db, key + b"/jobs")
    for number in range(5):
        jobs.put(b"%d" % number)
    assert [jobs.claim(timeout=60).data for _ in range(5)] == [b"%d" % number for number in range(5)]
"""

GREEN = """
protocol.LOCK_TTL_MS = protocol.TxnState.commit_ttl_ms = 3_600_000
db, keys, locks = connect(), [], []

def pessimistic():
    keys.append(key := new_key())
    with db.transaction(pessimistic=True) as txn:
        txn._operations.txn.attempt.lock_ttl_ms = 3_600_000
        txn.increment(key)

def locked():
    locks.append(lock := Lock(db, new_key(), ttl=3_600))
    with lock:
        pass

def work(call):
    chance, longest_s = random.Random(1), 0.02
    for _ in range(30):
        try:
            with green.Timeout(chance.uniform(0, longest_s)):
                call()
            longest_s *= 0.7
        except green.Timeout:
            longest_s *= 1.2

use(db)
for worker in [green.spawn(work, call) for call in (pessimistic, locked) * 2] + [green.spawn(use, db)]:
    worker.get() if green.__name__ == "gevent" else worker.wait()
assert not any(lock.holder() is not None for lock in locks)
with db.transaction(pessimistic=True) as txn:
    txn.lock(*keys)

class Garbage:
    def __del__(self):
        other = green.spawn(db.increment, new_key())
        finalized.extend((other.get() if green.__name__ == "gevent" else other.wait(), db.increment(new_key())))

def collect():
    cycle = [Garbage()]
    cycle.append(cycle)
    del cycle
    return gc.collect()
    yield

finalized = []
db._client._run(collect())
assert finalized == [1, 1]

def handler(*_):  # the hub runs it
    db.put(key, b"1")
    with flaredb.open(sys.argv[1].replace("127.0.0.1", "localhost"), timeout=60) as other:
        seen.append(other.increment(key))
    db.close()

key, seen = new_key(), []
signal.signal(signal.SIGALRM, handler)
signal.setitimer(signal.ITIMER_REAL, 0.02)
while not seen:
    time.sleep(0.1)
assert seen == [2]
"""

REAL_THREADS = """
import threading
db, lock, inside = connect(), new_key(), []

def hold():
    with db.transaction(pessimistic=True) as txn:  # the others wait for it without blocking this greenlet
        txn.lock(lock)
        green.sleep(0.02)
        txn.increment(lock)
    with Lock(db, lock + b"/lock"):
        inside.append(1)
        green.sleep(0.02)
        assert inside.pop() and not inside
    for _ in range(40):
        db.increment(lock)

def work():
    green.joinall([green.spawn(hold) for _ in range(3)] + [green.spawn(use, db)], raise_error=True)

thread = threading.Thread(target=lambda: [db.increment(lock) for _ in range(100)])
thread.start()
work()
thread.join()
assert db.get(lock) == b"223"

shared = Lock(db, new_key())

def share(txn):
    assert txn.get(lock) == b"223"
    with shared:
        green.sleep(0.01)

with db.transaction() as txn:
    green.joinall([green.spawn(share, txn) for _ in range(3)], raise_error=True)
descriptors = len(os.listdir("/dev/fd"))
for _ in range(20):
    with shared:
        pass
assert len(os.listdir("/dev/fd")) < descriptors + 10, "the threads of recipes have hubs"
db.close()
"""

FROZEN = """
db = connect()
use(db)
with Lock(db, new_key()), frozen("2020-01-01") as clock:
    use(db)
    with connect() as other, Lock(other, new_key()):
        use(other)
        clock.move_to("2040-01-01")
    try:
        flaredb.connect("127.0.0.1:1", timeout=0.1).get(b"k")
    except flaredb.errors.ConnectionError:
        pass
use(db)
db.close()
"""

DAEMON = """
db = connect()
use(db)
FORK
os.closerange(3, 1024)
pairs = [socket.socketpair() for _ in range(10)]
files = [os.open(os.devnull, os.O_WRONLY) for _ in range(10)]
before = [os.fstat(fd) for fd in (*files, *(end.fileno() for pair in pairs for end in pair))]
use(db)
db.close()
assert before == [os.fstat(fd) for fd in (*files, *(end.fileno() for pair in pairs for end in pair))]
for one, other in pairs:
    one.send(b"a"), other.send(b"b")
    assert (one.recv(9), other.recv(9)) == (b"b", b"a")
"""
DIRECT = """
from tests.client.direct_rig import is_warm

def use(db, is_first=[True]):
    key = new_key()
    while is_first and not is_warm(db, key):
        pass
    is_first.clear()
    db.put(key, b"1")
    assert db.increment(key) == int(db.get(key)) == 2
"""
FORKS = """
if child := fork():
    os._exit(os.waitstatus_to_exitcode(os.waitpid(child, 0)[1]))
"""

ENDED_GREENLET = """
from flaredb.client.core.steps import Background
def hit():
    raise KeyboardInterrupt  # as its handler does if the client's greenlet runs just then
    yield
def plan():
    yield Background(hit())
db, key = connect(), new_key()
with db.transaction(pessimistic=True) as txn:
    txn.put(key, b"1")
    try:
        db._client._run(plan())
    except KeyboardInterrupt:
        use(db)
    assert txn._operations.txn in db._client._core.txn.kept
    assert db._client._runner._thread.locals[db._client._core.txn]["local"].keeper.is_running, "it has heartbeats"
assert db.get(key) == b"1"
db.close()
"""

FIRST_CALL = """
db = connect()
loaded = set(sys.modules)
db.put(new_key(), b"1")
assert not [name for name in set(sys.modules) - loaded if "flaredb" in name], "a finalizer's call would wait for it"
"""

GEVENT = "from gevent import monkey; monkey.patch_all(); import gevent as green\n" + PRELUDE
PROGRAMS = {
    "gevent": GEVENT + GREEN,
    "gevent after the import": "import flaredb; flaredb.Client\n" + GEVENT + GREEN,
    "gevent and Ctrl-C": GEVENT + "green.get_hub().exception_stream = None" + ENDED_GREENLET,
    "gevent with real threads": GEVENT.replace("patch_all()", "patch_all(thread=False)") + REAL_THREADS,
    "eventlet": "import eventlet as green; green.monkey_patch()\n" + PRELUDE + GREEN,
    "freezegun": "from freezegun import freeze_time as frozen\n" + PRELUDE + FROZEN,
    "time_machine": "import time_machine; frozen = lambda at: time_machine.travel(at, tick=False)\n" + PRELUDE + FROZEN,
    "flaredb imports nothing in the first call": PRELUDE + FIRST_CALL,
    "os closes all descriptors": PRELUDE + DAEMON.replace("FORK", "time.sleep(0.1)"),
    "os closes the descriptor of a direct link": PRELUDE + DIRECT + DAEMON.replace("FORK", "time.sleep(0.01)"),
    "os forks a daemon": PRELUDE + "fork = os.fork" + DAEMON.replace("FORK", FORKS),
    "ctypes forks a daemon": PRELUDE + "import ctypes; fork = ctypes.PyDLL(None).fork" + DAEMON.replace("FORK", FORKS),
}
VARIANTS = ("gevent after the import", "eventlet", "time_machine", "os forks a daemon", "ctypes forks a daemon")


@pytest.mark.parametrize(
    "name", [pytest.param(name, marks=[pytest.mark.nightly] * (name in VARIANTS)) for name in PROGRAMS]
)
def test_program(name, shared_cluster):
    if not find_spec(name.split()[0]):
        pytest.skip("needs the extra dev")
    arguments = [sys.executable, "-W", "ignore", "-c", PROGRAMS[name], shared_cluster.url]
    ran = subprocess.run(arguments, capture_output=True, text=True, timeout=HANG_S)
    assert (ran.returncode, ran.stderr) == (0, "")


LAST_FINALIZER = """
import os, sys
import flaredb

class Last:
    def __del__(self, write=os.write, exists=flaredb.errors.KeyExistsError):
        self.db.increment(b"host/last")
        try:
            self.db.run_transaction(lambda txn: txn.insert(b"host/last", b""), pessimistic=True)
        except exists:
            write(1, self.db.get(b"host/last"))

last = Last()
last.db = flaredb.open(sys.argv[1], timeout=20)
last.db.put(b"host/last", b"1")
"""


@pytest.mark.parametrize("where", ["cluster", "directory"])
@pytest.mark.thorough
def test_a_finalizer_uses_a_database_when_nothing_can_be_imported_any_more(where, shared_cluster, tmp_path):
    address = shared_cluster.url if where == "cluster" else tmp_path / "db"
    ran = subprocess.run([sys.executable, "-c", LAST_FINALIZER, address], capture_output=True, timeout=HANG_S)
    flaredb.open(address).close()  # waits for a directory's servers to end
    assert (ran.stdout, ran.stderr) == (b"2", b"")
