"""The client of ``timed.py``: a process that repeats the calls of one workload whenever it is told to."""

from __future__ import annotations

import json
import math
import sys
import time
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from functools import partial
from itertools import chain, count
from random import Random
from typing import Any, NamedTuple
from unittest.mock import patch

from bench.ab.workloads import BATCH, VALUE, even_bounds, key
from bench.applications.orders_app import SCHEMAS, FlareShop, Item, Scale, draw_kind
from bench.harness.reporting import times_ms

import flaredb
from flaredb.rpc.sockets import dial
from flaredb.tuples import pack

Call = Callable[[], object]

SCANNED_ROWS, SUMMED_ROWS, LOCKED_ROWS = 16_000, 1_000, 320
KEYS = 100_000


class Load(NamedTuple):
    """``prepare`` writes the first rows, and returns the call that each client makes ``calls`` times in a round."""

    title: str
    prepare: Callable[[flaredb.Database, Random], Call]
    calls: int
    bounds: Sequence[bytes] = ()
    """Between the regions."""
    clients: int = 1
    before_round: Callable[[flaredb.Database], object] = lambda _db: None
    """Is not timed."""
    mbit_per_s: float = math.inf
    """The rate of a delayed link."""


def _fill(db: flaredb.Database, rows: int) -> None:
    for first in range(0, rows, BATCH):
        db.put_many({key(number): VALUE for number in range(first, first + BATCH)})


def _puts(db: flaredb.Database, rng: Random) -> Call:
    return lambda: db.put(key(rng.randrange(KEYS)), VALUE)


def _gets(db: flaredb.Database, rng: Random) -> Call:
    _fill(db, SUMMED_ROWS)
    return lambda: db.get(key(rng.randrange(SUMMED_ROWS)))


def _no_steps(*_arguments: object) -> Iterator[None]:
    yield from ()


def _leave_locks(db: flaredb.Database) -> None:
    """Commit only the primary's region, like a client that dies then. The writer keeps no outcome of it."""
    with patch("flaredb.client.core.txn.commit.protocol._commit_rest", _no_steps):
        db.put_many({key(number): VALUE for number in range(LOCKED_ROWS)})


def _locked_gets(db: flaredb.Database, rng: Random) -> Call:
    return lambda: db.get(key(rng.randrange(LOCKED_ROWS)))


def _increments(db: flaredb.Database, _rng: Random) -> Call:
    return partial(db.increment, b"counter")


def _scans(db: flaredb.Database, _rng: Random) -> Call:
    _fill(db, SCANNED_ROWS)
    return lambda: sum(len(value) for _, value in db.scan())


def _sums(db: flaredb.Database, _rng: Random) -> Call:
    def write_sum(txn: flaredb.Transaction) -> None:
        txn.put(b"sum", b"%d" % sum(len(value) for _, value in txn.scan(key(0), key(SUMMED_ROWS))))

    _fill(db, SUMMED_ROWS)
    return partial(db.run_transaction, write_sum)


def _orders(db: flaredb.Database, rng: Random) -> Call:
    shop = FlareShop(db, "tables", Scale(warehouses=1, items=500, customers=6))
    shop.load()
    return lambda: shop.transact(draw_kind(rng), 0, rng.getrandbits(32))


def _inserts(db: flaredb.Database, rng: Random) -> Call:
    items, numbers = db.table("item", Item, key="item", indexes={"price": "price"}), count()
    return lambda: items.insert(Item(next(numbers), rng.randrange(100)))


def _feeds(db: flaredb.Database, rng: Random) -> Call:
    items = db.table("item", Item, key="item", indexes={"price": "price"})
    items.put_many(Item(number, number % 20) for number in range(400))
    return lambda: items.index("price").page(prefixes=rng.sample(range(20), 5), reverse=True, limit=20)


LOADS = {
    "puts": Load("puts", _puts, 30),
    "gets": Load("gets", _gets, 200),
    "locked_gets": Load(
        "gets in 16 regions that a dead client has left locked",
        _locked_gets,
        30,
        even_bounds(LOCKED_ROWS, 16),
        before_round=_leave_locks,
    ),
    "increments": Load("increments of one key, 8 clients", _increments, 8, clients=8),
    "scans": Load("scans of 16,000 rows", _scans, 1),
    "wide_scans": Load("scans of 16,000 rows in 16 regions", _scans, 1, even_bounds(SCANNED_ROWS, 16)),
    "sums": Load("sums of 1,000 rows, written to another region", _sums, 4, [b"sum"]),
    "far_sums": Load("the same sums at 10 Mbit/s", _sums, 2, [b"sum"], mbit_per_s=10),
    "feeds": Load("feeds of 20 records from 5 prefixes", _feeds, 15),
    "orders": Load("order entry", _orders, 5),
    "wide_orders": Load("order entry, a region per table", _orders, 5, [pack(("table", name)) for name in SCHEMAS]),
    "inserts": Load(
        "inserts into a table of 3 regions", _inserts, 15, [pack(("table", "item", part)) for part in ("index", "row")]
    ),
}


def serve(load: Load, url: str, seed: int, relays: dict[str, str]) -> None:
    """For each line of the input, run a round and print its times. ``relays``: what to dial for each address."""

    def relayed(address: str, *arguments: Any) -> Any:
        return dial(relays[address] if relays else address, *arguments)

    with patch("flaredb.rpc.channels.dial", relayed), ThreadPoolExecutor(load.clients) as pool, ExitStack() as stack:
        clients = [stack.enter_context(flaredb.open(url, timeout=60)) for _ in range(load.clients)]
        calls = [load.prepare(db, Random(seed + number)) for number, db in enumerate(clients)]
        for _ in sys.stdin:
            load.before_round(clients[0])
            began_s = time.perf_counter()
            took_ms = list(chain.from_iterable(pool.map(partial(times_ms, count=load.calls), calls)))
            print(json.dumps([time.perf_counter() - began_s, took_ms]), flush=True)


if __name__ == "__main__":
    serve(LOADS[sys.argv[1]], *json.loads(sys.argv[2]))
