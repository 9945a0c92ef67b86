"""Runs seeds of the simulator for a given time. The commit decides the first seed, so each commit tries others."""

import argparse
import subprocess
import sys
import time
from pathlib import Path

from flaredb.cli.sim_command import _reports, _tell

ANSWERED_SHARE_MIN = 0.25
JUDGED_RUNS_MIN = 10
"""Runs in which nothing is answered would pass every check. The faults of one seed can cause that, but not of many."""


def seed_of_commit() -> int:
    """The first seed for the commit that is checked out."""
    command = ["git", "-C", str(Path(__file__).parent), "rev-parse", "HEAD"]
    try:
        return int(subprocess.run(command, capture_output=True, check=True).stdout[:7], 16) * 1_000
    except OSError, subprocess.CalledProcessError:
        sys.exit("Git knows no commit here from which to take the first seed: give --seed, or SEED to make")


def main(arguments: list[str]) -> int:
    """Print a line for each seed. The result is the exit status."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--minutes", type=float, default=30, help="stop at the first result after this time")
    parser.add_argument("--seed", type=int, help="the first seed, in place of the commit's")
    parser.add_argument("--runs", type=int, default=sys.maxsize, help="stop after this many seeds")
    parser.add_argument("--seconds", type=int, default=5, help="of faults in each run, in virtual time")
    parser.add_argument("--jobs", type=int, default=2, help="processes")
    given = parser.parse_args(arguments)
    if min(given.minutes, given.runs, given.seconds, given.jobs) <= 0:
        parser.error("--minutes, --runs, --seconds and --jobs must be above 0")
    first = seed_of_commit() if given.seed is None else given.seed
    end_s, reports = time.monotonic() + 60 * given.minutes, []
    for report in _reports(first, given.runs, given.seconds, (), given.jobs):
        _tell(report, given.seconds, ())
        reports.append(report)
        if time.monotonic() >= end_s:
            break
    failed = [report.seed for report in reports if report.failure]
    share = sum(report.done / max(report.operations, 1) for report in reports) / len(reports)
    print(f"{len(reports)} runs from seed {first}, {share:.0%} of operations answered; failed: {failed or 'none'}")
    if len(reports) >= JUDGED_RUNS_MIN and share < ANSWERED_SHARE_MIN:
        print("Too few operations were answered for the checks to mean anything.")
        return 1
    return 1 if failed else 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
