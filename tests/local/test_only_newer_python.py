"""On a machine whose only Python is too new for servers, make gets an older one, and an error's advice works.

uv downloads no Python here: it finds an older one under the name `python`, which the Makefile does not try.
"""

import os
import re
import shutil
import subprocess
from pathlib import Path

import pytest

from flaredb.model.pythons import NEWEST_PYTHON
from tests.tidy.sources import ROOT

pytestmark = [pytest.mark.process, pytest.mark.thorough]
OLDER, NEWER = (f"python3.{NEWEST_PYTHON[1] + more}" for more in (0, 1))
TOOLS = ["bash", "sh", "env", "make", "dirname", "realpath", "uname", "rm", "touch"]
PROGRAM = "import flaredb\nwith flaredb.open('new/data', timeout=120) as db: print('count', db.increment(b'n'))"
GET_UV = "python3 -m venv ../uv && ../uv/bin/pip install -q --require-hashes -r requirements/uv.txt"


class Machine:
    """A copy of the checkout, and a shell that finds few programs."""

    def __init__(self, folder):
        self.folder, self.checkout, self.programs = folder, folder / "checkout", folder / "bin"
        for name in "src/flaredb", "scripts", "requirements", "tests":
            shutil.copytree(ROOT / name, self.checkout / name, ignore=shutil.ignore_patterns("__pycache__"))
        for name in "Makefile", "pyproject.toml", "README.md", "LICENSE":
            shutil.copy(ROOT / name, self.checkout / name)
        self.programs.mkdir()
        for name, program in {**{tool: tool for tool in TOOLS}, "python3": NEWER, "python": OLDER}.items():
            if not (found := shutil.which(program)):
                pytest.skip(f"{program} is not installed")
            if name.startswith("python"):  # a version manager's command needs the full PATH
                found = subprocess.check_output([found, "-c", "import sys; print(sys.executable)"], text=True).strip()
            (self.programs / name).symlink_to(Path(found).resolve())

    def run(self, line, place=None, succeeds=True):
        outer = ("MAKE", "MFLAGS", "VENV", "VIRTUAL_ENV", "PYTHON", "PYTEST", "FLAREDB", "ARGS", "JOBS", "ONLY")
        variables = {name: value for name, value in os.environ.items() if not name.startswith(outer)}
        variables |= {"PATH": f"{self.programs}:{self.folder}/uv/bin:{self.folder}/tool-bin"}
        variables |= {"UV_PYTHON_DOWNLOADS": "never", "UV_SYSTEM_CERTS": "1"}
        for name in "cache", "tool", "tool-bin", "python-install":
            variables[f"UV_{name.upper().replace('-', '_')}_DIR"] = str(self.folder / name)
        shell = [self.programs / "bash", "-c", f"exec 2>&1; {line}"]
        done = subprocess.run(shell, cwd=place or self.checkout, env=variables, stdout=subprocess.PIPE, text=True)
        assert (done.returncode == 0) == succeeds, done.stdout
        return done.stdout


@pytest.fixture
def machine(tmp_path):
    yield Machine(tmp_path)
    shutil.rmtree(tmp_path)  # its environments are large


def test_make_gets_an_older_python_and_leaves_the_users_environment(machine):
    machine.run("python3 -m venv --without-pip .venv")
    said = machine.run(". .venv/bin/activate && make .venv-older/.installed-run && make --dry-run demo")
    assert said.count("servers need Python 3.14") == 1
    assert said.endswith("\n.venv-older/bin/flaredb demo --tour\n")
    assert machine.run(f'.venv-older/bin/python -c "{PROGRAM}"') == "count 1\n"
    assert [folder.name for folder in (machine.checkout / ".venv/lib").iterdir()] == [NEWER]


@pytest.mark.nightly
def test_make_demo_and_make_test_need_no_other_step(machine):
    assert "servers need Python 3.14" in machine.run("make demo")
    assert " passed" in machine.run("make test ARGS=tests/model")
    assert (machine.checkout / ".venv/lib" / OLDER).is_dir()


@pytest.mark.nightly
def test_make_says_what_to_do_if_uv_gets_no_python(machine):
    (machine.programs / "python").unlink()
    assert "make PYTHON=" in machine.run("make demo", succeeds=False)
    assert not (machine.checkout / ".venv").exists()


def nightly(*case):
    return pytest.param(*case, marks=pytest.mark.nightly)


@pytest.mark.parametrize(
    ("install", "enter", "python"),
    [
        ("uv init --bare --python python3 && uv add --python python3 ../checkout", "", "uv run --no-sync python"),
        nightly("python3 -m venv .venv && .venv/bin/pip install ../checkout", ". .venv/bin/activate", "python"),
        nightly("uv venv --python python3 && uv pip install ../checkout", ". .venv/bin/activate", "python"),
        nightly("uv tool install --python python3 ../checkout", "", "../tool/flaredb/bin/python"),
    ],
    ids=["uv project", "pip", "uv pip", "uv tool"],
)
def test_the_advice_of_a_refused_directory_works(machine, install, enter, python):
    (place := machine.folder / "shop").mkdir()
    machine.run(GET_UV)
    machine.run(install, place)
    program = f'{python} -c "{PROGRAM}"'
    error = machine.run(f"{enter}\n{program}", place, succeeds=False).splitlines()[-1]
    assert not (place / "new").exists()
    if wanted := re.search(r'requires-python = ".*?"', error):
        project = place / "pyproject.toml"
        project.write_text(re.sub(r"requires-python = .*", wanted[0], project.read_text()))
    [advice] = re.findall("`(.*?)`", error)
    assert machine.run(f"{enter}\n{advice} && {program}", place).endswith("count 1\n")
