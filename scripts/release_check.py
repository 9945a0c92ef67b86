"""Runs everything that must pass before a release, and resumes where an earlier run of the same commit has ended.

Results and logs are in build/release-check. A new commit starts anew, unless --repeat names the parts that its changes
touch: those start anew, and the others keep what has passed. The logs of failed runs stay, in PART.failures.
To run a part again for the same commit, delete its files.
"""

import argparse
import contextlib
import fcntl
import os
import re
import shutil
import signal
import subprocess
import sys
import time
from collections.abc import Collection, Iterator, Sequence
from pathlib import Path
from typing import NamedTuple

from flaredb.local.waiting import pause

ROOT = Path(__file__).resolve().parents[1]
POLL_S, STOP_S, LINES_SHOWN = 0.1, 60, 30
NARROWING = ("MAKEFLAGS", "PYTEST_ADDOPTS", "PYTHONPATH", "RUNS", "SEED", "SIM_SECONDS")
"""Variables that the parts do not inherit, because they could then check less, or other code."""

FAILURE = re.compile(r"\b(FAILED|ERROR)\b")
"""Shows in the log of an interrupted part that a test or a seed has failed already."""


class Part(NamedTuple):
    name: str
    command: Sequence[str]


Stage = Sequence[Sequence[Part]]
"""Lanes that run side by side. The parts of a lane run one after the other."""


def _tests(marks: str, workers: int, *arguments: str, nice: int = 0) -> list[str]:
    options = f"-q -p tests.resuming --dist loadgroup -n {workers} --timeout=3600 --durations=20".split()
    return ["nice", "-n", str(nice), sys.executable, "-m", "pytest", *options, "-m", marks, *arguments]


_NIGHTLY, _PROMISES = "nightly and not soak and not timed", "tests/promises"
_SHORT_SOAKS = (
    "tests/integration/test_split.py",
    "tests/integration/test_confchange.py",
    "tests/chaos/test_pd_leaders.py",
    "tests/raft/test_random_cluster.py",
    "tests/store/test_random_store.py",
    "tests/store/test_random_moves.py",
    "tests/fuzz/test_fuzz.py",
)
STAGES: Sequence[Stage] = [
    [[Part("ci", [".ci/run"])]],
    [
        [
            Part("real", _tests(f"{_NIGHTLY} and not simulated", 2, "--ignore", _PROMISES)),
            Part("soak", _tests("soak", 2, *_SHORT_SOAKS)),
            Part("service", ["make", "service-soak", "SERVICE_SECONDS=300"]),
            Part("newest", ["make", "newest", "JOBS=2"]),
        ],
        # Tests in virtual time get the CPU time that is left. The promises come first, because they use only one core.
        [Part("promises", _tests(_NIGHTLY, 0, _PROMISES, nice=15))],
        [Part("simulated", _tests(f"{_NIGHTLY} and simulated", 2, "--ignore", _PROMISES, nice=19))],
    ],
    [[Part("timed", _tests("timed", 0)), Part("seeds", ["make", "seeds", "MINUTES=15"])]],
]


@contextlib.contextmanager
def locked(results: Path) -> Iterator[None]:
    """Refuse a second run, which would write into the same logs and starve the first."""
    results.mkdir(parents=True, exist_ok=True)
    with (results / "lock").open("w") as file:
        try:
            fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            sys.exit(f"another release check is using {results}")
        yield


def adopt(results: Path, commit: str, repeat: Collection[str] | None) -> None:
    """Forget the results that do not hold for ``commit``."""
    file = results / "commit"
    is_new = not file.exists() or file.read_text() != commit
    for began in list(results.glob("*.began")):
        if began.read_text() != commit and (is_new if repeat is None else began.stem in repeat):
            _forget(results, began.stem)
    file.write_text(commit)


def _forget(results: Path, name: str) -> None:
    for suffix in "passed", "tests", "log", "began":
        (results / f"{name}.{suffix}").unlink(missing_ok=True)


def has_changed(results: Path) -> bool:
    """True if the checkout is no longer the commit that is being checked."""
    return bool(_git("status", "--porcelain")) or _git("rev-parse", "HEAD") != (results / "commit").read_text()


