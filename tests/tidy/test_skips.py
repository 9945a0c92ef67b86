"""In CI, only the listed skips are allowed."""

import os
import subprocess
import sys

import pytest

from tests.patience import HANG_S
from tests.tidy.sources import ROOT

TESTS = """
import pytest
from tests.skips import NO_CONTAINER_ENGINE

@pytest.fixture
def program():
    pytest.skip("in a fixture")

def test_fixture(program): ...

@pytest.mark.skipif(True, reason="by a mark")
def test_mark(): ...

def test_call():
    pytest.skip("in a test")

@pytest.mark.parametrize("case", [])
def test_without_cases(case): ...

@pytest.mark.skipif(True, reason=NO_CONTAINER_ENGINE)
def test_listed(): ...

def test_that_passes(): ...
"""


@pytest.mark.thorough
@pytest.mark.parametrize("workers", ["0", "1"])
@pytest.mark.parametrize(
    ("ci", "status", "summary"),
    [("true", 1, "1 failed, 1 passed, 1 skipped, 4 errors"), ("", 0, "1 passed, 6 skipped")],
    ids=["in CI", "elsewhere"],
)
def test_a_skip_that_is_not_listed_fails_in_ci(tmp_path, ci, status, summary, workers):
    (tmp_path / "conftest.py").write_text("from tests.conftest import pytest_configure")
    (tmp_path / "test_some.py").write_text(TESTS)
    (tmp_path / "test_file.py").write_text("import pytest\npytest.importorskip('no_such_module')")
    done = subprocess.run(
        [sys.executable, "-m", "pytest", "-q", "-n", workers, "--continue-on-collection-errors"],
        cwd=tmp_path,
        env=os.environ | {"CI": ci, "PYTHONPATH": str(ROOT)},
        capture_output=True,
        text=True,
        timeout=HANG_S,
        check=False,
    )
    assert (done.returncode, done.stdout.splitlines()[-1].split(" in ")[0]) == (status, summary), done.stdout
    assert ("this one is: by a mark" in done.stdout) == bool(ci)
