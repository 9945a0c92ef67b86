"""A database in a directory beside sqlite3 (WAL, synchronous=FULL): ``python -m bench directory``.

start        from the launch of a Python program to its first get, in a new database or in one with all rows
whole run    of that program, with its close and exit
get, put     of a random key of 16 bytes, with a value of 100
transaction  reads two keys and writes both
memory       the proportional set size of the program and its servers

With ``--before ../other/src``, only starts are compared, with that version of FlareDB in place of sqlite3.
The sides take turns, and each ratio is the median of those of the rounds. Linux only.
"""

import argparse
import compileall
import json
import os
import statistics
import subprocess
import sys
import tempfile
import time
from collections import defaultdict
from pathlib import Path

from bench.harness.reporting import Table, median_ratio, turn_order

import flaredb

SOURCE = Path(flaredb.__file__).parents[1]
WORK = Path(__file__).with_name("directory_work.py")
OURS, SQLITE = "FlareDB", "sqlite3"
TIMEOUT_S = 600

# These import nothing but their database.
START = """
import flaredb, sys, time
with flaredb.open(sys.argv[1]) as db:
    db.get(b"k")
    print(time.monotonic())
"""
START_SQLITE = """
import os, sqlite3, sys, time
os.makedirs(sys.argv[1], exist_ok=True)
db = sqlite3.connect(sys.argv[1] + "/db", isolation_level=None)
db.execute("pragma journal_mode = wal")
db.execute("pragma synchronous = full")
db.execute("create table if not exists kv (k blob primary key, v blob) without rowid")
db.execute("select v from kv where k = ?", (b"k",)).fetchone()
print(time.monotonic())
db.close()
"""

Figures = dict[str, tuple[float, float]]
"""By row of the table: the median and the longest."""


def python(source: Path, *arguments: object) -> str:
    """The output of a Python that takes FlareDB from ``source``."""
    command = [sys.executable, "-P", *map(str, arguments)]
    environment = os.environ | {"PYTHONPATH": str(source)}
    return subprocess.check_output(command, env=environment, text=True, timeout=TIMEOUT_S)


def start(side: str, source: Path, path: Path, kind: str) -> Figures:
    """Run one short program."""
    began_s = time.monotonic()
    answered_s = float(python(source, "-c", START_SQLITE if side == SQLITE else START, path))
    start_ms, whole_ms = (answered_s - began_s) * 1000, (time.monotonic() - began_s) * 1000
    return {f"start, {kind}, ms": (start_ms, start_ms), f"whole run, {kind}, ms": (whole_ms, whole_ms)}


def print_table(other: str, runs: dict[str, dict[str, list[tuple[float, float]]]]) -> None:
    """``runs``: by row and side."""
    table = Table(":<30", f"{OURS}:>10", "longest:>10", f"{other}:>10", "longest:>10", "ratio:>8.2f")
    table.print_head()
    for row, sides in runs.items():
        cells = [
            figure
            for side in (OURS, other)
            for figure in (statistics.median(run[0] for run in sides[side]), max(run[1] for run in sides[side]))
        ]
        shown = (f"{figure:,.0f}" if figure >= 100 else f"{figure:.3g}" for figure in cells)
        table.print_row(row, *shown, median_ratio(sides[OURS], sides[other], 0))


def main(argv: list[str] | None = None) -> None:
    """Parse the options and measure."""
    parser = argparse.ArgumentParser(
        prog="python -m bench directory", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--before", type=Path, help="the src directory of another checkout")
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--starts", type=int, default=4, help="of an existing database, in a round")
    parser.add_argument("--rows", type=int, default=100_000)
    parser.add_argument("--seconds", type=float, default=2.0, help="of each kind of call in a round")
    parser.add_argument("--data-dir", type=Path, help="on the disk that is to be measured")
    arguments = parser.parse_args(argv)
    other = "before" if arguments.before else SQLITE
    sources = {OURS: SOURCE, other: arguments.before.resolve() if arguments.before else SOURCE}
    for source in set(sources.values()):
        if not (source / "flaredb").is_dir():
            parser.error(f"{source} has no package flaredb")
        compileall.compile_dir(source / "flaredb", quiet=1)  # as an installation does
    runs: dict[str, dict[str, list[tuple[float, float]]]] = defaultdict(lambda: defaultdict(list))

    def note(side: str, figures: Figures) -> None:
        for row, figure in figures.items():
            runs[row][side].append(figure)

    for number in range(arguments.rounds):
        sides = turn_order(sources, number)
        with tempfile.TemporaryDirectory(prefix="flaredb-bench-", dir=arguments.data_dir) as scratch:
            for side in sides:
                note(side, start(side, sources[side], Path(scratch, side), "new"))
            for side in () if arguments.before else sides:
                said = python(SOURCE, WORK, side, Path(scratch, side), arguments.rows, arguments.seconds)
                note(side, json.loads(said))
            for side in sides * arguments.starts:
                note(side, start(side, sources[side], Path(scratch, side), "existing"))
    print_table(other, dict(sorted(runs.items(), key=lambda row: not row[0].startswith(("start", "whole")))))
