"""`make last-release` takes the newest release, and accepts exactly the listed failures."""

import shutil
import subprocess
import sys
import tomllib

import pytest

from tests.patience import HANG_S
from tests.releases.commits import RELEASES
from tests.tidy.sources import ROOT

PLAN, SCRIPT = "tests/releases/last_release.toml", "scripts/run_last_release.py"
FILES = {
    "src/product.py": "VALUE = 1",
    "tests/test_a.py": "import product\ndef test_changed(): assert product.VALUE == 1\ndef test_same(): pass",
    "tests/test_b.py": "from product import gone",
    "tests/test_c.py": "from product import FORMER\ndef test_renamed(): assert FORMER",
}
FAILING = ["tests/test_a.py::test_changed", "tests/test_b.py"]


def test_the_list_is_of_the_newest_release_and_gives_reasons():
    plan = tomllib.loads((ROOT / PLAN).read_text())
    assert plan["commit"] == [*RELEASES.values()][-1]
    assert all(failure["reason"] and failure["tests"] for failure in plan.get("failure", ()))


@pytest.mark.thorough
@pytest.mark.parametrize(
    ("listed", "workers", "complaint"),
    [
        (FAILING, 1, ""),
        (FAILING[1:], 0, "These tests fail"),
        ([*FAILING, "tests/test_a.py::test_same"], 0, "These tests pass"),
        ([*FAILING, "tests/test_a.py::test_misspelled"], 0, "These tests were not seen"),
    ],
)
def test_the_run_fails_unless_the_list_is_exact(tmp_path, monkeypatch, listed, workers, complaint):
    def run(*words, check=True):
        return subprocess.run(words, cwd=tmp_path, capture_output=True, text=True, timeout=HANG_S, check=check)

    for name, text in {**FILES, PLAN: "", SCRIPT: ""}.items():
        (tmp_path / name).parent.mkdir(exist_ok=True)
        (tmp_path / name).write_text(text)
    run("git", "init")
    run("git", "add", ".")
    tree = run("git", "write-tree").stdout.strip()
    (tmp_path / "src/product.py").write_text("VALUE = 2")
    plan = f"commit='{tree}'\nkeywords=''\ntests=['.']\nrenamed.FORMER='VALUE'\n[[failure]]\nreason='r'\ntests={listed}"
    (tmp_path / PLAN).write_text(plan)
    shutil.copy(ROOT / SCRIPT, tmp_path / SCRIPT)
    monkeypatch.setenv("PYTEST_DISABLE_PLUGIN_AUTOLOAD", "1")
    ran = run(sys.executable, SCRIPT, "-p", "xdist", f"-n{workers}", check=False)
    assert (ran.returncode, complaint in ran.stdout) == (bool(complaint), True), ran.stdout + ran.stderr
