"""`make release-check` repeats only what has not passed for its commit."""

import os
import sys

import pytest
from scripts.release_check import Part, adopt, locked, run

from flaredb.local.waiting import pause

pytestmark = pytest.mark.thorough
TESTS = """
import pathlib, pytest
from tests.skips import IDLE_SWITCH
here = pathlib.Path(__file__).parent

@pytest.fixture
def checked(name):
    yield
    assert name != "teardown" or (here / "fixed").exists()

@pytest.mark.xdist_group("one")
@pytest.mark.parametrize("name", ["good", "call", "teardown", "idle", "root"])
def test(name, checked):
    with (here / "ran").open("a") as file:
        print(name, file=file)
    if name in ("idle", "root"):
        pytest.skip(IDLE_SWITCH if name == "idle" else "needs root")
    assert name != "call" or (here / "fixed").exists()
"""


@pytest.fixture
def check(tmp_path, monkeypatch):
    monkeypatch.setattr("scripts.release_check.has_changed", lambda _results: (tmp_path / "edited").exists())

    def check(stages, commit="a", repeat=None):
        (tmp_path / "ran").write_text("")
        with locked(tmp_path / "results"):
            adopt(tmp_path / "results", commit, repeat)
            return run(stages, tmp_path / "results"), sorted((tmp_path / "ran").read_text().split())

    return check


def part(folder, name, script="true"):
    return Part(name, ["sh", "-c", f"cd '{folder}'; echo {name} >> ran; {script}"])


def test_results_belong_to_a_commit_unless_the_touched_parts_are_named(tmp_path, check):
    stages = [[[part(tmp_path, "x", "test -e fixed")], [part(tmp_path, "y")]], [[part(tmp_path, "z")]]]
    assert check(stages) == (False, ["x", "y", "z"])
    assert check(stages) == (False, ["x"])
    (tmp_path / "fixed").touch()
    assert check(stages, "b", ["z"]) == (True, ["x", "z"])
    assert check(stages, "b", ["z"]) == (True, [])
    assert check(stages, "b", ["y"]) == (True, ["y"])
    assert check(stages, "c") == (True, ["x", "y", "z"])


def test_a_pass_hides_neither_skipped_tests_nor_an_earlier_failure(tmp_path, check, capsys):
    check([[[part(tmp_path, "x", "echo seed 7; false")]]])
    capsys.readouterr()
    assert check([[[part(tmp_path, "x", "echo SKIPPED needs root")]]], "b") == (True, ["x"])
    assert "SKIPPED needs root" in (said := capsys.readouterr().out)
    assert "x.failures" in said
    assert (tmp_path / "results/x.failures").read_text() == "seed 7\n"


def test_a_part_does_not_count_if_the_checkout_has_changed_meanwhile(tmp_path, check):
    with pytest.raises(SystemExit, match="has changed"):
        check([[[part(tmp_path, "x"), part(tmp_path, "y", 'touch edited "$FLAREDB_PASSED_TESTS"')]]])
    (tmp_path / "edited").unlink()
    assert check([[[part(tmp_path, "x"), part(tmp_path, "y", 'test ! -e "$FLAREDB_PASSED_TESTS"')]]]) == (True, ["y"])


def test_the_environment_cannot_narrow_a_part(tmp_path, check, monkeypatch):
    monkeypatch.setenv("RUNS", "1")
    monkeypatch.setenv("PYTHONPATH", "/other/src")
    assert check([[[part(tmp_path, "x", 'test -z "$RUNS$PYTHONPATH"')]]]) == (True, ["x"])


def test_a_second_run_at_the_same_time_is_refused(tmp_path, check):
    with locked(tmp_path / "results"), pytest.raises(SystemExit, match="another release check"):
        check([[[part(tmp_path, "x")]]])
    assert check([[[part(tmp_path, "x")]]]) == (True, ["x"])


@pytest.mark.parametrize("said", ["ok", "FAILED"])
def test_an_interrupted_part_is_stopped_and_runs_again(tmp_path, check, monkeypatch, said):
    def interrupt(seconds):
        pause(seconds)
        if (tmp_path / "pid").exists():
            raise KeyboardInterrupt

    waiting = f"test -e pid || {{ echo seed 7 {said}; echo $$ > new; mv new pid; exec sleep 600; }}"
    stages = [[[part(tmp_path, "x"), part(tmp_path, "y", waiting)]]]
    monkeypatch.setattr("scripts.release_check.pause", interrupt)
    monkeypatch.setattr("scripts.release_check.STOP_S", 1)
    with pytest.raises(KeyboardInterrupt):
        check(stages)
    monkeypatch.setattr("scripts.release_check.pause", pause)
    with pytest.raises(ProcessLookupError):
        os.kill(int((tmp_path / "pid").read_text()), 0)
    assert check(stages) == (True, ["y"])
    kept = [file.read_text() for file in tmp_path.glob("results/*.failures")]
    assert kept == ["seed 7 FAILED\n"] * (said == "FAILED")


def test_a_part_resumes_with_the_tests_that_have_not_passed(tmp_path, check):
    (tmp_path / "test_it.py").write_text(TESTS)
    (tmp_path / "pytest.ini").touch()
    options = "-p", "tests.resuming", "-n", "1", "--dist", "loadgroup", str(tmp_path)
    stages = [[[Part("tests", [sys.executable, "-m", "pytest", *options])]]]
    assert check(stages) == (False, ["call", "good", "idle", "root", "teardown"])
    (tmp_path / "fixed").touch()
    assert check(stages) == (True, ["call", "root", "teardown"])
