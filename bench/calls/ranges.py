"""Ranges, contention and large transactions: ``python -m bench ranges [ROW ...]``.

Each row has a new database, in a directory unless ``--stores`` is given. It prints a line for each of its sides: the
calls per second, the median and the longest call, and a ratio to the row's first side in the same run.
"""

from __future__ import annotations

import argparse
import os
import statistics
import tempfile
import threading
import time
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from functools import partial
from itertools import count
from random import Random
from typing import NamedTuple
from uuid import uuid4

from bench.harness.flare_cluster import FlareCluster
from bench.harness.reporting import Table, in_turns, median_ratio, times_ms

import flaredb

Call = Callable[[], object]

TABLE = Table("row:<14", "side:<34", "per s:>9,.0f", "p50 ms:>10.2f", "max ms:>10.1f", "ratio:>8.2f")
rng = Random(1)


class Timing(NamedTuple):
    """Calls per second, and the milliseconds of each call."""

    rate: float
    took_ms: list[float]


def timed(call: Call, times: int = 1) -> Timing:
    """Make a call so many times, one after the other."""
    took_ms = times_ms(call, times)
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
    TABLE.print_row(row, side, timing.rate, statistics.median(timing.took_ms), max(timing.took_ms), ratio)


def compare_rates(row: str, sides: dict[str, tuple[Call, int]], arguments: argparse.Namespace) -> None:
    """Let the sides, each a call and its number of threads, take turns. The ratio is the median of the rounds'."""
    runs = in_turns(sides, arguments.rounds, lambda side: in_threads(*sides[side], arguments.seconds))
    rates = {side: [each.rate for each in own] for side, own in runs.items()}
    for side, own in runs.items():
        timing = Timing(statistics.median(rates[side]), [ms for each in own for ms in each.took_ms])
        show(row, side, timing, median_ratio(rates[side], next(iter(rates.values()))))


def alone_and_in_threads(calls: Mapping[str, Call]) -> dict[str, tuple[Call, int]]:
    """Two sides for each call."""
    return {f"{name}, {threads} at once": (call, threads) for name, call in calls.items() for threads in (1, 8)}


@contextmanager
def beside(row: str, side: str, call: Call) -> Iterator[None]:
    """Let a thread repeat a call while the block runs, and show its line afterwards."""
    stop, begun = threading.Event(), threading.Event()

    def repeat() -> Timing:
        took_ms = timed(call, 10).took_ms
        begun.set()
        while not stop.is_set():
            took_ms += timed(call).took_ms
        return Timing(1000 / statistics.mean(took_ms), took_ms)

    with ThreadPoolExecutor(1) as pool:
        running = pool.submit(repeat)
        try:
            begun.wait(60)
            yield
        finally:
            stop.set()
        show(row, side, running.result())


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


def fill(db: flaredb.Database, prefix: bytes, rows: float) -> list[bytes]:
    """Write so many small rows, and return their keys."""
    keys = [b"%b%08d" % (prefix, number) for number in range(int(rows))]
    for at in range(0, len(keys), 500):  # one request each, which leaves no locks behind
        db.put_many(dict.fromkeys(keys[at : at + 500], b"value"))
    return keys


def compare_times(row: str, sides: Mapping[str, Timing]) -> None:
    """The ratio is of the median times."""
    first_ms = statistics.median(next(iter(sides.values())).took_ms)
    for side, timing in sides.items():
        show(row, side, timing, statistics.median(timing.took_ms) / first_ms)


