"""Ranges, contention and large transactions: ``python -m bench ranges [ROW ...]``.

Each row has a new database, in a directory unless ``--stores`` is given. It prints a line for each of its sides: the
calls per second, the median and the longest call, and a ratio to the row's first side in the same run.
"""

from __future__ import annotations

import argparse
import statistics
import tempfile
import time
from collections.abc import Callable, Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from typing import NamedTuple
from uuid import uuid4

import flaredb
from flaredb.testing import Cluster

Call = Callable[[], object]


class Timing(NamedTuple):
    """Calls per second, and the milliseconds of each call."""

    rate: float
    took_ms: list[float]


def timed(call: Call, times: int = 1) -> Timing:
    """Make a call so many times, one after the other."""
    took_ms = []
    for _ in range(times):
        began = time.perf_counter()
        call()
        took_ms.append((time.perf_counter() - began) * 1000)
    return Timing(1000 / statistics.mean(took_ms), took_ms)


def in_threads(call: Call, threads: int, seconds: float) -> Timing:
    """Let each thread repeat a call for so long."""
    began = time.perf_counter()

    def repeat(_number: int) -> list[float]:
        took_ms = timed(call).took_ms
        while time.perf_counter() < began + seconds:
            took_ms += timed(call).took_ms
        return took_ms

    with ThreadPoolExecutor(threads) as pool:
        took_ms = [each for part in pool.map(repeat, range(threads)) for each in part]
    return Timing(len(took_ms) / (time.perf_counter() - began), took_ms)


def show(row: str, side: str, timing: Timing, ratio: float = 1.0) -> None:
    """Print one line."""
    median_ms, longest_ms = statistics.median(timing.took_ms), max(timing.took_ms)
    print(f"{row:<14}{side:<34}{timing.rate:>9,.0f}{median_ms:>10.2f}{longest_ms:>10.1f}{ratio:>8.2f}", flush=True)


def compare_rates(row: str, sides: dict[str, tuple[Call, int]], arguments: argparse.Namespace) -> None:
    """Let the sides, each a call and its number of threads, take turns. The ratio is the median of the rounds'."""
    rounds = [
        {side: in_threads(call, threads, arguments.seconds) for side, (call, threads) in sides.items()}
        for _ in range(arguments.rounds)
    ]
    first = next(iter(sides))
    for side in sides:
        rate = statistics.median(each[side].rate for each in rounds)
        ratio = statistics.median(each[side].rate / each[first].rate for each in rounds)
        show(row, side, Timing(rate, [ms for each in rounds for ms in each[side].took_ms]), ratio)


def alone_and_in_threads(calls: Mapping[str, Call]) -> dict[str, tuple[Call, int]]:
    """Two sides for each call."""
    return {f"{name}, {threads} at once": (call, threads) for name, call in calls.items() for threads in (1, 8)}


# ---------------------------------------------------------------- rows


def ids(db: flaredb.Database, arguments: argparse.Namespace) -> None:
    """Transactions take a number, and write a row and an index entry under it. The ratio is of rates."""

    def creating(take_number: Callable[[flaredb.Transaction], int]) -> Call:
        def create(txn: flaredb.Transaction) -> None:
            number = take_number(txn)
            txn.put_many({b"row/%019d" % number: b"row", b"index/%019d" % number: b""})

        return lambda: db.run_transaction(create)

    calls = {"new_id": creating(lambda txn: txn.new_id()), "increment": creating(lambda txn: txn.increment(b"id"))}
    compare_rates("ids", alone_and_in_threads(calls), arguments)


def adds(db: flaredb.Database, arguments: argparse.Namespace) -> None:
    """Transactions count on one key, and then also write a row of their own. The ratio is of rates."""

    def with_row(count: Callable[[flaredb.Transaction, bytes], object]) -> Call:
        def work(txn: flaredb.Transaction) -> None:
            txn.put(b"row/" + uuid4().bytes, b"row")
            count(txn, b"rows")

        return lambda: db.run_transaction(work)

    single = {"add": lambda: db.add(b"hits"), "increment": lambda: db.increment(b"hits")}
    compare_rates("adds", alone_and_in_threads(single), arguments)
    both = {"row, add": with_row(flaredb.Transaction.add), "row, increment": with_row(flaredb.Transaction.increment)}
    compare_rates("adds", alone_and_in_threads(both), arguments)


ROWS: list[Callable[[flaredb.Database, argparse.Namespace], None]] = [
    ids,
    adds,
]


@contextmanager
def new_database(stores: int) -> Iterator[flaredb.Database]:
    """An empty database: of a cluster with so many stores, or for 0 in a directory."""
    with ExitStack() as open_:
        if stores:
            place = open_.enter_context(Cluster(stores=stores)).url
        else:
            place = open_.enter_context(tempfile.TemporaryDirectory()) + "/db"
        db = open_.enter_context(flaredb.open(place, timeout=60))
        db.ping()
        yield db


def main(argv: list[str] | None = None) -> None:
    """Run the rows."""
    rows = {row.__name__: row for row in ROWS}
    about = "\n".join(f"{name:<14}{row.__doc__}" for name, row in rows.items())
    parser = argparse.ArgumentParser(
        description=f"{__doc__}\n{about}", formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("rows", nargs="*", metavar="ROW", help="by default all")
    parser.add_argument("--stores", type=int, default=0)
    parser.add_argument("--seconds", type=float, default=2.0, help="of a side in one round")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--scale", type=float, default=1.0, help="multiplies the amount of data, in rows that have any")
    arguments = parser.parse_args(argv)
    if unknown := [name for name in arguments.rows if name not in rows]:
        parser.error(f"no row {unknown[0]!r}; there are {', '.join(rows)}")
    print(f"{'row':<14}{'side':<34}{'per s':>9}{'p50 ms':>10}{'max ms':>10}{'ratio':>8}")
    for name in arguments.rows or rows:
        with new_database(arguments.stores) as db:
            rows[name](db, arguments)
