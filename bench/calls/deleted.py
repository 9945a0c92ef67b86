"""What deleted keys cost a transactional scan while they wait for GC: ``python -m bench deleted [--jobs 40000]``.

One store. Each case has queues of its own, and times a take (scan for the first key, delete it, commit) while they are
new and after so many jobs have passed through them. The longest take is one that reads the deleted keys, once.

bulk      jobs are deleted 500 at a time
reverse   the same, and takes begin at the last key
locked    the same in two phases, so that the engine also has the traces of two locks for each job
expired   jobs expire instead
several   the jobs are spread over 20 queues, and takes go round
busy      a tenth of the jobs, with random keys, pass one by one from two producers to four consumers
versions  one key is overwritten for a tenth of the jobs; times a scan of it in a snapshot from half-way
"""

from __future__ import annotations

import argparse
import statistics
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from itertools import cycle
from uuid import uuid4

from bench.harness.flare_cluster import FlareCluster
from bench.harness.reporting import Table, times_ms

import flaredb
from flaredb.client.core.limits import ClientOptions

TAKES = 200
BATCH = 500
CASES = ("bulk", "reverse", "locked", "expired", "several", "busy", "versions")
Times = list[float]


def take(db: flaredb.Database, queue: bytes, reverse: bool = False) -> bool:
    """Take the first job, as the guide does. False if there is none."""

    def work(txn: flaredb.Transaction) -> bool:
        keys = list(txn.scan(prefix=queue, limit=1, reverse=reverse, keys_only=True))
        txn.delete_many(keys)
        return bool(keys)

    return db.run_transaction(work)


def pass_in_bulk(db: flaredb.Database, queue: bytes, jobs: int, expires: bool) -> None:
    """Put jobs and remove them."""
    for first in range(0, jobs, BATCH):
        keys = [queue + b"%08d" % number for number in range(first, min(first + BATCH, jobs))]
        db.put_many(dict.fromkeys(keys, b"job"), ttl=0.001 if expires else None)
        if not expires:
            db.delete_many(keys)


def pass_one_by_one(db: flaredb.Database, queue: bytes, jobs: int) -> None:
    """Run producers and consumers until the queue is empty."""

    def produce() -> None:
        for _ in range(jobs // 2):
            db.put(queue + uuid4().hex.encode(), b"job")

    with ThreadPoolExecutor(6) as pool:
        producers = [pool.submit(produce) for _ in range(2)]

        def consume() -> None:
            while not all(each.done() for each in producers) or take(db, queue):
                take(db, queue)

        for each in [*producers, *(pool.submit(consume) for _ in range(4))]:
            each.result()


def queue_case(db: flaredb.Database, case: str, jobs: int) -> tuple[Times, Times]:
    """Times of takes before and after."""
    queues = [b"%s/%02d/" % (case.encode(), number) for number in range(20 if case == "several" else 1)]
    reverse = case == "reverse"

    def takes(name: bytes) -> Times:
        for queue in queues:
            db.put_many({queue + (b"!" if reverse else b"z") + name + b"%03d" % n: b"job" for n in range(TAKES)})
        turns = cycle(queues)
        return times_ms(lambda: take(db, next(turns), reverse), TAKES)

    before = takes(b"0")
    for queue in queues:
        if case == "busy":
            pass_one_by_one(db, queue, jobs // 10)
        else:
            pass_in_bulk(db, queue, jobs // len(queues), case == "expired")
    return before, takes(b"1")


def versions_case(db: flaredb.Database, jobs: int) -> tuple[Times, Times]:
    """Times of scans of an old version, among two and among many."""
    found = []
    for count in (1, jobs // 20):
        overwrite = partial(db.put, b"versions/key", b"value")
        for _ in range(count):
            overwrite()
        with db.snapshot() as then:
            for _ in range(count):
                overwrite()
            found.append(times_ms(lambda: list(then.scan(prefix=b"versions/")), TAKES))
    return found[0], found[1]


def main(argv: list[str] | None = None) -> None:
    """Run the cases and print a line for each."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--jobs", type=int, default=40_000)
    parser.add_argument("--cases", nargs="+", choices=CASES, default=CASES)
    args = parser.parse_args(argv)
    table = Table("case:<10", "new, ms:>9.2f", "worn, ms:>10.2f", "ratio:>7.2f", "longest, ms:>13.1f")
    table.print_head()
    with FlareCluster(stores=1) as cluster:
        for case in args.cases:
            options = ClientOptions(one_phase_commit=case != "locked")
            with flaredb.open(cluster.url, timeout=30, options=options) as db:
                before, after = versions_case(db, args.jobs) if case == "versions" else queue_case(db, case, args.jobs)
            new, worn = statistics.median(before), statistics.median(after)
            table.print_row(case, new, worn, worn / new, max(after))