def own_writes(db: flaredb.Database, arguments: argparse.Namespace) -> None:
    """Small reads in a transaction without writes, and with 50,000. The ratio is of times."""
    stored = fill(db, b"row/", 50_000 * arguments.scale + 10)
    puts = {key + b"/new": b"value" for key in stored[10:]}
    numbers = count()

    def put_and_scan(txn: flaredb.Transaction) -> None:
        txn.put(b"other/%d" % next(numbers), b"")
        list(txn.scan(prefix=b"row/", limit=1))

    reads: dict[str, Callable[[flaredb.Transaction], object]] = {
        "scan": lambda txn: list(txn.scan(prefix=b"row/", limit=1)),
        "reverse scan": lambda txn: list(txn.scan(prefix=b"row/", limit=1, reverse=True)),
        "put and scan": put_and_scan,
        "get_many": lambda txn: txn.get_many(stored[:2]),
        "count": lambda txn: txn.count(stored[0], stored[5]),
        "delete_range": lambda txn: txn.delete_range(prefix=b"empty/"),
    }
    for is_pessimistic in (False, True):
        with ExitStack() as open_:
            sides = {side: db.transaction(pessimistic=is_pessimistic) for side in ("no writes", "puts", "deletes")}
            for txn in sides.values():
                open_.callback(txn.rollback)
            sides["puts"].put_many(puts)
            sides["deletes"].delete_many(stored[5:-5] if is_pessimistic else stored[:-1])
            for name in ("scan", "get_many") if is_pessimistic else reads:
                kind = f"locking {name}" if is_pessimistic else name
                times = {f"{kind}, {side}": timed(partial(reads[name], txn), 200) for side, txn in sides.items()}
                compare_times("own_writes", times)


def after_deletes(db: flaredb.Database, arguments: argparse.Namespace) -> None:
    """The first scan(limit=1) after 30,000 keys before its row were deleted. The ratio is of times."""

    tables = (b"%04d/" % number for number in count())

    def in_calls(keys: list[bytes]) -> None:
        for at in range(0, len(keys), 100):
            db.delete_many(keys[at : at + 100])

    ways: dict[str, Callable[[list[bytes]], None]] = {
        "deletes elsewhere": lambda keys: db.delete_many(fill(db, next(tables), len(keys))),
        "delete_many": db.delete_many,
        "shuffled calls": lambda keys: in_calls(Random(1).sample(keys, len(keys))),
        "in_batches": lambda keys: db.delete_range(keys[0], keys[-1] + b"\x00", in_batches=True),
        "delete_range": lambda keys: db.delete_range(keys[0], keys[-1] + b"\x00"),
    }

    def first_row(table: bytes, reverse: bool) -> None:
        next(db.scan(prefix=table, limit=1, reverse=reverse))

    for reverse, direction in ((False, "forward"), (True, "reverse")):
        took_ms: dict[str, list[float]] = {"before": [], **{way: [] for way in ways}}
        for way in [*ways] * arguments.rounds:
            table = next(tables)
            db.put(table + (b"a" if reverse else b"z"), b"stays")
            keys = fill(db, table + b"old/", 30_000 * arguments.scale)
            took_ms["before"] += timed(partial(first_row, table, reverse), 20).took_ms
            ways[way](keys)
            took_ms[way] += timed(partial(first_row, table, reverse)).took_ms
        sides = {f"{direction}, {way}": Timing(1000 / statistics.mean(each), each) for way, each in took_ms.items()}
        compare_times("after_deletes", sides)


def counts(db: flaredb.Database, arguments: argparse.Namespace) -> None:
    """The size of 200,000 rows: by their keys, by count, and by estimate_size. The ratio is of times."""
    rows = len(fill(db, b"row/", 200_000 * arguments.scale))
    calls: dict[str, Call] = {
        "scan of the keys": lambda: sum(1 for _ in db.scan(keys_only=True)),
        "count": db.count,
        f"estimate_size, {db.estimate_size().rows / rows:.0%} of the rows": db.estimate_size,
        "estimate_size of 100 rows": lambda: db.estimate_size(prefix=b"row/000001"),
    }
    compare_times("counts", {side: timed(call, arguments.rounds) for side, call in calls.items()})