class Lane:
    """Runs the parts that have not passed yet."""

    def __init__(self, parts: Sequence[Part], results: Path) -> None:
        self._results = results
        self._left = [part for part in parts if not (results / f"{part.name}.passed").exists()]
        self._process: subprocess.Popen[bytes] | None = None
        self._began_s = 0.0

    def advance(self) -> bool:
        """False once all have ended."""
        if self._process is not None and (status := self._process.poll()) is not None:
            if has_changed(self._results):
                sys.exit("the checkout has changed, so the parts that were running will start anew")
            self._process = None
            self._record(self._left.pop(0).name, status)
        if self._process is None and self._left:
            self._start(*self._left[0])
        return bool(self._left)

    def _start(self, name: str, command: Sequence[str]) -> None:
        print(f"{name}: running; see {self._results / name}.log", flush=True)
        variables = {key: value for key, value in os.environ.items() if key not in NARROWING}
        variables |= {"FLAREDB_PASSED_TESTS": f"{self._results / name}.tests", "FLAREDB_SOAK_SECONDS": "60"}
        self._began_s = time.monotonic()
        if not (began := self._results / f"{name}.began").exists():
            shutil.copy(self._results / "commit", began)
        with (self._results / f"{name}.log").open("wb") as log:
            streams = {"stdin": subprocess.DEVNULL, "stdout": log, "stderr": log}
            self._process = subprocess.Popen(command, cwd=ROOT, env=variables, process_group=0, **streams)

    def _record(self, name: str, status: int) -> None:
        minutes, commit = (time.monotonic() - self._began_s) / 60, (self._results / f"{name}.began").read_text()
        lines = self._log_of(name)
        if status:
            print(*lines[-LINES_SHOWN:], sep="\n")
            self._keep_failure(name, lines)
        else:
            skips = "".join(f"\n{'':10} {line}" for line in lines if line.startswith("SKIPPED"))
            (self._results / f"{name}.passed").write_text(f"passed from {commit[:8]} in {minutes:.1f} minutes{skips}")
        print(f"{name}: {'FAILED' if status else 'passed'} after {minutes:.1f} minutes", flush=True)

    def _log_of(self, name: str) -> list[str]:
        return (self._results / f"{name}.log").read_text(errors="replace").splitlines()

    def _keep_failure(self, name: str, lines: Sequence[str]) -> None:
        """The next run overwrites the log, and may draw other seeds."""
        with (self._results / f"{name}.failures").open("a") as failures:
            print(*lines, sep="\n", file=failures)

    def stop(self) -> None:
        """Interrupt the running part, so that its tests can end their servers."""
        if self._process is not None:
            with contextlib.suppress(ProcessLookupError):
                os.killpg(self._process.pid, signal.SIGINT)
                with contextlib.suppress(subprocess.TimeoutExpired, SystemExit):  # a second interrupt ends the wait
                    self._process.wait(STOP_S)
                os.killpg(self._process.pid, signal.SIGKILL)
            self._process.wait()
            lines = self._log_of(name := self._left[0].name)
            if any(map(FAILURE.search, lines)):
                self._keep_failure(name, lines)
            if has_changed(self._results):
                _forget(self._results, name)


def names_of(stages: Sequence[Stage]) -> list[str]:
    return [part.name for stage in stages for lane in stage for part in lane]


def run(stages: Sequence[Stage], results: Path) -> bool:
    """True if every part has passed, now or earlier. A failure does not keep the other parts from running."""
    for stage in stages:
        with contextlib.ExitStack() as stack:
            lanes = [Lane(parts, results) for parts in stage]
            for lane in lanes:
                stack.callback(lane.stop)
            while lanes := [lane for lane in lanes if lane.advance()]:
                pause(POLL_S)
    marks = [results / f"{name}.passed" for name in names_of(stages)]
    print("", *(f"{mark.stem:10} {mark.read_text() if mark.exists() else 'FAILED'}" for mark in marks), sep="\n")
    for failures in sorted(results.glob("*.failures")):
        print(f"Explain each failure in {failures}, even if another run has passed.")
    return all(mark.exists() for mark in marks)


def _git(*words: str) -> str:
    return subprocess.run(["git", *words], cwd=ROOT, check=True, stdout=subprocess.PIPE, text=True).stdout.strip()


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    names = names_of(STAGES)
    parser.add_argument("--repeat", nargs="+", action="extend", choices=names, help="the parts that a fix touches")
    parser.add_argument("--without-ci", action="store_true", help="if CI has passed elsewhere for this commit")
    given, results = parser.parse_args(), ROOT / "build" / "release-check"
    if changed := _git("status", "--porcelain"):
        sys.exit(f"results belong to a commit, so commit or remove these changes first:\n{changed}")
    for number in signal.SIGINT, signal.SIGTERM, signal.SIGHUP:
        signal.signal(number, lambda *_: sys.exit("interrupted: run it again to resume"))
    with locked(results):
        adopt(results, _git("rev-parse", "HEAD"), given.repeat)
        has_passed = run(STAGES[1:] if given.without_ci else STAGES, results)
    if given.without_ci:
        print("CI was left out: it must pass elsewhere for this commit.")
    sys.exit(not has_passed)


if __name__ == "__main__":
    main()
