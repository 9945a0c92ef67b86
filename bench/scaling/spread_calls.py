"""The simple workloads of ``python -m bench spread``: an asyncio client in a process of its own."""

from __future__ import annotations

import asyncio
import json
import sys
import time
from collections import Counter
from contextlib import ExitStack, closing
from itertools import count

import uvloop
from bench.applications.workers import SOURCE, Child
from bench.calls.database import VALUE, Operation, single_call, transfer
from bench.calls.tables import Issue, issue
from bench.calls.transactions import KEYS, key_of

import flaredb
from flaredb import aio


class Caller:
    """Starts the process, which fills the database first. It ends with ``stack``."""

    def __init__(self, stack: ExitStack, name: str, url: str, work: str, in_flight: int) -> None:
        self.name = name
        self._child = stack.enter_context(closing(Child(SOURCE, __name__, url=url, work=work, in_flight=in_flight)))
        self._child.receive()
        self.workers = [self._child]
        self._done: list[tuple[float, int]] = []
        self._failures: dict[str, int] = {}

    def start(self) -> None:
        self._child.send("start")

    def stop(self) -> None:
        self._child.send("stop")
        self._done, self._failures = self._child.receive()

    def rate(self, from_s: float, to_s: float) -> float:
        """Of the calls that succeeded in that time. Pre: it has stopped."""
        return sum(calls for at_s, calls in self._done if from_s <= at_s < to_s) / (to_s - from_s)

    def print_calls(self) -> None:
        print(f"  {self.name}: failed calls: {self._failures or 'none'}")


async def prepare(db: aio.Database, name: str) -> Operation:
    """Fill the database for a workload, and return its call."""
    if name == "inserts":
        issues = db.table(
            "issues",
            Issue,
            key=("project", "number"),
            indexes={"slug": flaredb.Unique("slug"), "by_state": ("project", "state", "created")},
        )
        numbers = count()
        await issues.build_indexes()
        return lambda: issues.insert(issue(next(numbers)))
    for first in range(0, KEYS, 1_000):
        await db.put_many({key_of(number): VALUE for number in range(first, first + 1_000)})
    await db.get_many([key_of(number) for number in range(KEYS)])  # waits until these writes have released their locks
    return transfer(db, "transfer", "serializable") if name == "transfers" else single_call(db, name.removesuffix("s"))


async def _serve(url: str, work: str, in_flight: int) -> None:
    """Make calls from one line of input to the next."""
    done: Counter[float] = Counter()
    failures: Counter[str] = Counter()

    async def call() -> None:
        while True:
            try:
                await operation()
            except flaredb.FlareDBError as error:
                failures[type(error).__name__] += 1
            else:
                done[round(time.monotonic(), 2)] += 1

    async with aio.open(url, timeout=60) as db, asyncio.TaskGroup() as tasks:
        operation = await prepare(db, work)
        print(json.dumps(None), flush=True)
        await asyncio.to_thread(sys.stdin.readline)
        callers = [tasks.create_task(call()) for _ in range(in_flight)]
        await asyncio.to_thread(sys.stdin.readline)
        for caller in callers:
            caller.cancel()
    print(json.dumps([list(done.items()), failures]), flush=True)


if __name__ == "__main__":
    uvloop.run(_serve(**json.loads(sys.stdin.readline())))
