"""Runs the last release's own tests against today's source: ``make last-release``.

tests/releases/last_release.toml lists the tests, the internal names that have changed since, and the tests that are
expected to fail. Arguments go to pytest; paths below tests/ replace the list.
"""

import contextlib
import io
import json
import os
import subprocess
import sys
import tarfile
import tempfile
import tomllib
from collections.abc import Generator
from pathlib import Path
from typing import Any

import pytest

ROOT = Path(__file__).resolve().parents[1]
PLAN = "tests/releases/last_release.toml"
CONFTEST_END = """
from hypothesis import Phase, settings
settings.register_profile("last-release", settings(), derandomize=True, phases=[Phase.explicit, Phase.generate])
settings.load_profile("last-release")
"""
"""A listed random test must fail in every run, and shrinking its example would take minutes."""


class ExpectedFailures:
    """A plugin that accepts the listed failures, and fails the run if the list is out of date."""

    def __init__(self, reasons: dict[str, str], is_whole_run: bool) -> None:
        self._reasons = reasons
        self._unseen = set(reasons) if is_whole_run else set()
        self._passed: set[str] = set()
        self._unlisted: set[str] = set()

    @pytest.hookimpl(wrapper=True)
    def pytest_runtest_logreport(self, report: pytest.TestReport | pytest.CollectReport) -> Generator[None, Any, Any]:
        """Change the report before pytest counts it."""
        self._judge(report)
        return (yield)

    pytest_collectreport = pytest_runtest_logreport

    def _judge(self, report: pytest.TestReport | pytest.CollectReport) -> None:
        """An entry names one case, all cases of a function, or a file that cannot be imported."""
        name = report.nodeid if report.nodeid in self._reasons else report.nodeid.partition("[")[0]
        if name not in self._reasons:
            if report.failed:
                self._unlisted.add(report.nodeid)
            return
        self._unseen.discard(name)
        if report.failed:
            report.outcome, report.wasxfail = "skipped", self._reasons[name]
            self._passed.discard(report.nodeid)
        elif report.passed and report.when in ("call", "collect"):
            self._passed.add(report.nodeid)

    def pytest_sessionfinish(self, session: pytest.Session) -> None:
        """Set the exit status."""
        if session.exitstatus == pytest.ExitCode.OK and (self._passed or self._unseen):
            session.exitstatus = pytest.ExitCode.TESTS_FAILED

    def pytest_unconfigure(self) -> None:
        """Print the names in the form of the list."""
        for names, what in (
            (self._unlisted, "fail. Mend the source, or, if no program can break, list them with a reason in"),
            (self._passed, "pass, but are listed as failures in"),
            (self._unseen, "were not seen to fail, but are listed in"),
        ):
            if names:
                print(
                    f"\nThese tests {what} {PLAN}:", *(f"    {json.dumps(name)}," for name in sorted(names)), sep="\n"
                )


def check_out(commit: str, target: Path) -> None:
    """The files of that commit, with today's source in place of its own."""
    archive = subprocess.run(["git", "archive", commit, ":!src"], cwd=ROOT, capture_output=True, check=False)
    if archive.returncode:
        sys.exit(f"this needs the project's history: {archive.stderr.decode().strip()}")
    with tarfile.open(fileobj=io.BytesIO(archive.stdout)) as files:
        files.extractall(target, filter="data")
    (target / "src").symlink_to(ROOT / "src")
    with (target / "tests" / "conftest.py").open("a", encoding="utf-8") as conftest:
        conftest.write(CONFTEST_END)


def follow_renames(renamed: dict[str, str], target: Path) -> None:
    """Replace texts in the tests, so that a file is not lost because it imports an internal module that has moved."""
    unused = set(renamed)
    for file in (target / "tests").rglob("*.py"):
        text = original = file.read_text(encoding="utf-8")
        for old in filter(original.__contains__, renamed):
            text = text.replace(old, renamed[old])
            unused.discard(old)
        if text != original:
            file.write_text(text, encoding="utf-8")
    if unused:
        sys.exit(f"{PLAN} renames what no test has: {sorted(unused)}")


def main(arguments: list[str]) -> int:
    """Returns pytest's exit status."""
    plan = tomllib.loads((ROOT / PLAN).read_text(encoding="utf-8"))
    reasons = {name: failure["reason"] for failure in plan.get("failure", ()) for name in failure["tests"]}
    paths = [] if any(each.startswith("tests/") for each in arguments) else plan["tests"]
    plugin = ExpectedFailures(reasons, is_whole_run=bool(paths) and "-k" not in arguments)
    options = ["-q", "-rfE", "--tb=short", "--dist=loadfile", "--continue-on-collection-errors"]
    options.append("--no-loadscope-reorder")  # recipes that are expected to fail leave leases, whose calls make spans
    with tempfile.TemporaryDirectory() as directory, contextlib.chdir(directory):
        check_out(plan["commit"], Path(directory))
        follow_renames(plan.get("renamed", {}), Path(directory))
        sys.path[0] = os.environ["PYTHONPATH"] = str(ROOT / "src")
        return pytest.main([*options, "-k", plan["keywords"], *paths, *arguments], [plugin])


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
