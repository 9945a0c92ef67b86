"""The tests of the core are worth something: with any rule of Raft taken out, the named ones fail."""

import json
import os
import shutil
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

import pytest

from .mutants import MUTANTS, Mutant

REPOSITORY = Path(__file__).parents[2]
CORE = REPOSITORY / "src" / "flaredb" / "raft"
CLUSTER_SEEDS = 300
CPU_SECONDS_MAX = 300
"""Of one process: a core without a rule may go round for ever. A slow machine makes nobody use more."""

pytestmark = [pytest.mark.thorough, pytest.mark.timeout(0)]

TESTS_FAILED = 1
"""pytest's exit status when tests ran and some failed; a broken import or an unknown test gives another."""

SEARCH = f"""
import sys, flaredb.raft
from tests.raft.cluster import Cluster
from tests.raft.safety import Violation
assert flaredb.raft.__file__.startswith(sys.argv[1]), flaredb.raft.__file__
for seed in range({CLUSTER_SEEDS}):
    try:
        Cluster(seed).run()
    except Violation as e:
        print("found:", e)
        break
"""

CHECK = """
import sys, pytest, flaredb.raft
assert flaredb.raft.__file__.startswith(sys.argv[1]), flaredb.raft.__file__
# The copy is imported before pytest could rewrite it, which pytest would say.
quiet = ["-p", "no:cacheprovider", "-W", "ignore::pytest.PytestAssertRewriteWarning"]
plugins = ["-p", "pytest_asyncio.plugin", "-p", "pytest_timeout"]
sys.exit(pytest.main(["-q", "-o", "timeout=0", *quiet, *plugins, *sys.argv[2:]]))
"""

FORKS = """
import json, os, resource, sys
import hypothesis, pytest, pytest_asyncio.plugin, pytest_timeout

for line in sys.stdin:
    job = json.loads(line)
    child = os.fork()
    if child == 0:
        output = os.open(job["output"], os.O_CREAT | os.O_WRONLY)
        os.dup2(output, 1)
        os.dup2(output, 2)
        resource.setrlimit(resource.RLIMIT_CPU, (job["cpu_seconds"], job["cpu_seconds"]))
        sys.path[:0] = job["path"]
        sys.argv = ["-c", *job["arguments"]]
        exec(job["code"], {"__name__": "__main__"})
        sys.exit()
    print(os.waitstatus_to_exitcode(os.waitpid(child, 0)[1]), flush=True)
"""
"""Starting Python and importing pytest is most of what a run costs: this is done once, and each run is a fork of it.

It must not import anything of ours, which comes from another place in each run.
"""


class Done(NamedTuple):
    """How a run ended, and all that it printed."""

    status: int
    output: str


def copy_of_core(where: Path) -> Path:
    """A package `flaredb` with nothing but the core; returns the core's directory."""
    core = where / "flaredb" / "raft"
    shutil.copytree(CORE, core)  # with its bytecode, which fits all files but the changed one
    (where / "flaredb" / "__init__.py").write_text("")
    return core


def mutate(core: Path, mutant: Mutant) -> None:
    source = (core / mutant.file).read_text()
    assert source.count(mutant.old) == 1, f"{mutant.file} holds {source.count(mutant.old)} times: {mutant.old}"
    (core / mutant.file).write_text(source.replace(mutant.old, mutant.new))


class Forks:
    """Runs code that sees the copy instead of the core."""

    def __init__(self, server: subprocess.Popen[str]) -> None:
        self._server = server

    def run(self, where: Path, code: str, *arguments: str) -> Done:
        assert self._server.stdin
        assert self._server.stdout
        output = where / "output.txt"
        job = {
            "path": [str(where), str(REPOSITORY)],
            "code": code,
            "arguments": [str(where), *arguments],
            "output": str(output),
            "cpu_seconds": CPU_SECONDS_MAX,
        }
        print(json.dumps(job), file=self._server.stdin, flush=True)
        return Done(int(self._server.stdout.readline()), output.read_text())


@pytest.fixture(scope="module")
def forks() -> Iterator[Forks]:
    environment = {k: v for k, v in os.environ.items() if not k.startswith("PYTEST")}
    environment["PYTEST_DISABLE_PLUGIN_AUTOLOAD"] = "1"
    with subprocess.Popen(
        [sys.executable, "-c", FORKS],
        cwd=REPOSITORY,
        env=environment,
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        text=True,
    ) as server:
        yield Forks(server)


@pytest.mark.parametrize("mutant", MUTANTS, ids=lambda m: m.rule)
def test_without_the_rule_a_test_fails(mutant: Mutant, tmp_path: Path, forks: Forks) -> None:
    mutate(copy_of_core(tmp_path), mutant)
    done = forks.run(tmp_path, CHECK, *mutant.killers)
    assert done.status == TESTS_FAILED, done.output
    for killer in mutant.killers:
        assert f"FAILED {killer}" in done.output, f"{killer} passes without the rule: {mutant.rule}\n{done.output}"


@pytest.mark.parametrize("mutant", [m for m in MUTANTS if m.cluster], ids=lambda m: m.rule)
def test_without_the_rule_chance_finds_a_violation(mutant: Mutant, tmp_path: Path, forks: Forks) -> None:
    mutate(copy_of_core(tmp_path), mutant)
    done = forks.run(tmp_path, SEARCH)
    assert "found: seed" in done.output, f"{CLUSTER_SEEDS} seeds found nothing\n{done.output}"


def test_with_every_rule_the_same_tests_pass(tmp_path: Path, forks: Forks) -> None:
    """So it is the missing rule that fails them, not the copy."""
    copy_of_core(tmp_path)
    done = forks.run(tmp_path, CHECK, *sorted({killer for m in MUTANTS for killer in m.killers}))
    assert done.status == 0, done.output


def test_every_rule_of_the_list_is_taken_out_once() -> None:
    rules = {
        "vote only once per term",
        "log up-to-date check",
        "commit only entries of the own term by counting",
        "persist before answering",
        "quorum in both halves of a joint configuration",
        "one pending change",
        "learners are not counted",
        "ReadIndex needs a commit in the own term",
        "a lease needs CheckQuorum",
        "a snapshot never goes back",
        "truncation on conflict only",
        "a transfer stops proposals",
    }
    assert rules <= {m.rule.partition(":")[0] for m in MUTANTS}
    assert len({m.rule for m in MUTANTS}) == len(MUTANTS)
