"""On a Python for which rocksdict has no wheel, FlareDB installs and is a client. Servers say what they need."""

import os
import shutil
import subprocess
import sys

import pytest

import flaredb
from flaredb.model.pythons import NEWEST_PYTHON
from flaredb.testing import Cluster
from tests.patience import HANG_S
from tests.tidy.sources import ROOT

pytestmark = [pytest.mark.process, pytest.mark.thorough, pytest.mark.timeout(900)]
NEEDS = "needs Python {}.{}".format(*NEWEST_PYTHON)
PROGRAM = """
import asyncio, dataclasses, sys
import flaredb
from flaredb import aio, recipes

@dataclasses.dataclass
class User:
    name: str
    city: str

async def count():
    async with aio.open(sys.argv[1], timeout=120) as db:
        return await db.increment(b"visits")

with flaredb.open(sys.argv[1], timeout=120) as db, recipes.Lock(db, b"lock", ttl=120):
    users = db.table("users", User, key="name", indexes={"by_city": "city"})
    db.run_transaction(lambda txn: users.within(txn).put(User("ada", "London")))
    print(users.index("by_city").page("London").records[0].name, asyncio.run(count()))
"""


@pytest.fixture(scope="module")
def python(tmp_path_factory):
    if not (newer := shutil.which(name := f"python3.{NEWEST_PYTHON[1] + 1}")):
        pytest.skip(f"{name} is not installed")
    folder = tmp_path_factory.mktemp("newer")
    shutil.copytree(ROOT / "src/flaredb", folder / "copy/src/flaredb", ignore=shutil.ignore_patterns("__pycache__"))
    for name in "pyproject.toml", "README.md", "LICENSE":
        shutil.copy(ROOT / name, folder / "copy")
    subprocess.run([newer, "-m", "venv", folder / "venv"], check=True)
    install = [folder / "venv/bin/python", "-m", "pip", "install", "--quiet", "--no-compile"]
    subprocess.run([*install, "--require-hashes", "-r", ROOT / "requirements/run.txt"], check=True)
    subprocess.run([*install, "--no-index", "--no-build-isolation", folder / "copy"], check=True)

    def run(*words, **variables):
        command = [install[0], "-W", "error", *words]
        done = subprocess.run(command, cwd=folder, env=os.environ | variables, capture_output=True, timeout=HANG_S)
        return done.returncode, (done.stdout + done.stderr).decode()

    return run


def test_programs_and_commands_use_a_cluster(python):
    with Cluster(1) as cluster:
        assert python("-c", PROGRAM, cluster.url) == (0, "ada 1\n")
        for command in "kv get visits", "ctl store", "table export users users.jsonl", "backup create saved":
            status, said = python("-m", "flaredb", *command.split(), "--db", cluster.url)
            assert status == 0, said
        for of_server in (), ("--data-dir", "."):
            _, said = python("-m", "flaredb", "doctor", *of_server, "--db", cluster.url)
            assert "PD answers" in said
            assert ("the newest for servers" in said, "rocksdict" in said) == (bool(of_server), False), said


def test_a_directory_needs_another_python_for_its_servers(python, tmp_path):
    for program in PROGRAM, "import sys, flaredb; flaredb.aio.open(sys.argv[1])":
        _, said = python("-c", program, tmp_path / "new" / "data")
        assert all(part in said.splitlines()[-1] for part in ("ConfigError", NEEDS, "pip install", "FLAREDB_PYTHON"))
        assert not list(tmp_path.iterdir())
    assert python("-c", PROGRAM, "./data", FLAREDB_PYTHON=sys.executable) == (0, "ada 1\n")


def test_a_directory_whose_servers_run_needs_no_other_python(python, tmp_path):
    with flaredb.open(tmp_path):
        assert python("-c", PROGRAM, tmp_path) == (0, "ada 1\n")
    assert NEEDS in python("-c", PROGRAM, tmp_path)[1]


@pytest.mark.parametrize("command", ["server --data-dir s --pd 127.0.0.1:1", "pd --data-dir p", "demo"])
def test_a_server_says_which_python_it_needs(python, command):
    status, said = python("-m", "flaredb", *command.split())
    assert (status, NEEDS in said, "Traceback" in said) == (2, True, False), said


def test_a_refused_demo_leaves_its_directory_alone(python, tmp_path):
    _, said = python("-m", "flaredb", "demo", "--data-dir", tmp_path)
    assert (NEEDS in said, list(tmp_path.iterdir())) == (True, []), said
