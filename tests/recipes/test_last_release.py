"""Programs of the last release and of today share a queue, as during a rolling upgrade."""

import os
import subprocess
import sys
from datetime import UTC, datetime

import pytest

import flaredb
from flaredb.recipes import Queue
from flaredb.testing import Cluster
from tests.patience import HANG_S
from tests.releases.commits import LAST, environment_of

pytestmark = [pytest.mark.process, pytest.mark.thorough]

FORMER = f"""
import sys, flaredb, flaredb.recipes
assert flaredb.__version__ == "{LAST}"
with flaredb.open(sys.argv[1], timeout={HANG_S}) as db:
    queue = flaredb.recipes.Queue(db, b"q/", tries_max=1)
    exec(sys.argv[2])
"""


def test_a_former_program_frees_the_keys_of_the_jobs_that_it_ends(tmp_path):
    def former(code):
        environment = os.environ | environment_of(LAST, tmp_path)
        subprocess.run([sys.executable, "-c", FORMER, cluster.url, code], env=environment, timeout=HANG_S, check=True)

    with Cluster(1) as cluster, flaredb.open(cluster.url, timeout=HANG_S) as db:
        queue, keys = Queue(db, b"q/", tries_max=3), ("done", "dead", "cancelled", "running")
        ids = [queue.put(b"first", key=key, at=datetime(2020, 1, 1, tzinfo=UTC)) for key in keys]
        former(
            f"assert queue.cancel({ids[2]}); queue.claim().done(); dying = queue.claim(); queue.claim();"
            "dying.retry(); assert not queue.claim(0); queue.put(b'plain')"
        )
        assert [queue.put(b"second", key=key) in ids for key in keys] == [False, False, False, True]
        assert list(queue.dead_letters()) == [(ids[1], b"first")]
        for data in (b"plain", b"second", b"second", b"second"):
            job = queue.claim(HANG_S)
            assert job.data == data
            job.done()
        assert (len(queue), db.count(prefix=b"q/key/")) == (1, 1)
