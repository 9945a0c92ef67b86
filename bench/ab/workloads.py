"""Workloads in virtual time. Each takes the optimisations that are off and a seed, and returns its figures."""

from __future__ import annotations

from collections.abc import Callable, Collection
from functools import partial
from itertools import count
from random import Random

from bench.ab.virtual import Figures, virtual_cluster

import flaredb
from flaredb.sim.system.disk import DiskSpeed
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


def even_bounds(keys: int, regions: int) -> list[bytes]:
    """The bounds that give each region as many keys."""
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
    with virtual_cluster(off, seed, even_bounds(keys, regions)) as cluster:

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


def deleted_keys(off: Off, seed: int, scans: int = 10, rows: int = 5_000) -> Figures:
    """A client deletes all keys but the last, in batches, and then reads the first one that is left."""
    with virtual_cluster(off, seed) as cluster:
        db, batches = cluster.open(), [list(map(key, range(first, first + BATCH))) for first in range(0, rows, BATCH)]
        for batch in [*batches, [key(rows)]]:
            db.put_many(dict.fromkeys(batch, VALUE))
        cluster.run([lambda: db.delete_many(batches.pop(0))], len(batches))
        return cluster.measure([lambda: list(db.scan(limit=1))], scans)
