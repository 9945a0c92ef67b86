"""One round of ``python -m bench directory`` for one database, in a process of its own. It prints JSON."""

import contextlib
import json
import os
import random
import statistics
import sys
import time
from collections.abc import Callable, Iterable
from pathlib import Path
from typing import Any

Pairs = list[tuple[bytes, bytes]]
BATCH_ROWS = 10_000
VALUE_BYTES = 100


class Sqlite:
    """A table of keys and values, with every commit synced."""

    def __init__(self, path: str) -> None:
        import sqlite3

        os.makedirs(path, exist_ok=True)
        self._db = sqlite3.connect(f"{path}/db", isolation_level=None)
        self._db.execute("pragma journal_mode = wal")
        self._db.execute("pragma synchronous = full")
        self._db.execute("create table if not exists kv (k blob primary key, v blob) without rowid")
        self.close = self._db.close

    def get(self, key: bytes) -> Any:
        row = self._db.execute("select v from kv where k = ?", (key,)).fetchone()
        return row and row[0]

    def put(self, key: bytes, value: bytes) -> None:
        self._db.execute("replace into kv values (?, ?)", (key, value))

    def put_many(self, pairs: Pairs) -> None:
        with self.transaction():
            self._db.executemany("replace into kv values (?, ?)", pairs)

    def scan(self) -> Iterable[Any]:
        return self._db.execute("select k, v from kv order by k")

    @contextlib.contextmanager
    def transaction(self) -> Any:
        self._db.execute("begin immediate")
        yield self
        self._db.execute("commit")


def opened(side: str, path: str) -> Any:
    """The database of ``side``."""
    if side == "sqlite3":
        return Sqlite(path)
    import flaredb

    return flaredb.open(path, timeout=120)


def timed(call: Callable[[], object], seconds: float) -> tuple[float, float]:
    """The median and the longest of the calls that are made in ``seconds``, in milliseconds."""
    took: list[float] = []
    end_s = time.perf_counter() + seconds
    while (began_s := time.perf_counter()) < end_s or not took:
        call()
        took.append((time.perf_counter() - began_s) * 1000)
    return statistics.median(took), max(took)


def memory_mib(path: str) -> tuple[float, float]:
    """The proportional set size of this process and of those that work in ``path``, as both median and most."""
    total_kib = 0
    for process in Path("/proc").glob("[0-9]*"):
        with contextlib.suppress(OSError):
            if int(process.name) == os.getpid() or (process / "cwd").samefile(path):
                total_kib += int((process / "smaps_rollup").read_text().split("\nPss:")[1].split()[0])
    return total_kib / 1024, total_kib / 1024


def work(side: str, path: str, rows: int, seconds: float) -> dict[str, tuple[float, float]]:
    """Load a new database, and use it."""
    rng = random.Random(1)
    db = opened(side, path)
    db.get(b"k")
    figures = {"memory, just opened, MiB": memory_mib(path)}

    def pair(number: int) -> tuple[bytes, bytes]:
        return b"row/%012d" % number, rng.randbytes(VALUE_BYTES // 2).hex().encode()

    def key() -> bytes:
        return b"row/%012d" % rng.randrange(rows)

    def swap() -> None:
        one, other = key(), key()
        with db.transaction() as txn:
            first, second = txn.get(one), txn.get(other)
            txn.put(one, second)
            txn.put(other, first)

    def scan() -> None:
        if sum(len(value) for _, value in db.scan()) != rows * VALUE_BYTES:
            raise SystemExit(f"a scan of {side} has returned other rows than were written")

    took = []
    for first in range(0, rows, BATCH_ROWS):
        pairs = [pair(number) for number in range(first, min(first + BATCH_ROWS, rows))]
        began_s = time.perf_counter()
        db.put_many(pairs)
        took.append((time.perf_counter() - began_s) * 1000)
    figures[f"load {min(BATCH_ROWS, rows):,} rows, ms"] = statistics.median(took), max(took)
    value = pair(0)[1]
    figures["get, ms"] = timed(lambda: db.get(key()), seconds)
    figures["put, ms"] = timed(lambda: db.put(key(), value), seconds)
    figures["transaction, ms"] = timed(swap, seconds)
    figures[f"scan {rows:,} rows, ms"] = timed(scan, seconds)
    figures["memory, after the work, MiB"] = memory_mib(path)
    db.close()
    return figures


if __name__ == "__main__":
    print(json.dumps(work(sys.argv[1], sys.argv[2], int(sys.argv[3]), float(sys.argv[4]))))
