"""A cache on real processes: beside a worker of the last release, and without PD."""

import os
import subprocess
import sys
from contextlib import contextmanager
from itertools import permutations

import pytest

import flaredb
from flaredb.recipes import Cache
from flaredb.testing import Cluster
from tests.releases.commits import LAST, environment_of

pytestmark = pytest.mark.thorough

WORKER = """
import functools, secrets, sys, flaredb
from flaredb.recipes import Cache

db = getattr(flaredb, sys.argv[1])(sys.argv[2], timeout=60)
cache, setting = Cache(db, b"roles/", ttl=600, timeout=60), int(sys.argv[3])

@cache
def plain(user): return secrets.token_hex()

@cache
def default(user, site=1): return secrets.token_hex()

@cache
def changed_default(user, site=setting): return secrets.token_hex()

@cache
@lambda inner, more=setting: functools.wraps(inner)(lambda user: inner(user) * more)
def decorated(user): return secrets.token_hex()

closure = (lambda port: cache(lambda user: [secrets.token_hex(), port]))(setting)

with db:
    for line in sys.stdin:
        print(eval(line), flush=True)
"""


@pytest.fixture
def cluster():
    with Cluster(1) as running:
        yield running


@contextmanager
def worker(folder, arguments, environment):
    """Yields a function that evaluates an expression in the worker."""
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True}
    with subprocess.Popen([sys.executable, *arguments], cwd=folder, env=os.environ | environment, **pipes) as process:

        def evaluate(expression):
            print(expression, file=process.stdin, flush=True)
            line = process.stdout.readline()
            assert line
            return line

        yield evaluate


@pytest.mark.parametrize("opener", ["open", pytest.param("connect", marks=pytest.mark.nightly)])
def test_forget_works_in_both_directions_beside_the_last_release(cluster, tmp_path, opener):
    (tmp_path / "roles.py").write_text(WORKER)
    former, where = environment_of(LAST, tmp_path), [opener, cluster.url]
    with (
        worker(tmp_path, ["-c", "import roles", *where, "1"], former) as old,
        worker(tmp_path, ["-c", "import roles", *where, "2"], {}) as new,
        worker(tmp_path, ["roles.py", *where, "3"], former) as old_script,
        worker(tmp_path, ["roles.py", *where, "4"], {}) as new_script,
    ):
        assert old("flaredb.__version__") != new("flaredb.__version__")
        for name in ("plain", "default", "changed_default", "decorated", "closure"):
            for one, other in permutations([old, new, old_script, new_script], 2):
                before = one(f"{name}(7)")
                other(f"{name}.forget(8)")
                assert one(f"{name}(7)") == before
                other(f"{name}.forget(user=7)")
                assert one(f"{name}(7)") != before


def test_a_hit_needs_no_pd(cluster):
    with flaredb.open(cluster.url, timeout=60) as db:
        role = Cache(db, b"cache/", ttl=600, timeout=20)(lambda user, site=1: os.urandom(8))
        before = role(7)
        assert role(7) == before
        cluster.kill_pd()
        assert role(7) == before
