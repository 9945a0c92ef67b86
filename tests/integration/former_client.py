"""A program of the last release. It makes a call of the kind that each line of input names, and prints the outcome."""

import contextlib
import itertools
import os
import random
import sys
import threading
import traceback
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass

import flaredb
from flaredb.errors import UndeterminedError
from flaredb.recipes import LeaseLostError, Lock

ACCOUNTS = [b"A/1", b"A/2", b"z/1", b"z/2"]
PATIENCE_S = 300


@dataclass
class Ticket:
    id: int
    place: int


def transfer(txn, pessimistic, rng):
    """Move 1 between two accounts, and count that."""
    read = txn.get_for_update if pessimistic else txn.get
    changes = dict(zip(rng.sample(ACCOUNTS, 2), (-1, 1), strict=True)) | {b"transfers": 1}
    for key, change in sorted(changes.items()):
        txn.put(key, b"%d" % (int(read(key) or b"0") + change))


def database_works(address, stack):
    """What old and new clients do alike with ``flaredb.open``, by name. Each has a client of its own."""
    expiring, watching, locking = (stack.enter_context(flaredb.open(address, timeout=PATIENCE_S)) for _ in range(3))
    with watching.snapshot() as now:
        seen = int(now.get(b"hot") or 0)
        watch = stack.enter_context(watching.watch(prefix=b"hot", after=now))
    lock = Lock(locking, b"lock")
    numbers = itertools.count()

    def expire():
        key = b"ttl/%d/%d" % (os.getpid(), next(numbers))
        with expiring.transaction() as txn:
            txn.put(key, b"1", ttl=3600)
            txn.put(key + b"/brief", b"1", ttl=0.2)
        while expiring.get(key + b"/brief"):
            threading.Event().wait(0.1)
        assert 3600 - PATIENCE_S < expiring.ttl(key) < 3600

    def follow():
        nonlocal seen
        newest = int(watching.get(b"hot") or 0)
        while seen < newest:
            seen += 1
            assert int(watch.next(PATIENCE_S).value) == seen

    def fence(txn, token):
        lock.require(txn)
        before = int(txn.get(b"fence") or 0)
        txn.put(b"fence", b"%d" % token)
        return before

    def hold():
        with contextlib.suppress(LeaseLostError), lock as token:
            assert locking.run_transaction(lambda txn: fence(txn, token), timeout=PATIENCE_S) < token

    return {"ttl": expire, "watch": follow, "lock": hold}


def table_works(address, stack):
    """As ``database_works``, for tables and range locks."""
    indexing = stack.enter_context(flaredb.open(address, timeout=PATIENCE_S))
    tickets = indexing.table("tickets", Ticket, key="id", indexes={"place": flaredb.Unique("place")})

    def move_to_end(txn):
        place = 1 + max((ticket.place for ticket in tickets.within(txn).index("place").scan()), default=0)
        tickets.within(txn).put(Ticket(place % 3, place))

    def index():
        indexing.run_transaction(move_to_end, pessimistic=True, timeout=PATIENCE_S)
        assert not tickets.check().problems
        assert tickets.index("place").page(limit=2).records
        with indexing.snapshot() as moment:
            places, rows = tickets.within(moment).index("place"), list(tickets.within(moment).scan())
            feed = places.page(prefixes=[0, *(ticket.place for ticket in rows)]).records
            assert feed == sorted(rows, key=lambda ticket: ticket.place)

    return {"table": index}


def outcome_of(work):
    """Do ``work`` once. Returns "done", "unknown", or the error."""
    try:
        work()
    except UndeterminedError:
        return "unknown"
    except Exception as error:
        traceback.print_exc()
        return repr(error)
    return "done"


def main(address, version):
    assert flaredb.__version__ == version, "the former version runs"
    rng = random.Random(2)
    with contextlib.ExitStack() as stack:
        db = stack.enter_context(flaredb.open(address, timeout=PATIENCE_S))

        def move():
            locks = rng.random() < 0.5
            db.run_transaction(lambda txn: transfer(txn, locks, rng), pessimistic=locks, timeout=PATIENCE_S)

        works = {"transfer": move, **database_works(address, stack), **table_works(address, stack)}

        def call(name):
            os.write(1, f"{name}:{outcome_of(works[name])}\n".encode())

        with ThreadPoolExecutor(len(works)) as threads:
            for line in sys.stdin:
                threads.submit(call, line.strip())


if __name__ == "__main__":
    main(*sys.argv[1:])
