"""A worker of ``python -m bench orders``, with the FlareDB of its side.

It responds to each line of JSON with one, and ends with its input. The first line has the arguments of ``work``.
"""

import json
import select
import sys
import threading
import time
from collections import Counter
from contextlib import ExitStack, closing
from random import Random
from typing import Any, NamedTuple
from unittest.mock import patch

from bench.applications.orders_app import MIX, FlareShop, Scale, Shop, draw_kind
from bench.applications.orders_audit import audit, read_books
from bench.applications.orders_postgres import PostgresShop

import flaredb
from flaredb.client.runtime.driver import Driver
from flaredb.client.txn.cores import SyncTxnCore

SAMPLES = 7
SETTLE_S = 0.2
"""After a counted transaction. Its background requests are sent by then, and at this pace the client takes no lease."""


class Call(NamedTuple):
    """A transaction with all its attempts. If it failed, ``error`` names the class, and ``attempts`` is 0."""

    kind: str
    began_s: float
    ended_s: float
    cpu_s: float
    attempts: int
    error: str


class Worker:
    """Works in one warehouse. Each line of input names one of its methods."""

    def __init__(self, shop: Shop, number: int) -> None:
        self._shop = shop
        self._home = number % shop.scale.warehouses
        self._chance = Random(number)
        self._calls: list[Call] = []
        self._is_started = False

    def serve(self) -> None:
        """Between ``start`` and ``stop``, it runs transactions while there is no input."""
        _respond(None)
        for line in sys.stdin:
            _respond(getattr(self, json.loads(line))())
            while self._is_started and not select.select([sys.stdin], [], [], 0)[0]:
                self._calls.append(self._call(draw_kind(self._chance)))

    def load(self) -> None:
        self._shop.load()

    def audit(self) -> list[str]:
        scale = self._shop.scale
        return audit(self._shop.run(lambda tables: read_books(tables, scale)), scale)

    def start(self) -> None:
        self._calls, self._is_started = [], True

    def stop(self) -> list[Call]:
        self._is_started = False
        return self._calls

    def requests(self) -> dict[str, Counter[str]]:
        """For each kind of transaction, those of the median sample."""
        samples = {kind: [self._requests_of(kind) for _ in range(SAMPLES)] for kind in MIX}
        return {kind: sorted(each, key=Counter.total)[SAMPLES // 2] for kind, each in samples.items()}

    def _requests_of(self, kind: str) -> Counter[str]:
        """To stores and PD, by their type."""
        sent: Counter[str] = Counter()
        perform = Driver.perform

        def counting(driver: Driver, step: Any, run: Any) -> None:
            sent[type(getattr(step, "command", step)).__name__] += 1
            perform(driver, step, run)

        # A request that its caller sends itself would not pass the driver.
        with patch.object(Driver, "perform", counting), patch.object(SyncTxnCore, "has_direct_path", False):
            self._shop.transact(kind, self._home, self._chance.getrandbits(64))
            threading.Event().wait(SETTLE_S)
        del sent["KeepVersions"]  # a timer sends it, for all transactions of the client
        return sent

    def _call(self, kind: str) -> Call:
        began_s, cpu_before_s, attempts, failure = time.monotonic(), time.process_time(), 0, ""
        try:
            attempts = self._shop.transact(kind, self._home, self._chance.getrandbits(64))
        except (flaredb.FlareDBError, TimeoutError) as error:
            failure = type(error).__name__
        return Call(kind, began_s, time.monotonic(), time.process_time() - cpu_before_s, attempts, failure)


def work(worker: int, url: str, layout: str, warehouses: int) -> None:
    """Connect, and do what the input asks for."""
    with ExitStack() as stack:
        if url.startswith("postgresql:"):
            shop: Shop = stack.enter_context(closing(PostgresShop(url, Scale(warehouses))))
        else:
            shop = FlareShop(stack.enter_context(flaredb.open(url)), layout, Scale(warehouses))
        Worker(shop, worker).serve()


def _respond(result: Any) -> None:
    print(json.dumps(result), flush=True)


if __name__ == "__main__":
    work(**json.loads(sys.stdin.readline()))
