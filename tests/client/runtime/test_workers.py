"""Real servers of workers, with an application that has used its client at import."""

import os
import signal
import socket
import subprocess
import sys
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from http.client import HTTPConnection
from importlib.util import find_spec
from pathlib import Path

import pytest

from flaredb.local.waiting import wait_until
from flaredb.testing import Cluster
from tests.marks import quick_first
from tests.patience import HANG_S

pytestmark = [
    pytest.mark.process,
    pytest.mark.skipif(not all(map(find_spec, ("gunicorn", "celery", "gevent"))), reason="needs the extra dev"),
]

SHOP = """
import os, flaredb

db = flaredb.connect(os.environ["SHOP_CLUSTER"], timeout=60)
db.put(b"workers/importer", b"%d" % os.getpid())
flaredb.Database(db).run_transaction(lambda txn: txn.put(b"workers/count", b"0"))

def count():
    def add(txn):
        txn.put(b"workers/count", b"%d" % (number := int(txn.get_for_update(b"workers/count")) + 1))
        return number
    number = flaredb.Database(db).run_transaction(add, pessimistic=True)
    db.put(b"workers/by/%d" % number, b"%d" % os.getpid())
    return number

def site(environ, start_response):
    body = b"%d" % count()
    start_response("200 OK", [("Content-Length", str(len(body)))])
    return [body]
"""

JOBS = """
import celery, shop

app = celery.Celery(broker="memory://")
count = app.task(shop.count, name="count")
for _ in range(12):
    count.delay()
"""


@contextmanager
def serving(folder: Path, cluster: Cluster, *words: str, fds: tuple[int, ...] = ()) -> Iterator[None]:
    """Run a server, and check that twelve transactions have counted, in other processes than the importing one."""
    (folder / "shop.py").write_text(SHOP)
    (folder / "jobs.py").write_text(JOBS)
    env = {**os.environ, "SHOP_CLUSTER": cluster.address, "HOME": str(folder), "XDG_RUNTIME_DIR": str(folder)}
    with cluster.connect() as db, open(folder / "log", "w") as log:
        db.delete_range(prefix=b"workers/by/")
        server = subprocess.Popen(
            [sys.executable, "-m", *words], cwd=folder, env=env, stdout=log, stderr=log, pass_fds=fds, process_group=0
        )
        try:
            yield
            wait_until(lambda: len(list(db.scan(prefix=b"workers/by/"))) == 12 or server.poll() is not None, HANG_S)
        finally:
            if words[0] == "celery":  # its pool can wait for ever for the lock of a child that it has just ended
                os.killpg(server.pid, signal.SIGKILL)
            else:
                server.terminate()
            server.wait(HANG_S)
        said = (folder / "log").read_text()
        workers = dict(db.scan(prefix=b"workers/by/"))
        assert set(workers) == {b"workers/by/%d" % number for number in range(1, 13)}, said
        assert db.get(b"workers/importer") not in workers.values()
        assert "Traceback" not in said


@pytest.mark.parametrize("kind", quick_first(1, ["sync", "gthread", "gevent"]))
def test_gunicorn_with_preload(kind: str, shared_cluster: Cluster, tmp_path: Path) -> None:
    def visit(_number: int) -> int:
        connection = HTTPConnection(*listener.getsockname(), timeout=HANG_S)
        try:
            connection.request("GET", "/")
            return int(connection.getresponse().read())
        finally:
            connection.close()

    with socket.create_server(("127.0.0.1", 0)) as listener:
        threads = "4" if kind == "gthread" else "1"
        words = ("--preload", "-w", "2", "-k", kind, "--threads", threads, "-b", f"fd://{listener.fileno()}")
        with (
            serving(tmp_path, shared_cluster, "gunicorn", *words, "shop:site", fds=(listener.fileno(),)),
            ThreadPoolExecutor(4) as pool,
        ):
            assert sorted(pool.map(visit, range(12))) == list(range(1, 13))


@pytest.mark.thorough
def test_celery_with_its_prefork_pool(shared_cluster: Cluster, tmp_path: Path) -> None:
    words = ("-P", "prefork", "-c", "2", "--max-tasks-per-child", "4", "--prefetch-multiplier", "6")
    with serving(tmp_path, shared_cluster, "celery", "-A", "jobs", "worker", *words):
        pass