def delete(db: flaredb.Database, arguments: argparse.Namespace) -> None:
    """One delete_range of 1 GiB (times --scale) in rows of 4 KiB, alone and beside writers in the range."""
    rows, value = int(arguments.scale * 2**18), os.urandom(4096)

    def key(number: int) -> bytes:
        return b"row/%09d" % number

    def put(first: int) -> None:
        db.put_many(dict.fromkeys(map(key, range(first, min(first + 200, rows))), value))

    def write(keys: int) -> Call:
        return lambda: db.put_many({key(rng.randrange(rows)) + b"+": b"" for _ in range(keys)})

    for side, writers in (("alone", ()), ("beside writers", (1, 2))):
        with ThreadPoolExecutor(2) as pool:
            list(pool.map(put, range(0, rows, 200)))
        with ExitStack() as writing:
            for keys in writers:
                writing.enter_context(beside("delete", f"a writer of {keys} at once", write(keys)))
            show("delete", f"{rows // 256:,} MiB, {side}", timed(lambda: db.delete_range(prefix=b"row/")))
            show("delete", "the first scan after it", timed(lambda: list(db.scan(prefix=b"row/", limit=1))))
        assert not db.get_dict(map(key, range(0, rows, 1 + rows // 1000)))


def scan(db: flaredb.Database, arguments: argparse.Namespace) -> None:
    """A transaction reads 2,000 rows and writes one, while a writer changes these rows without a pause."""
    keys = [b"score/%06d" % number for number in range(int(2_000 * arguments.scale))]
    db.put_many(dict.fromkeys(keys, b"0"))

    def rank(read: Callable[[flaredb.Transaction], Iterable[object]], pessimistic: bool = False) -> Call:
        def work(txn: flaredb.Transaction) -> None:
            txn.put(b"ranked", b"%d" % len(list(read(txn))))

        return lambda: db.run_transaction(work, pessimistic=pessimistic)

    sides = {
        "scan": rank(lambda txn: txn.scan(prefix=b"score/")),
        "pessimistic scan": rank(lambda txn: txn.scan(prefix=b"score/"), pessimistic=True),
        "get_many": rank(lambda txn: txn.get_many(keys)),
    }
    alone = in_threads(sides["scan"], 1, arguments.seconds)
    show("scan", "scan, alone", alone)
    for side, call in sides.items():
        with beside("scan", "  the writer", lambda: db.increment(rng.choice(keys))):
            timing = in_threads(call, 1, arguments.seconds * arguments.rounds)
            show("scan", f"{side}, beside a writer", timing, timing.rate / alone.rate)


def queue(db: flaredb.Database, arguments: argparse.Namespace) -> None:
    """Workers take the first job of the guide's queue. The ratio is of the largest share to the smallest."""
    db.put_many({b"queue/%08d" % number: b"job" for number in range(int(20_000 * arguments.scale))})
    takers: list[int] = []

    def take(txn: flaredb.Transaction) -> None:
        for key, _ in txn.scan(prefix=b"queue/", limit=1):
            txn.delete(key)

    def call() -> None:
        db.run_transaction(take)
        takers.append(threading.get_ident())

    for workers in (1, 8, 32):
        takers.clear()
        timing = in_threads(call, workers, arguments.seconds * arguments.rounds)
        shares = Counter(takers).values()
        show("queue", f"{workers} at once, {min(shares)} to {max(shares)} jobs", timing, max(shares) / min(shares))


ROWS: list[Callable[[flaredb.Database, argparse.Namespace], None]] = [
    ids,
    adds,
    own_writes,
    after_deletes,
    counts,
    delete,
    scan,
    queue,
]


@contextmanager
def new_database(stores: int) -> Iterator[flaredb.Database]:
    """An empty database: of a cluster with so many stores, or for 0 in a directory."""
    with ExitStack() as open_:
        if stores:
            place = open_.enter_context(FlareCluster(stores=stores)).url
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
    TABLE.print_head()
    for name in arguments.rows or rows:
        with new_database(arguments.stores) as db:
            rows[name](db, arguments)
