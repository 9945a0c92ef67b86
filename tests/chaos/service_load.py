"""Runs two instances of docs/examples/service.py, and their customers, until its input ends.

Arguments: requests per second. The cluster is that of FLAREDB_URL. In the end it prints one line of JSON.
"""

import asyncio
import contextlib
import json
import logging
import random
import runpy
import sys
import time
import traceback
from collections import Counter
from typing import Any

import httpx2

import flaredb
from flaredb.errors import ClientError
from flaredb.recipes import LeaseLostError
from flaredb.tuples import pack
from tests.patience import HANG_S
from tests.tidy.sources import ROOT

CUSTOMERS = 10
REQUESTS = {
    ("GET", "/"): 8,
    ("GET", "/orders"): 2,
    ("POST", "/orders/tea"): 5,
    ("GET", "/report"): 4,
    ("POST", "/login/{}"): 1,
}
"""With their weights."""


class Findings(logging.Handler):
    """Counts responses, and the exceptions that are not FlareDB's, also those that are only logged."""

    def __init__(self) -> None:
        super().__init__(logging.WARNING)
        self.statuses: Counter[int] = Counter()
        self.foreign: Counter[str] = Counter()
        self.orders = 0

    def emit(self, record: logging.LogRecord) -> None:
        if record.exc_info and record.exc_info[1]:
            self.note(record.exc_info[1])

    def note(self, error: BaseException) -> None:
        if not isinstance(error, ClientError | LeaseLostError):
            self.foreign["".join(traceback.format_exception(error))] += 1


async def shop(browser: httpx2.AsyncClient, name: str, period_s: float, findings: Findings) -> None:
    """One customer, with at most one request in each period."""
    chance = random.Random(name)
    await asyncio.sleep(chance.uniform(0, period_s))
    status = 401
    while True:
        due_s = time.monotonic() + period_s
        (request,) = chance.choices(list(REQUESTS), list(REQUESTS.values()))
        method, path = ("POST", "/login/{}") if status == 401 else request
        try:
            status = (await browser.request(method, path.format(name))).status_code
        except Exception as error:
            findings.note(error)
            status = 500
        findings.statuses[status] += 1
        findings.orders += status == 200 and path.startswith("/orders/")
        await asyncio.sleep(due_s - time.monotonic())


async def settle() -> tuple[int, int]:
    """Wait until the workers have packed all orders. Returns their number, and how many the service has counted."""
    end_s = time.monotonic() + HANG_S
    async with flaredb.aio.open(timeout=HANG_S) as db:
        while True:
            async with db.snapshot() as now:
                orders = await now.count(prefix=pack(("table", "orders", "row")))
                packed = int(await now.get(b"count/packed") or 0)
            if packed >= orders or time.monotonic() > end_s:
                return orders, packed
            await asyncio.sleep(0.2)


async def serve(rate: float) -> dict[str, Any]:
    findings = Findings()
    logging.getLogger().addHandler(findings)
    sys.unraisablehook = lambda found: findings.note(found.exc_value)
    service = runpy.run_path(str(ROOT / "docs" / "examples" / "service.py"))
    apps = [service["app"], service["make_app"]("other")]
    async with contextlib.AsyncExitStack() as stack:
        for app in apps:
            await stack.enter_async_context(app.router.lifespan_context(app))
        background = [task for task in asyncio.all_tasks() if task.get_coro().__name__ == "forever"]
        assert background, "the service has workers"
        customers = []
        for number in range(CUSTOMERS):
            transport = httpx2.ASGITransport(apps[number % len(apps)])
            browser = await stack.enter_async_context(httpx2.AsyncClient(transport=transport, base_url="http://shop"))
            customers.append(asyncio.create_task(shop(browser, f"customer-{number}", CUSTOMERS / rate, findings)))
        print("serving", flush=True)
        await asyncio.to_thread(sys.stdin.read)
        for task in customers:
            task.cancel()
        await asyncio.wait(customers)
        orders, packed = await settle()
        for task in filter(asyncio.Task.done, background):
            findings.foreign["background work has ended: " + "".join(traceback.format_exception(task.exception()))] += 1
    return {
        "statuses": findings.statuses,
        "foreign": findings.foreign,
        "acknowledged": findings.orders,
        "orders": orders,
        "packed": packed,
    }


if __name__ == "__main__":
    print(json.dumps(asyncio.run(serve(float(sys.argv[1])))))
