"""The library leaves alone what belongs to the whole process."""

import subprocess
import sys

import pytest

from flaredb import pytest_plugin
from tests.patience import HANG_S

PROGRAM = """
import asyncio, csv, dataclasses, decimal, gc, locale, logging, multiprocessing, os, random, resource, signal, socket
import sys, threading, warnings

def state():
    loggers = [logging.root, *(logging.getLogger(name) for name in list(logging.root.manager.loggerDict))]
    os.umask(umask := os.umask(0))
    return {
        "logging": (logging.getLoggerClass(), logging.getLogRecordFactory(), logging.getLevelNamesMapping()),
        "levels": [(each.name, each.level) for each in loggers if each.level or not each.propagate],
        "handlers": [it for each in loggers for it in each.handlers if not isinstance(it, logging.NullHandler)],
        "warnings": (warnings.filters[:], warnings.showwarning),
        "signals": [signal.getsignal(number) for number in signal.valid_signals()],
        "signal delivery": (signal.pthread_sigmask(signal.SIG_BLOCK, ()), signal.set_wakeup_fd(-1)),
        "asyncio": (asyncio.get_event_loop_policy(), asyncio.get_event_loop(), sys.get_asyncgen_hooks()),
        "event loop": (loop.get_exception_handler(), loop.get_task_factory()),
        "gc": (gc.isenabled(), gc.get_threshold(), gc.get_freeze_count()),
        "threads": (sys.getswitchinterval(), threading.stack_size(), sys.getrecursionlimit()),
        "hooks": (sys.excepthook, sys.unraisablehook, threading.excepthook, sys.gettrace(), sys.getprofile()),
        "imports": (sys.path[:], sys.meta_path[:]),
        "aliases": [
            name for name, module in list(sys.modules.items())
            if getattr(module, "__name__", "").startswith("flaredb") and not name.startswith("flaredb")
        ],
        "libraries with registries": sys.modules.keys() & {"grpc", "prometheus_client", "opentelemetry", "boto3"},
        "environment": (dict(os.environ), os.getcwd(), umask, resource.getrlimit(resource.RLIMIT_NOFILE)),
        "defaults": (socket.getdefaulttimeout(), csv.field_size_limit(), multiprocessing.get_start_method(True)),
        "numbers": (random.getstate(), repr(decimal.getcontext()), locale.setlocale(locale.LC_ALL)),
    }

def check():
    changed = [name for name, value in state().items() if value != before[name]]
    assert not changed, changed

asyncio.set_event_loop(loop := asyncio.new_event_loop())
before = state()

import flaredb, flaredb.aio
from flaredb.recipes import Lock, Queue
from flaredb.testing import Cluster, MemoryDatabase

@dataclasses.dataclass
class Price:
    id: int
    amount: decimal.Decimal

def use(db):
    with db, Lock(db, b"lock"), db.watch(b"k", b"l") as watch:
        db.run_transaction(lambda txn: txn.put(b"k", b"v", ttl=600), pessimistic=True)
        assert watch.next(60).value == b"v"
        jobs = Queue(db, b"jobs")
        jobs.put(b"job")
        assert jobs.claim(timeout=60).data == b"job"
        db.table("prices", Price, key="id").put(Price(1, decimal.Decimal("0.1")))
        check()

async def use_asyncio(where):
    async with flaredb.aio.open(where, timeout=60) as db:
        await db.put(b"k", b"w")
"""
USES = {
    "a directory": """
use(MemoryDatabase())
db = flaredb.open("shop", timeout=60)
loop.run_until_complete(use_asyncio("shop"))
use(db)
""",
    "a test cluster": """
with Cluster(stores=1, split_keys=["m"], partitions=True) as cluster:
    use(flaredb.open(cluster.url, timeout=60))
    cluster.heal()
""",
}


@pytest.mark.process
@pytest.mark.parametrize("name", ["a directory", pytest.param("a test cluster", marks=pytest.mark.thorough)])
def test_settings_of_the_process_stay_as_they_are(name, tmp_path):
    arguments = [sys.executable, "-c", PROGRAM + USES[name] + "check()"]
    ran = subprocess.run(arguments, cwd=tmp_path, capture_output=True, text=True, timeout=HANG_S)
    assert ran.returncode == 0, ran.stderr


def test_the_pytest_plugin_has_only_fixtures_with_our_name():
    """It is loaded wherever FlareDB is installed."""
    members = vars(pytest_plugin).items()
    defined = [name for name, member in members if getattr(member, "__module__", "") == pytest_plugin.__name__]
    assert "flaredb_database" in defined
    assert [name for name in defined if not name.lstrip("_").startswith("flaredb_")] == []
