"""What a page of 50 records costs in a large and a small table: ``python -m bench tables [--rows 1000000]``.

Each table has a store of its own, and the calls alternate between them. Every page begins at a random place.

key       a page in the order of the primary key
by_state  a page of an index, newest first; its rows are near each other
slug      a page of a unique index, whose rows are spread over the whole table
cursor    the page of by_state that follows a cursor
insert    one record with two index entries; beside it, a transaction that reads and writes three keys without a table
"""

from __future__ import annotations

import argparse
import random
import statistics
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from hashlib import blake2b
from itertools import count

from bench.harness.flare_cluster import FlareCluster
from bench.harness.reporting import Table, in_turns

import flaredb
from flaredb.local.waiting import pause

PAGE = 50
BATCH = 500
SMALL = 1_000
EPOCH = datetime(2020, 1, 1, tzinfo=UTC)


@dataclass
class Issue:
    """About 150 bytes."""

    project: str
    number: int
    slug: str
    state: str
    created: datetime
    title: str = "The page is slow when there are many issues"


def issue(number: int) -> Issue:
    """Every other one is open."""
    slug = blake2b(b"%d" % number, digest_size=8).hexdigest()
    return Issue("web", number, slug, "open" if number % 2 else "closed", EPOCH + timedelta(minutes=number))


def cases(db: flaredb.Database, rows: int) -> dict[str, Callable[[], float]]:
    """Fill a table. Each function makes one call, and returns its milliseconds."""
    issues = db.table(
        "issues",
        Issue,
        key=("project", "number"),
        indexes={"slug": flaredb.Unique("slug"), "by_state": ("project", "state", "created")},
    )
    issues.build_indexes()
    with ThreadPoolExecutor(2) as pool:
        batches = (range(first, min(first + BATCH, rows)) for first in range(0, rows, BATCH))
        list(pool.map(lambda numbers: issues.put_many(map(issue, numbers)), batches))
    chance, new = random.Random(1), count(rows)

    def timed(call: Callable[[], flaredb.Page[Issue] | None]) -> float:
        began = time.perf_counter()
        page = call()
        took_ms = (time.perf_counter() - began) * 1000
        assert page is None or len(page.records) == PAGE
        return took_ms

    def by_state(end: datetime, after: str | None = None) -> flaredb.Page[Issue]:
        return issues.index("by_state").page(("web", "open"), end=end, limit=PAGE, reverse=True, after=after)

    def moment() -> datetime:
        return issue(chance.randrange(5 * PAGE, rows)).created

    def after_cursor() -> float:
        end = moment()
        cursor = by_state(end).cursor
        return timed(lambda: by_state(end, cursor))

    def three_keys(txn: flaredb.Transaction) -> None:
        keys = [b"plain/%d/%d" % (part, next(new)) for part in range(3)]
        txn.get_many(keys)
        txn.put_many(dict.fromkeys(keys, bytes(60)))

    return {
        "key": lambda: timed(lambda: issues.page("web", start=chance.randrange(rows - PAGE), limit=PAGE)),
        "by_state": lambda: timed(lambda: by_state(moment())),
        "slug": lambda: timed(lambda: issues.index("slug").page(start=f"{chance.randrange(0xE000):04x}", limit=PAGE)),
        "cursor": after_cursor,
        "insert": lambda: timed(lambda: issues.insert(issue(next(new)))),
        "(no table)": lambda: timed(lambda: db.run_transaction(three_keys)),
    }


def main(argv: list[str] | None = None) -> None:
    """Print the median of each case in both tables."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--rows", type=int, default=1_000_000, help=f"of the large table; the small one has {SMALL:,}")
    parser.add_argument("--calls", type=int, default=300, help="of each case in each table")
    parser.add_argument("--rest", type=float, default=20, help="seconds for splits and compactions after the load")
    arguments = parser.parse_args(argv)
    with ExitStack() as stack:
        began, sides = time.monotonic(), []
        for rows in (SMALL, arguments.rows):
            cluster = stack.enter_context(FlareCluster(stores=1))
            sides.append(cases(stack.enter_context(flaredb.open(cluster.url, timeout=60)), rows))
        print(f"loaded in {time.monotonic() - began:.0f} s; medians in ms")
        pause(arguments.rest)
        table = Table("rows:<12", f"{SMALL:,}:>12.2f", f"{arguments.rows:,}:>12.2f", "ratio:>8.2f")
        table.print_head()
        for name in sides[0]:
            runs = in_turns([side[name] for side in sides], arguments.calls, lambda call: call())
            small, large = map(statistics.median, runs.values())
            table.print_row(name, small, large, large / small)


if __name__ == "__main__":
    main()
