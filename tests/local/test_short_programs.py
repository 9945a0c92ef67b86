"""A directory that only short programs use stays as small as its data, and keeps the history that is promised."""

import contextlib
import os
import shutil
import subprocess
import sys

import pytest

from flaredb.engine.rocks import open_rocks
from flaredb.local.waiting import wait_until
from flaredb.model.limits import MIB
from tests.chaos import clocks
from tests.chaos.needs import lacks
from tests.local.directories import servers_of
from tests.patience import HANG_S

LACKING = lacks(clocks.NEEDS)
pytestmark = [pytest.mark.process, pytest.mark.thorough, pytest.mark.skipif(bool(LACKING), reason=LACKING)]

MINUTE_S, DAY_S = 60, 86_400
RUNS_MAX = 20
"""On a slow machine, a run may leave some of its upkeep to the next."""

PROGRAM = """\
import flaredb, os, select, signal, sys, time
from datetime import datetime
time.sleep = lambda seconds: select.select((), (), (), seconds)  # libfaketime breaks it
db = flaredb.open(sys.argv[1], timeout=300)
{}
db.close()
"""
COMMAND = """
import runpy
sys.argv[1:] = [*{}, '--db', sys.argv[1]]
runpy.run_module('flaredb', run_name='__main__')
"""
KILL_ALL = """
from tests.local.directories import servers_of
time.sleep(1.5)
for pid in (*servers_of(sys.argv[1]), os.getpid()): os.kill(pid, signal.SIGKILL)
"""


class Programs:
    """Runs programs on one directory, by a clock that jumps between them."""

    def __init__(self, top):
        self.path, self._copy = top / "db", top / "copy"
        self._clock, self._ahead_s = clocks.WallClock(top / "clock"), 0

    def run(self, code="", after_s=0):
        self._ahead_s += after_s
        self._clock.set(self._ahead_s)
        command = [sys.executable, "-c", PROGRAM.format(code), str(self.path)]
        environment = os.environ | self._clock.environment
        done = subprocess.run(command, env=environment, capture_output=True, text=True, timeout=HANG_S)
        assert done.returncode == (-9 if "SIGKILL" in code else 0), done.stderr
        assert wait_until(lambda: not servers_of(self.path), HANG_S)
        return done.stdout.strip()

    def run_until(self, is_done, code="", after_s=2 * MINUTE_S):
        for _ in range(RUNS_MAX):
            self.run(code, after_s)
            if is_done():
                return
        pytest.fail(f"{self.size_bytes()} bytes, {self.rows('txn-history')} old versions")

    def files(self):
        return [file for file in self.path.rglob("*") if file.is_file()]

    def size_bytes(self):
        return sum(file.stat().st_size for file in self.files() if file.name != "BALLAST")

    def rows(self, cf):
        return len(self._value_sizes(cf))

    def row_bytes(self, cf):
        return sum(self._value_sizes(cf))

    def _value_sizes(self, cf):
        shutil.rmtree(self._copy, ignore_errors=True)
        with contextlib.closing(open_rocks(shutil.copytree(self.path / "store", self._copy))) as engine:
            return [len(value) for _, value in engine.scan(cf, b"", None)]


@pytest.fixture
def programs(tmp_path):
    yield Programs(tmp_path.resolve())
    clocks.sweep()


@pytest.mark.nightly
def test_the_number_of_files_does_not_follow_the_number_of_runs(programs):
    counts = []
    for number in range(20):
        programs.run(f"db.put(b'log/{number:03}', b'line')")
        counts.append(len(programs.files()))
    assert counts[-1] <= max(counts[:10]) + 4, counts


def test_the_raft_log_keeps_no_copy_of_what_earlier_runs_have_written(programs):
    for number in range(6):
        programs.run(f"db.put(b'{number}', os.urandom(700_000))")
    programs.run_until(lambda: programs.size_bytes() < 6 * 700_000 + 2 * MIB, after_s=0)


def test_the_raft_log_keeps_no_copy_of_a_last_write_that_follows_the_first_upkeep(programs):
    def is_log_small():
        programs.run("time.sleep(2); db.put(b'report', os.urandom(2 << 20))")
        return programs.row_bytes("raft") < MIB

    assert any(is_log_small() for _ in range(RUNS_MAX))


@pytest.mark.nightly
def test_a_value_that_is_replaced_every_day_takes_room_for_two(programs):
    replace = "db.put(b'report', os.urandom(2 << 20))"
    for _ in range(5):
        programs.run(replace, DAY_S)
    programs.run_until(lambda: programs.size_bytes() < 5 * MIB, replace, DAY_S)


@pytest.mark.parametrize(
    "later",
    [pytest.param("db.get(b'kept')", marks=pytest.mark.nightly), KILL_ALL],
    ids=["readers", "killed with their servers"],
)
def test_later_runs_remove_what_was_replaced_deleted_expired_or_left_by_a_killed_program(programs, later):
    programs.run("""
db.put(b'kept', b'value')
for number in range(200): db.put(b'counter', b'%d' % number)
db.put_many((b'deleted/%d' % number, os.urandom(10_000)) for number in range(200))
db.delete_many([b'deleted/%d' % number for number in range(200)])
for number in range(20): db.put(b'expiring/%d' % number, os.urandom(100_000), ttl=60)
""")
    programs.run("""
snapshot = db.snapshot(at=datetime.now())
snapshot.get(b'kept')
db.put(b'kept', b'value')
with db.transaction(pessimistic=True) as txn:
    txn.get_for_update(b'locked')
    os.kill(os.getpid(), signal.SIGKILL)
""")
    assert programs.size_bytes() > 4 * MIB
    left = {"txn-history": 0, "txn-lock": 0, "txn-latest": 2}
    programs.run_until(
        lambda: programs.size_bytes() < 2 * MIB and {cf: programs.rows(cf) for cf in left} == left, later
    )
    assert programs.run("print(db[b'kept'], db[b'counter'])") == "b'value' b'199'"


def test_snapshots_watches_and_backups_reach_back_for_the_life_of_versions(programs, tmp_path):
    programs.run("db.put(b'k', b'oldest')")
    programs.run("db.put(b'k', b'old')", DAY_S)
    first = """
with db.watch(start=b'k') as watch: print(datetime.now().astimezone().isoformat(), watch.revision)
db.put(b'k', b'new')
"""
    moment, revision = programs.run(first, 5 * MINUTE_S).split()
    for _ in range(3):
        programs.run(after_s=2 * MINUTE_S)
    assert programs.rows("txn-history") == 1
    assert programs.run(f"print(db.snapshot(at=datetime.fromisoformat({moment!r})).get(b'k'))") == "b'old'"
    assert programs.run(f"print(next(db.watch(start=b'k', after={revision!r})).value)") == "b'new'"
    place = str(tmp_path / "backups")
    programs.run(COMMAND.format(["backup", "create", place]))
    programs.run_until(lambda: not programs.rows("txn-history"))
    programs.run(COMMAND.format(["backup", "restore", place, "--as-of", moment, "--replace"]))
    assert programs.run("print(db[b'k'])") == "b'old'"
