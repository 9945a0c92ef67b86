"""Indexes are built and rows rewritten on real processes, while builders, writers and a store are killed."""

import subprocess
import sys
from contextlib import ExitStack
from itertools import count

import pytest

import flaredb
from flaredb.testing import Cluster
from flaredb.tuples import pack
from tests.client.tables.issues import declare, issue
from tests.client.tables.programs import ROWS
from tests.marks import nightly_after
from tests.patience import HANG_S
from tests.tidy.sources import ROOT

pytestmark = [pytest.mark.process, pytest.mark.thorough]


@pytest.mark.parametrize("kills", nightly_after(1, [1, 2]))
def test_indexes_are_built_and_rows_rewritten_beside_writers_and_kills(kills):
    with Cluster(stores=3) as cluster, flaredb.open(cluster.url, timeout=HANG_S) as db, ExitStack() as stack:
        seeds, issues = count(), declare(db)
        declare(db, {}).put_many(map(issue, range(ROWS)))

        def start(role):
            command = [sys.executable, "-m", "tests.client.tables.programs", role, cluster.url, str(next(seeds))]
            process = stack.enter_context(subprocess.Popen(command, cwd=ROOT, stdout=subprocess.PIPE, text=True))
            stack.callback(process.kill)
            return process

        def kill_after(process, steps):
            for _ in range(steps):
                assert process.stdout.readline(), "it has ended by itself"
            assert process.poll() is None
            process.kill()

        writers = [start("write") for _ in range(3)]
        assert all(writer.stdout.readline() for writer in writers)
        for role in ("build", "rewrite"):
            for _ in range(kills):
                kill_after(start(role), 3)
                kill_after(writers.pop(0), 5)
                writers.append(start("write"))
            assert issues.check().unfinished
            store = cluster.leader(pack(("table", "issues")))
            both = [start(role), start(role)]
            assert both[0].stdout.readline()
            cluster.kill(store)
            for process in both:
                process.communicate(timeout=HANG_S)
            cluster.heal()
            assert start(role).wait(HANG_S) == 0  # those two may have ended with an unknown outcome

        command = [sys.executable, "-m", "flaredb", "kv", "check-table", "issues", "--pd", cluster.url]
        checked = subprocess.run([*command, "--timeout", "60s"], capture_output=True, text=True, timeout=HANG_S)
        assert (checked.returncode, checked.stdout.splitlines()[-1:]) == (0, ["rows and indexes agree"]), checked
        for writer in writers:
            kill_after(writer, 5)
        with db.snapshot() as end:
            table = issues.within(end)
            rows = list(table.scan())
            by_state = sorted(rows, key=lambda row: (row.project, row.state, row.created))
            assert list(table.index("by_state").scan()) == by_state
            assert list(table.index("slug").scan()) == sorted(rows, key=lambda row: row.slug)
            voted = list(table.index("by_label").scan(("web", "voted")))
        assert [(row.number, row.votes, row.slug) for row in voted] == [(n, 1, f"s{n}") for n in range(ROWS)]
        assert issues.check()
