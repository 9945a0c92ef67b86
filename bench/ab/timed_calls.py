"""The client of ``timed.py``: a process that repeats the calls of one workload whenever it is told to."""

import asyncio
import json
import sys
import time
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, suppress
from functools import partial
from itertools import chain, count
from random import Random
from threading import Thread
from typing import Any, NamedTuple
from unittest.mock import patch

from bench.applications.orders_app import FlareShop, Item, Scale, draw_kind
from bench.harness.demo import await_true, pause
from bench.harness.move_rig import MoveRig
from bench.harness.reporting import times_ms
from bench.regions.splitting import split_at

import flaredb
from flaredb import aio
from flaredb.errors import ClosedError
from flaredb.rpc.sockets import dial
from flaredb.tuples import pack
from flaredb.txn.rows import encode_key

Call = Callable[[], object]

SCANNED_ROWS, READ_ROWS, LOCKED_ROWS, DELETED_ROWS, MOVED_ROWS = 16_000, 1_000, 320, 5_000, 100_000
KEYS, ACCOUNTS, KEYS_PER_SPLIT, BATCH = 100_000, 10, 10, 500
VALUE = b"v" * 100


class Load(NamedTuple):
    """``prepare`` writes the first rows, and returns the call that each client makes ``calls`` times in a round."""

    title: str
    prepare: Callable[[Any, Random], Call]
    calls: int
    bounds: Sequence[bytes] = ()
    """Between the regions."""
    clients: int = 1
    before_round: Callable[[flaredb.Database], object] = lambda _db: None
    """Is not timed."""
    operate: Callable[[MoveRig, int], object] = lambda _cluster, _number: None
    """Is timed, and comes before the calls of the round with that number."""
    are_threads: bool = False
    """The callers share one client."""
    are_tasks: bool = False
    """The callers are tasks of one asyncio client, which can keep the stores busy. Their calls are coroutines."""
    stores: int = 3
    sync_ms: Sequence[int] = ()
    """Are added to each sync of the stores. The first is the one that leads the first region."""
    rounds: int = 30


def _key(number: int) -> bytes:
    return b"key/%08d" % number


