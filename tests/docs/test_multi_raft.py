"""The specification's quickstart, and the scripts that it names."""

import os
import re
import shutil
import subprocess
import sys

import pytest

from tests.chaos.needs import skip_without
from tests.docs.shell import Shell
from tests.docs.test_blocks import follow
from tests.patience import HANG_S
from tests.tidy.sources import ROOT
from tests.tidy.tasks import SPECS

pytestmark = pytest.mark.thorough

SCRIPT = "scripts/verify-multiraft.sh"
TESTS = """
import pytest
def test_good(): pass
def test_bad(): raise ValueError("the cause")
def test_skips(): pytest.skip("the cause")
"""


@pytest.mark.process
def test_the_quickstart_starts_splits_and_moves(tmp_path):
    follow(SPECS / "quickstart.md", Shell(tmp_path), tmp_path)


@pytest.mark.process
@pytest.mark.nightly
def test_load_and_split_finds_its_rows():
    skip_without()
    subprocess.run([sys.executable, ROOT / "scripts" / "load_and_split.py"], check=True, timeout=HANG_S)


@pytest.mark.parametrize("words", [["check"], ["format", "--check"]], ids=" ".join)
def test_the_code_is_formatted_and_has_no_warnings(words):
    command = [sys.executable, "-m", "ruff", *words, "src", "tests", "scripts", "bench"]
    subprocess.run(command, cwd=ROOT, check=True, timeout=HANG_S)


@pytest.mark.parametrize(
    ("tests", "has_go", "results"),
    [
        (dict.fromkeys(("start", "split", "move", "merge", "all"), "good"), False, "ok ok ok ok ok skipped"),
        ({"start": "good", "split": "bad", "move": "renamed", "all": "good"}, True, "ok FAILED FAILED FAILED ok ok"),
        (
            {"start": "skips", **dict.fromkeys(("split", "move", "merge", "all"), "good")},
            True,
            "FAILED ok ok ok ok ok",
        ),
    ],
)
def test_the_script_reports_each_story(tmp_path, tests, has_go, results):
    """It runs in a small project with a table of its own."""
    rows = [f"| T | {story} | | | [test_{name}](../../tests/test_it.py) | |" for story, name in tests.items()]
    files = {
        **{name: (ROOT / name).read_text(encoding="utf-8") for name in (SCRIPT, "tests/tidy/tasks.py")},
        "specs/004-multi-raft/tasks.md": "\n".join(["| task |", *rows]),
        "tests/__init__.py": "",
        "tests/test_it.py": TESTS,
        "tests/chaos/test_porcupine.py": "def test_good(): pass",
        "Makefile": "venv-name:\n\t@echo .venv\n",
        ".venv/.installed-dev": "",
        ".venv/bin/python": f'#!/bin/sh\nexec "{sys.executable}" "$@"',
        "bin/go" if has_go else "bin/other": "",
    }
    for name, text in files.items():
        (file := tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        file.write_text(text, encoding="utf-8")
        file.chmod(0o755)
    for program in ("bash", "dirname", "echo", "grep", "make", "mktemp", "rm", "sed", "tail"):
        (tmp_path / "bin" / program).symlink_to(shutil.which(program))
    own = {"VENV": "", "PATH": str(tmp_path / "bin"), "TMPDIR": str(tmp_path), "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}
    ran = subprocess.run(
        [tmp_path / SCRIPT], env=os.environ | own, capture_output=True, text=True, timeout=HANG_S, check=False
    )
    assert re.findall(r"^\S.*?  (ok|FAILED|skipped) ", ran.stdout, re.MULTILINE)[1:] == results.split(), ran
    assert ran.returncode == ("FAILED" in results) == ("the cause" in ran.stdout)
