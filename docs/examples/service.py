"""A small shop: sessions, counters, a table of orders with a feed and a queue, workers, a daily job and a leader.

Besides FlareDB it needs `pip install fastapi uvicorn`. Start it with `uvicorn service:app`, and further instances with
a --port of their own. All of them share one database: the directory ./shop, or the cluster that FLAREDB_URL names.
To look at its counters, run `flaredb kv scan --prefix count/ --db ./shop`.
"""

import asyncio
import os
import secrets
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from dataclasses import dataclass, replace
from datetime import UTC, datetime, timedelta
from typing import Annotated

from fastapi import Cookie, FastAPI, HTTPException, Query, Request, Response
from fastapi.responses import JSONResponse

from flaredb import aio, codecs
from flaredb.errors import ClientError
from flaredb.recipes.aio import Election, Job, LeaseLostError, Lock, Queue, RateLimiter

SESSION_S = 1800
PAGE_ORDERS = 8
DAY = timedelta(days=1)


@dataclass
class Order:
    number: int
    customer: str
    item: str
    state: str = "waiting"


def make_app(name: str) -> FastAPI:
    """One instance of the service; all that use the same database work together."""
    db = aio.open(None if os.environ.get("FLAREDB_URL") else "./shop")
    sessions = db.view("session/", "utf-8")
    orders = db.table("orders", Order, key="number", indexes={"by_customer": ("customer", "state")})
    counts = db.view("count/", codecs.json(int))
    to_pack = Queue(db, b"to-pack/", deadline=10)
    closings = Queue(db, b"closings/", codec=codecs.json(datetime), tries_max=1000)
    logins = RateLimiter(db, b"logins/", limit=5, per=60)
    election = Election(db, b"leader", name, ttl=3)

    async def forever(work: Callable[[], Awaitable[None]]) -> None:
        while True:
            try:
                await work()
            except ClientError, LeaseLostError:
                await asyncio.sleep(0.1)  # retry: the cluster is electing a leader, or another instance took over

    async def pack(txn: aio.Transaction, job: Job) -> None:
        """Counts each order once, even if two workers get its job."""
        await job.done(txn=txn)
        await orders.within(txn).update(int(job.data), lambda order: replace(order, state="packed"))
        await counts.within(txn).increment("packed")

    async def work() -> None:
        if job := await to_pack.claim():
            await db.run_transaction(lambda txn: pack(txn, job))

    async def close_day(txn: aio.Transaction, job: Job[datetime]) -> None:
        """Runs once for each midnight, also for those at which no instance was up."""
        await job.done(txn=txn)  # first, because that frees the key
        await closings.put(job.data + DAY, at=job.data + DAY, key="daily", txn=txn)
        totals = counts.within(txn)
        await totals.put(f"packed-until/{job.data:%F}", await totals.get("packed") or 0)

    async def close_days() -> None:
        if job := await closings.claim():
            await db.run_transaction(lambda txn: close_day(txn, job))

    async def lead(term: Lock) -> None:
        while term.is_held:
            packed = await counts.get("packed") or 0
            async with db.transaction() as txn:
                term.require(txn)  # a leader that was replaced writes nothing
                await txn.put(b"report", f"{packed} packed, says {name} in term {term.token}".encode())
            await asyncio.sleep(0.5)

    @asynccontextmanager
    async def lifespan(_app: FastAPI) -> AsyncIterator[None]:
        async with db:
            await orders.build_indexes()  # builds indexes that are new in this version of the service
            midnight = datetime.now(UTC).replace(hour=0, minute=0, second=0, microsecond=0)
            await closings.put(midnight, at=midnight, key="daily")  # adds a job only at the very first start
            works = work, close_days, lambda: election.run(lead, asyncio.Event())
            tasks = [asyncio.create_task(forever(each)) for each in works]
            yield
            for task in tasks:
                task.cancel()  # releases the leader's lock, or stops waiting for it
            await asyncio.wait(tasks)

    app = FastAPI(lifespan=lifespan)

    @app.exception_handler(ClientError)
    async def failed(_request: Request, error: ClientError) -> JSONResponse:
        if error.retryable:  # nothing was applied
            return JSONResponse({"detail": str(error)}, 503, {"Retry-After": "1"})
        return JSONResponse({"detail": str(error)}, 500)  # a retry would fail again, or could order twice

    async def customer_of(session: str) -> str:
        customer = await sessions.get(session)
        if customer is None:
            raise HTTPException(401, "log in first")
        await sessions.expire(session, SESSION_S)
        return customer

    @app.post("/login/{customer}")
    async def login(customer: str, response: Response) -> None:
        if not await logins.allow(customer):
            raise HTTPException(429, f"try again in {await logins.wait(customer):.0f} s")
        session = secrets.token_urlsafe()
        await sessions.put(session, customer, ttl=SESSION_S)
        response.set_cookie("session", session)

    @app.get("/")
    async def home(session: Annotated[str, Cookie()] = "") -> dict[str, str | int]:
        customer = await customer_of(session)
        return {"customer": customer, "visits": await counts.increment(f"visits/{customer}")}

    @app.post("/orders/{item}")
    async def order(item: str, session: Annotated[str, Cookie()] = "") -> str:
        number, customer = await db.new_id(), await customer_of(session)
        async with db.transaction() as txn:  # no order without its job, and no job without its order
            await orders.within(txn).insert(Order(number, customer, item))
            await to_pack.put(b"%d" % number, txn=txn)
        return str(number)  # as text, because JavaScript would round so large a number

    @app.get("/orders")
    async def my_orders(
        state: str = "packed", after: str | None = None, session: Annotated[str, Cookie()] = ""
    ) -> dict[str, object]:
        """A page of orders, the newest first. A forged cursor cannot reach the orders of another customer."""
        mine = (await customer_of(session), state)
        try:
            page = await orders.index("by_customer").page(mine, limit=PAGE_ORDERS, reverse=True, after=after)
        except ValueError as error:
            raise HTTPException(400, str(error)) from error
        return {"orders": {str(order.number): order.item for order in page.records}, "next": page.cursor}

    @app.get("/feed")
    async def feed(
        friend: Annotated[list[str], Query()], after: str | None = None, session: Annotated[str, Cookie()] = ""
    ) -> dict[str, object]:
        """What some customers have bought, the newest first, as in /feed?friend=ada&friend=bob."""
        await customer_of(session)
        theirs = [(customer, "packed") for customer in friend]
        try:
            page = await orders.index("by_customer").page(prefixes=theirs, limit=PAGE_ORDERS, reverse=True, after=after)
        except ValueError as error:
            raise HTTPException(400, str(error)) from error
        return {"bought": [(order.customer, order.item) for order in page.records], "next": page.cursor}

    @app.get("/report")
    async def report() -> str:
        return (await db.get(b"report") or b"nothing yet").decode()

    return app


app = make_app(secrets.token_hex(4))