def _bounds(keys: int, regions: int) -> list[bytes]:
    return [_key(keys * number // regions) for number in range(1, regions)]


def _fill(db: flaredb.Database, rows: int) -> None:
    for first in range(0, rows, BATCH):
        db.put_many({_key(number): VALUE for number in range(first, first + BATCH)})


def _puts(db: flaredb.Database, rng: Random) -> Call:
    return lambda: db.put(_key(rng.randrange(KEYS)), VALUE)


def _paced_puts(keys: int, db: flaredb.Database, rng: Random) -> Call:
    """The puts also go on between the rounds, as the heartbeats do that follow them. A call only lets time pass."""

    def put_until_closed() -> None:
        with suppress(ClosedError):
            while True:
                db.put(_key(rng.randrange(keys)), VALUE)
                pause(0.04 - time.monotonic() % 0.04)

    Thread(target=put_until_closed, daemon=True).start()
    return partial(pause, 0.2)


def _appends(db: flaredb.Database, _rng: Random) -> Call:
    numbers = count()
    return lambda: db.put(_key(next(numbers)), VALUE)


def _split(cluster: MoveRig, number: int) -> None:
    """The next appends go to the new region."""
    split_at(cluster, [encode_key(_key(number * KEYS_PER_SPLIT))])


def _moved_rows(db: flaredb.Database, rng: Random) -> Call:
    for first in range(0, MOVED_ROWS, BATCH):
        db.put_many({_key(number): rng.randbytes(1_000) for number in range(first, first + BATCH)})
    return partial(db.get, _key(0))


def _move(cluster: MoveRig, _number: int) -> None:
    """A follower moves to the store that has no replica."""
    (region,) = cluster.regions()
    holders = cluster.replicas(region).keys()
    (target,) = {store.store_id for store in cluster.stores} - holders
    source = max(holders - {region.leader_store_id})
    cluster.order("transfer-peer", region.id, from_store_id=source, to_store_id=target)
    await_true(lambda: source not in cluster.replicas(cluster.regions()[0]) and cluster.are_whole(), 60, "the move")


def _transfers(keys: int, db: flaredb.Database, rng: Random) -> Call:
    def transfer(accounts: list[int], txn: flaredb.Transaction) -> None:
        for account, amount in sorted(zip(map(_key, accounts), (-1, 1), strict=True)):
            txn.put(account, b"%d" % (int(txn.get(account) or 0) + amount))

    return lambda: db.run_transaction(partial(transfer, rng.sample(range(keys), 2)))


def _audits(db: flaredb.Database, rng: Random) -> Call:
    transfer, accounts = _transfers(ACCOUNTS, db, rng), [_key(number) for number in range(ACCOUNTS)]
    return lambda: db.get_many(accounts) if rng.random() < 0.75 else transfer()


def _mostly_gets(db: aio.Database, rng: Random) -> Call:
    def call() -> object:
        key = _key(rng.randrange(READ_ROWS))
        return db.get(key) if rng.random() < 0.9 else db.put(key, VALUE)

    return call


def _first_keys(db: flaredb.Database, _rng: Random) -> Call:
    _fill(db, DELETED_ROWS + BATCH)
    for first in range(0, DELETED_ROWS, BATCH):
        db.delete_many([_key(number) for number in range(first, first + BATCH)])
    return lambda: list(db.scan(limit=1))


def _gets(db: flaredb.Database, rng: Random) -> Call:
    _fill(db, READ_ROWS)
    return lambda: db.get(_key(rng.randrange(READ_ROWS)))


def _no_steps(*_arguments: object) -> Iterator[None]:
    yield from ()


def _leave_locks(db: flaredb.Database) -> None:
    """Commit only the primary's region, like a client that dies then. The writer keeps no outcome of it."""
    with patch("flaredb.client.core.txn.commit.protocol._commit_rest", _no_steps):
        db.put_many({_key(number): VALUE for number in range(LOCKED_ROWS)})


def _locked_gets(db: flaredb.Database, rng: Random) -> Call:
    return lambda: db.get(_key(rng.randrange(LOCKED_ROWS)))


def _increments(db: flaredb.Database, _rng: Random) -> Call:
    return partial(db.increment, b"counter")


def _scans(db: flaredb.Database, _rng: Random) -> Call:
    _fill(db, SCANNED_ROWS)
    return lambda: sum(len(value) for _, value in db.scan())


def _orders(db: flaredb.Database, rng: Random) -> Call:
    shop = FlareShop(db, "tables", Scale(warehouses=1, items=500, customers=6))
    shop.load()
    return lambda: shop.transact(draw_kind(rng), 0, rng.getrandbits(32))


def _inserts(db: flaredb.Database, rng: Random) -> Call:
    items, numbers = db.table("item", Item, key="item", indexes={"price": "price"}), count()
    return lambda: items.insert(Item(next(numbers), rng.randrange(100)))


def _changes(db: flaredb.Database, rng: Random) -> Call:
    items = db.table("item", Item, key="item", indexes={"price": "price"})
    items.put_many(Item(number, 1) for number in range(READ_ROWS))

    def raise_price(number: int, txn: flaredb.Transaction) -> None:
        table = items.within(txn)
        table.put(Item(number, table.get(number, Item(number, 0)).price + 1))

    return lambda: db.run_transaction(partial(raise_price, rng.randrange(READ_ROWS)))


def _feeds(db: flaredb.Database, rng: Random) -> Call:
    items = db.table("item", Item, key="item", indexes={"price": "price"})
    items.put_many(Item(number, number % 20) for number in range(400))
    return lambda: items.index("price").page(prefixes=rng.sample(range(20), 5), reverse=True, limit=20)


_WIDE, _NARROW = _bounds(KEYS, 4), _bounds(ACCOUNTS, 4)
_any_transfers, _contended = partial(_transfers, KEYS), partial(_transfers, ACCOUNTS)
LOADS = {
    "puts": Load("puts", _puts, 10),
    "quiet_puts": Load("25 puts/s to one of 1,000 regions", partial(_paced_puts, 1), 1, _bounds(KEYS, 1_000)),
    "slow_disk": Load("puts, the leader's syncs take 10 ms more", _puts, 5, sync_ms=[10]),
    "busy_puts": Load("puts, 64 tasks", _puts, 3, clients=64, are_tasks=True, rounds=100),
    "mixed": Load(
        "90% gets, 64 tasks, syncs take 1 ms more",
        _mostly_gets,
        8,
        clients=64,
        are_tasks=True,
        sync_ms=[1] * 3,
        rounds=80,
    ),
    "many_puts": Load("puts over 300 regions, 32 tasks", _puts, 4, _bounds(KEYS, 300), 32, are_tasks=True, rounds=60),
    "wide_puts": Load("puts over 50 regions, 32 tasks", _puts, 2, _bounds(KEYS, 50), 32, are_tasks=True, rounds=100),
    "splits": Load("a split, and 10 puts to the new region", _appends, KEYS_PER_SPLIT, operate=_split),
    "moves": Load("a move of 100 MB", _moved_rows, 1, operate=_move, stores=4, rounds=10),
    "gets": Load("gets", _gets, 100),
    "increments": Load("increments of one key, 8 clients", _increments, 5, clients=8),
    "transfers": Load("transfers", _any_transfers, 10),
    "wide_transfers": Load("transfers in 4 regions", _any_transfers, 4, _WIDE),
    "synced_transfers": Load(
        "transfers in 4 regions, syncs take 1 ms more", _any_transfers, 6, _WIDE, sync_ms=[1] * 3, rounds=60
    ),
    "contended": Load(
        "transfers among 10 accounts in 4 regions, 8 clients", _contended, 2, _NARROW, clients=8, rounds=24
    ),
    "contended_threads": Load(
        "transfers among 10 accounts, 8 threads of one client", _contended, 2, _NARROW, 8, are_threads=True, rounds=24
    ),
    "audits": Load("75% reads of all 10 accounts and 25% transfers, 8 clients", _audits, 6, _NARROW, clients=8),
    "locked_gets": Load(
        "gets past a dead client's locks in 16 regions",
        _locked_gets,
        8,
        _bounds(LOCKED_ROWS, 16),
        before_round=_leave_locks,
        rounds=10,
    ),
    "first_keys": Load("scans past 5,000 deleted keys", _first_keys, 5),
    "wide_scans": Load("scans of 16,000 rows in 16 regions", _scans, 1, _bounds(SCANNED_ROWS, 16)),
    "orders": Load("order entry", _orders, 4),
    "changes": Load("transactions that get and put one record", _changes, 10),
    "feeds": Load("feeds of 20 records from 5 prefixes", _feeds, 15),
    "inserts": Load(
        "inserts into a table of 3 regions", _inserts, 10, [pack(("table", "item", part)) for part in ("index", "row")]
    ),
}


def _threads(load: Load, url: str, seed: int, stack: ExitStack) -> tuple[Call, Callable[[], list[float]]]:
    """The functions that prepare a round, and that run it."""
    pool = stack.enter_context(ThreadPoolExecutor(load.clients))
    clients = [
        stack.enter_context(flaredb.open(url, timeout=60)) for _ in range(1 if load.are_threads else load.clients)
    ]
    calls = [load.prepare(clients[at % len(clients)], Random(seed + at)) for at in range(load.clients)]
    timed = partial(times_ms, count=load.calls)
    return partial(load.before_round, clients[0]), lambda: list(chain.from_iterable(pool.map(timed, calls)))


def _tasks(load: Load, url: str, seed: int, stack: ExitStack) -> tuple[Call, Callable[[], list[float]]]:
    """Like ``_threads``."""
    runner, db = stack.enter_context(asyncio.Runner()), aio.open(url, timeout=60)
    stack.callback(lambda: runner.run(db.close()))
    call: Callable[[], Any] = load.prepare(db, Random(seed))

    async def repeat(took_ms: list[float]) -> None:
        for _ in range(load.calls):
            began_s = time.perf_counter()
            await call()
            took_ms.append((time.perf_counter() - began_s) * 1000)

    async def run_round() -> list[float]:
        took_ms: list[float] = []
        await asyncio.gather(*(repeat(took_ms) for _ in range(load.clients)))
        return took_ms

    return lambda: None, lambda: runner.run(run_round())


def serve(load: Load, url: str, seed: int, relays: dict[str, str]) -> None:
    """For each line of the input, prepare a round, or run it and print its times.

    ``relays``: what to dial for each address.
    """

    def relayed(address: str, *arguments: Any) -> Any:
        return dial(relays[address] if relays else address, *arguments)

    with patch("flaredb.rpc.channels.dial", relayed), ExitStack() as stack:
        prepare_round, run_round = (_tasks if load.are_tasks else _threads)(load, url, seed, stack)
        for order in sys.stdin:
            print(json.dumps(prepare_round() if order == "prepare\n" else run_round()), flush=True)


if __name__ == "__main__":
    serve(LOADS[sys.argv[1]], *json.loads(sys.argv[2]))
