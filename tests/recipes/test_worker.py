"""The guide's worker runs as it is written, also beside a worker of the last release."""

import os
import signal
import subprocess
import sys
from contextlib import contextmanager

import pytest

import flaredb
from flaredb.local.waiting import wait_until
from flaredb.recipes import Queue
from flaredb.testing import Cluster
from tests.docs.blocks import blocks_of
from tests.patience import HANG_S
from tests.releases.commits import LAST, environment_of
from tests.tidy.sources import ROOT

pytestmark = pytest.mark.process

(WORKER,) = (block.text for block in blocks_of(ROOT / "docs" / "recipes.md") if block.how.endswith("test_worker.py"))
PAYMENT = {"account": "ada", "cents": 1}


@pytest.fixture
def cluster():
    with Cluster(stores=1) as cluster:
        yield cluster


@contextmanager
def worker(cluster, ending=signal.SIGTERM, **environment):
    with subprocess.Popen(
        [sys.executable, "-c", WORKER], env=os.environ | environment | {"FLAREDB_URL": cluster.url}
    ) as process:
        try:
            yield
            process.send_signal(ending)
            assert process.wait(HANG_S) == 0
        finally:
            process.kill()


def test_it_retries_and_leaves_no_claim_when_it_is_stopped(cluster):
    with flaredb.open(cluster.url, timeout=HANG_S) as db:
        queue = Queue(db, b"payments/", codec="json")
        db.put(b"balance/ada", b"frozen")
        failing = queue.put(PAYMENT)
        with worker(cluster):
            assert wait_until(lambda: queue.reason(failing), HANG_S)
            db.delete(b"balance/ada")
            assert wait_until(lambda: not len(queue), HANG_S)
            db.run_transaction(lambda txn: [queue.put(PAYMENT, txn=txn) for _ in range(500)])
            assert wait_until(lambda: len(queue) < 500, HANG_S)
        stats = queue.stats()
        assert (stats.running, stats.ready + int(db.get(b"balance/ada"))) == (0, 501)


@pytest.mark.parametrize("ending", [signal.SIGTERM, signal.SIGINT])
def test_it_can_be_stopped_while_it_waits(cluster, ending):
    with flaredb.open(cluster.url, timeout=HANG_S) as db, worker(cluster, ending):
        queue = Queue(db, b"payments/", codec="json")
        queue.put(PAYMENT)
        assert wait_until(lambda: not len(queue), HANG_S)


@pytest.mark.thorough
def test_a_worker_of_the_last_release_does_exactly_the_jobs_that_are_not_cancelled(cluster, tmp_path):
    with flaredb.open(cluster.url, timeout=HANG_S) as db:
        queue = Queue(db, b"payments/", codec="json")
        ids = [queue.put(PAYMENT) for _ in range(100)]
        queue.claim(HANG_S).retry(reason="no response")
        job = queue.claim(HANG_S)
        db.run_transaction(lambda txn: job.retry(reason="no response", txn=txn))
        with worker(cluster, signal.SIGINT, **environment_of(LAST, tmp_path)):
            cancelled = queue.cancel(ids[-1])
            assert wait_until(lambda: db.get(b"balance/ada"), HANG_S)
            cancelled += sum(map(queue.cancel, ids[2::2]))
            assert wait_until(lambda: not len(queue), HANG_S)
        assert int(db.get(b"balance/ada")) == 100 - cancelled
        assert (queue.stats(), queue.reason(job.id)) == ((0, 0, 0, 0, 0), None)
