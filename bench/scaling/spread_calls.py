"""The simple workloads of ``python -m bench spread``: many clients, each with its own connections and one call at a
time, as the workers of a web application have. They are asyncio clients, so that a few processes can hold them all."""

import asyncio
import gc
import json
import random
import resource
import sys
import time
from collections import Counter
from collections.abc import Iterator
from contextlib import AsyncExitStack, ExitStack, closing
from dataclasses import replace
from itertools import count

import uvloop
from bench.applications.workers import SOURCE, Child
from bench.calls.database import KEYS, VALUE, Operation, key_of, single_call, transfer
from bench.calls.tables import Issue, issue

import flaredb
from flaredb import aio

PROCESSES = 2
CONNECTING_MAX = 16
PAGE, PAGED_ROWS = 20, 10_000
BATCH = 1_000


class Callers:
    """Starts the processes, and returns when each client has made one call. They end with ``stack``."""

    def __init__(self, stack: ExitStack, name: str, url: str, work: str, clients: int) -> None:
        self.name = name
        self.workers = [
            stack.enter_context(closing(Child(SOURCE, __name__, url=url, work=work, clients=clients, process=at)))
            for at in range(PROCESSES)
        ]
        self._done: list[tuple[float, int]] = []
        self._failures: Counter[str] = Counter()
        uvloop.run(_fill_at(url, work))
        self._send("connect")
        for worker in self.workers:
            worker.receive()

    def _send(self, order: str) -> None:
        for worker in self.workers:
            worker.send(order)

    def start(self) -> None:
        self._send("start")

    def stop(self) -> None:
        self._send("stop")
        for worker in self.workers:
            done, failures = worker.receive()
            self._done += done
            self._failures.update(failures)

    def rate(self, from_s: float, to_s: float) -> float:
        """Of the calls that succeeded in that time. Pre: it has stopped."""
        return sum(calls for at_s, calls in self._done if from_s <= at_s < to_s) / (to_s - from_s)

    def print_calls(self) -> None:
        print(f"  {self.name}: failed calls: {dict(self._failures) or 'none'}")


def _issues(db: aio.Database, *, has_indexes: bool) -> aio.Table[Issue]:
    if not has_indexes:
        return db.table("issues", Issue, key=("project", "number"))
    return db.table(
        "issues",
        Issue,
        key=("project", "number"),
        indexes={"slug": flaredb.Unique("slug"), "by_state": ("project", "state", "created")},
    )


def _random_issue() -> Issue:
    return replace(issue(random.getrandbits(22)), number=random.getrandbits(62), slug=random.randbytes(8).hex())


async def fill(db: aio.Database, work: str) -> None:
    """Write what a workload needs."""
    if work in ("inserts", "appends"):
        await _issues(db, has_indexes=True).build_indexes()
    elif work == "pages":
        issues = _issues(db, has_indexes=False)
        for first in range(0, PAGED_ROWS, BATCH):
            await issues.put_many(map(issue, range(first, first + BATCH)))
    else:
        for first in range(0, KEYS, BATCH):
            await db.put_many({key_of(number): VALUE for number in range(first, first + BATCH)})
        await db.get_many([key_of(number) for number in range(KEYS)])  # waits until the locks are released


async def _fill_at(url: str, work: str) -> None:
    async with aio.open(url, timeout=60) as db:
        await fill(db, work)


def operation(db: aio.Database, work: str, numbers: Iterator[int]) -> Operation:
    """A function that makes one call."""
    if work in ("gets", "puts"):
        return single_call(db, work.removesuffix("s"))
    if work == "transfers":
        return transfer(db, "transfer", "serializable")
    issues = _issues(db, has_indexes=work != "pages")
    if work == "pages":
        return lambda: issues.page("web", start=random.randrange(PAGED_ROWS - PAGE), limit=PAGE)
    return lambda: issues.insert(issue(next(numbers)) if work == "appends" else _random_issue())


async def _serve(url: str, work: str, clients: int, process: int) -> None:
    """Connect, start and stop, each at a line of input."""
    done: Counter[float] = Counter()
    failures: Counter[str] = Counter()

    async def call(make: Operation) -> None:
        while True:
            try:
                await make()
            except flaredb.FlareDBError as error:
                failures[type(error).__name__] += 1
            else:
                done[round(time.monotonic(), 2)] += 1

    await asyncio.to_thread(sys.stdin.readline)
    async with AsyncExitStack() as stack, asyncio.TaskGroup() as tasks:
        numbers = count(process, PROCESSES)
        dbs = [await stack.enter_async_context(aio.open(url, timeout=60)) for _ in range(process, clients, PROCESSES)]
        operations = [operation(db, work, numbers) for db in dbs]
        for first in range(0, len(operations), CONNECTING_MAX):
            await asyncio.gather(*(make() for make in operations[first : first + CONNECTING_MAX]))
        gc.freeze()  # otherwise each full collection stops hundreds of clients
        print(json.dumps(None), flush=True)
        await asyncio.to_thread(sys.stdin.readline)
        callers = [tasks.create_task(call(make)) for make in operations]
        await asyncio.to_thread(sys.stdin.readline)
        for caller in callers:
            caller.cancel()
    print(json.dumps([list(done.items()), failures]), flush=True)


if __name__ == "__main__":
    _, files_max = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))
    uvloop.run(_serve(**json.loads(sys.stdin.readline())))
