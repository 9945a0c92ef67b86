"""Workloads in virtual time. Each takes the optimisations that are off and a seed, and returns its figures."""

from __future__ import annotations

from collections.abc import Callable, Collection
from functools import partial
from itertools import count
from random import Random

from bench.ab.virtual import Figures, VirtualClient, virtual_cluster
from bench.applications.orders_app import SCHEMAS, FlareShop, Item, Scale, draw_kind
from greenlet import greenlet

import flaredb
from flaredb.sim.machines.disk import DiskSpeed
from flaredb.tuples import pack
from flaredb.txn.rows import encode_key

Off = Collection[str]
Operation = Callable[[flaredb.Database, list[bytes]], object]
"""Takes two different random keys."""

VALUE = b"v" * 100
BATCH = 500


def key(number: int) -> bytes:
    """Keys sort as their numbers do."""
    return b"key/%08d" % number


def put(db: flaredb.Database, keys: list[bytes]) -> None:
    db.put(keys[0], VALUE)


def get(db: flaredb.Database, keys: list[bytes]) -> None:
    db.get(keys[0])


def increment(db: flaredb.Database, _keys: list[bytes]) -> None:
    db.increment(b"counter")


def transfer(db: flaredb.Database, keys: list[bytes]) -> None:
    def work(txn: flaredb.Transaction) -> None:
        for account, amount in sorted(zip(keys, (-1, 1), strict=True)):
            txn.put(account, b"%d" % (int(txn.get(account) or 0) + amount))

    db.run_transaction(work)


def _bounds(keys: int, regions: int) -> list[bytes]:
    return [key(keys * number // regions) for number in range(1, regions)]


def calls(
    operation: Operation,
    off: Off,
    seed: int,
    *,
    clients: int = 1,
    tasks: int = 1,
    total: int = 200,
    keys: int = 100_000,
    regions: int = 1,
    pause_ms: float = 0,
    leader_sync_ms: int = 0,
) -> Figures:
    """Each task of each client repeats an operation. A quarter as many operations come first, and are not counted."""
    with virtual_cluster(off, seed, _bounds(keys, regions)) as cluster:

        def call(db: flaredb.Database, rng: Random) -> None:
            operation(db, [key(number) for number in rng.sample(range(keys), 2)])

        callers = [cluster.open() for _ in range(clients)] * tasks
        for node in cluster.stores:
            if leader_sync_ms and node.store and any(peer.is_leader for peer in node.store.peers.values()):
                node.disk.speed = DiskSpeed(leader_sync_ms * 1_000, leader_sync_ms * 1_000)
        work, each = [partial(call, db, Random(cluster.rng.random())) for db in callers], total // len(callers)
        cluster.run(work, each // 4, pause_ms)
        return cluster.measure(work, each, pause_ms)


def splits(off: Off, seed: int) -> Figures:
    """A client appends keys, and the last region splits after every 20 of them."""
    with virtual_cluster(off, seed) as cluster:
        db, numbers = cluster.open(), count(1)

        def append() -> None:
            db.put(key(number := next(numbers)), VALUE)
            if number % 20 == 0:
                cluster.admin.split_at([encode_key(key(number))])
            db.get(key(max(number - 10, 0)))

        return cluster.measure([append], 200)


def long_scan(off: Off, seed: int, rows: int = 8_000, regions: int = 16) -> Figures:
    """A client reads all rows."""
    with virtual_cluster(off, seed, _bounds(rows, regions)) as cluster:
        db = cluster.open()
        for first in range(0, rows, rows // regions):
            db.put_many({key(number): VALUE for number in range(first, first + rows // regions)})
        return cluster.measure([lambda: list(db.scan())], 1)


def deleted_keys(off: Off, seed: int, *, scans: int, rows: int = 5_000) -> Figures:
    """A client deletes all keys but the last, in batches, and then reads the first one that is left."""
    with virtual_cluster(off, seed) as cluster:
        db, batches = cluster.open(), [list(map(key, range(first, first + BATCH))) for first in range(0, rows, BATCH)]
        for batch in [*batches, [key(rows)]]:
            db.put_many(dict.fromkeys(batch, VALUE))
        deletes = cluster.measure([lambda: db.delete_many(batches.pop(0))], len(batches))
        figures = cluster.measure([lambda: list(db.scan(limit=1))], scans)
        return figures | {"engine reads of the deletes": deletes["engine reads"] * rows / BATCH}


def dead_writer(off: Off, seed: int, rows: int = 400) -> Figures:
    """A client dies between the two phases of a commit. Another gets its keys a minute later."""
    with virtual_cluster(off, seed, _bounds(rows, 4)) as cluster:
        db, writer = cluster.open(), VirtualClient(cluster, "writer")
        greenlet(flaredb.Database(writer).put_many).switch({key(number): VALUE for number in range(rows)})
        while not any(list(node.disk.engine.scan("txn-lock", b"", None)) for node in cluster.stores):
            cluster.sleep(0.1)
        writer.driver.steps_left = 0
        cluster.sleep(60_000)
        return cluster.measure([lambda: db.get(key(cluster.rng.randrange(rows)))], 100)


def orders(off: Off, seed: int, layout: str = "tables") -> Figures:
    """One terminal of ``bench orders``, with a region for each table, or one for all."""
    with virtual_cluster(off, seed, [pack(("table", name)) for name in SCHEMAS if layout == "tables"]) as cluster:
        shop, rng = FlareShop(cluster.open(), layout, Scale(warehouses=1, items=100, customers=6)), Random(seed)
        shop.load()
        terminal = [lambda: shop.transact(draw_kind(rng), 0, rng.getrandbits(32))]
        cluster.run(terminal, 30, pause_ms=20)
        return cluster.measure(terminal, 60, pause_ms=20)


def inserts(off: Off, seed: int) -> Figures:
    """A client inserts rows into a table whose definition, index and rows are in different regions."""
    with virtual_cluster(off, seed, [pack(("table", "item", part)) for part in ("index", "row")]) as cluster:
        items, numbers = cluster.open().table("item", Item, key="item", indexes={"price": "price"}), count()
        writer = [lambda: items.insert(Item(next(numbers), cluster.rng.randrange(100)))]
        cluster.run(writer, 50, pause_ms=20)
        return cluster.measure(writer, 100, pause_ms=20)
