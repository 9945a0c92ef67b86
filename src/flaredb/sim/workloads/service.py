"""A web service on ``flaredb.aio``: several processes whose callers use keys, transactions, a table and recipes.

Callers give up at their own time limits, by ``asyncio.timeout`` or by the client's ``timeout``.
"""

import asyncio
from collections.abc import Awaitable, Callable, Coroutine, Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

from flaredb import aio
from flaredb.client.core.errors import ClientError
from flaredb.client.core.txn.state.key_ranges import WriteSet
from flaredb.recipes.aio import Counter, Queue, RateLimiter
from flaredb.sim.system.process import Costs, Process
from flaredb.sim.system.threads import running_loop
from flaredb.sim.world import SECOND, Violation

if TYPE_CHECKING:
    from flaredb.sim.machines.cluster import SimCluster


KEYS = ACCOUNTS = 400
HOT_KEY = b"k500/hot"
PATIENCE_SECONDS = 120


@dataclass
class Post:
    """A record of the service's table."""

    id: int
    author: int
    text: str


@dataclass(slots=True)
class ServiceCall:
    """One call of the service."""

    kind: str
    began_us: int
    ended_us: int = 0
    """0 while it runs, and if its process has died."""

    error: str = ""

    @property
    def has_succeeded(self) -> bool:
        """True if it has ended in time, and without an error."""
        return bool(self.ended_us) and not self.error


class Worker(Process):
    """One process of the service, with a client of its own."""

    def __init__(self, service: Service, name: str, costs: Costs) -> None:
        super().__init__(service.cluster.network, name, costs)
        self._service, self._rng = service, self.world.rng(name)

    def start(self) -> None:
        """Start the process, and open the database."""
        self.boot()
        with self.loop.entered():
            url = f"flaredb://{','.join(self._service.cluster.pd.addresses)}"
            self.db = db = aio.open(url, timeout=self._service.timeout_s, admission=self._service.has_admission)
        self._posts = db.table("posts", Post, key="id", indexes={"by_author": "author"})
        self._jobs, self._visits = Queue(db, b"jobs/"), Counter(db, b"visits/")
        self._limiter = RateLimiter(db, b"limits/", 1_000, 1)
        self.spawn(self.keep_open(db))

    async def keep_open(self, db: aio.Database) -> None:
        """Close a database when this process ends."""
        async with db:
            await asyncio.Event().wait()

    def spawn[T](self, work: Coroutine[Any, Any, T]) -> asyncio.Task[T]:
        """Begin a task in this process. Its error ends the run."""
        loop = self.loop

        def check(task: asyncio.Task[T]) -> None:
            if not task.cancelled() and (error := task.exception()) is not None:
                loop.fail(error)

        with loop.entered():
            task = loop.create_task(work)
        task.add_done_callback(check)
        return task

    async def call(
        self, kind: str, limit_s: float | None = None, work: Callable[[], Awaitable[Any]] | None = None
    ) -> ServiceCall:
        """Make and record one call: ``work``, or the method that is named like its kind."""
        call = ServiceCall(kind, self.loop.now_us)
        self._service.calls.append(call)
        try:
            async with asyncio.timeout(limit_s):
                await (work or getattr(self, kind))()
        except (ClientError, TimeoutError) as error:
            call.error = f"{type(error).__name__}: {error}"
            self.world.explain(self.name, "because", f"{kind}: {call.error}")
        call.ended_us = self.loop.now_us
        self.world.trace(self.name, kind, "failed" if call.error else "done")
        return call

    # ------------------------------------------------ the kinds of calls

    def _key(self, name: bytes = b"") -> bytes:
        return b"k%03d/%b" % (self._rng.randrange(KEYS) * 1_000 // KEYS, name)

    async def get(self) -> None:
        """Read one of many keys."""
        await self.db.get(self._key())

    async def put(self) -> None:
        """Write one of many keys."""
        await self.db.put(self._key(), b"x" * 50)

    async def increment(self) -> None:
        """Change the key that all callers change."""
        await self.db.increment(HOT_KEY)

    async def new_id(self) -> None:
        """Take a timestamp."""
        await self.db.new_id()

    async def transfer(self) -> None:
        """Move money between two accounts, which are usually in different regions."""
        source, target = self._key(b"account"), self._key(b"account")

        async def move(txn: aio.Transaction) -> None:
            for key, amount in ((source, -1), (target, 1)):
                await txn.put(key, b"%d" % (int(await txn.get(key) or 0) + amount))

        await self.db.run_transaction(move, timeout=self._service.timeout_s)

    async def post(self) -> None:
        """Write a row with an index."""
        await self._posts.put(
            Post(self._rng.randrange(10 * KEYS), self._rng.randrange(KEYS), "text"), timeout=self._service.timeout_s
        )

    async def page(self) -> None:
        """Read some rows."""
        await self._posts.page(limit=5)

    async def recipe(self) -> None:
        """Use a queue, a counter or a rate limiter."""
        dice = self._rng.randrange(3)
        if dice == 0:
            await self._jobs.put(b"job")
        elif dice == 1:
            await self._visits.add(1)
        else:
            await self._limiter.allow(f"user {self._rng.randrange(KEYS)}")


def _charged[T](compare: Callable[..., T]) -> Callable[..., T]:
    def charged(*arguments: Any) -> T:
        loop = running_loop()
        loop.spend(loop.process.costs.comparison)
        return compare(*arguments)

    return charged


class Service:
    """The workers, and all calls that they have made."""

    def __init__(self, cluster: SimCluster, workers: int, costs: Costs, timeout_s: float | None = None) -> None:
        self.cluster, self.timeout_s = cluster, timeout_s
        self._world, self._rng = cluster.world, cluster.world.rng("service")
        self.calls: list[ServiceCall] = []
        self.workers = [Worker(self, f"app{number}", costs) for number in range(workers)]
        self.is_stopped, self.has_admission = False, True
        self.speed = 1.0
        """A factor on the rate at which calls arrive."""
        self._world.patched.patches.append((WriteSet, "shared_key", _charged(WriteSet.shared_key)))

    def start(self, kinds: Sequence[str]) -> None:
        """Start the workers, each of which connects by making every kind of call. Errors: Violation."""

        async def warm_up(worker: Worker) -> None:
            for kind in dict.fromkeys(kinds):
                while (await worker.call(kind)).error:
                    await asyncio.sleep(0.1)

        for worker in self.workers:
            worker.start()
            self.finish([worker.spawn(warm_up(worker))], "a new client's first calls")

    def finish[T](self, tasks: Sequence[asyncio.Task[T]], what: str) -> list[T]:
        """Run until the tasks have ended. Errors: Violation."""
        left = list(tasks)

        def are_done() -> bool:
            while left and left[-1].done():
                left.pop()
            return not left

        self._world.run_until(self._world.now_us + PATIENCE_SECONDS * SECOND, are_done)
        if left:
            raise Violation(f"{what} do not end within {PATIENCE_SECONDS} s")
        return [task.result() for task in tasks]

    def capacity(self, kinds: Sequence[str], callers: int, seconds: float) -> float:
        """The calls a second of so many callers in each worker that never pause, in the second half of this time."""
        half_us = int(seconds * SECOND / 2)
        end_us, first = self._world.now_us + 2 * half_us, len(self.calls)

        async def repeat(worker: Worker) -> None:
            failed = ""  # is retried, or cheap calls would count in place of the costly ones that are refused
            while self._world.now_us < end_us:
                call = await worker.call(failed or self._rng.choice(kinds))
                failed = call.kind if call.error else ""

        self.finish([each.spawn(repeat(each)) for each in self.workers for _ in range(callers)], "the busy callers")
        done = (call for call in self.calls[first:] if call.has_succeeded)
        return sum(end_us - half_us < call.ended_us <= end_us for call in done) * SECOND / half_us

    def offer(self, kinds: Sequence[str], per_s: float, limit_s: float | None) -> None:
        """Let calls arrive at this rate until ``is_stopped``, whether or not the earlier ones have ended."""
        if not self.is_stopped:
            worker = self._rng.choice([worker for worker in self.workers if worker.is_up])
            worker.spawn(worker.call(self._rng.choice(kinds), limit_s))
            self._world.after(
                int(self._rng.uniform(0.5, 1.5) * SECOND / (per_s * self.speed)),
                lambda: self.offer(kinds, per_s, limit_s),
            )

    def check_data(self) -> None:
        """The hot key has every confirmed increment and none twice, and no money is lost. Errors: Violation."""

        async def read(db: aio.Database) -> dict[bytes, bytes]:
            return {key: value async for key, value in db.scan(prefix=b"k", timeout=PATIENCE_SECONDS)}

        worker = next(worker for worker in self.workers if worker.is_up)
        (rows,) = self.finish([worker.spawn(read(worker.db))], "the last reads")
        increments = [call for call in self.calls if call.kind == "increment"]
        confirmed = sum(call.has_succeeded for call in increments)
        if not confirmed <= int(rows.get(HOT_KEY, 0)) <= len(increments):
            raise Violation(f"the hot key is {rows.get(HOT_KEY)!r} after {confirmed} of {len(increments)} increments")
        if total := sum(int(value) for key, value in rows.items() if key.endswith(b"account")):
            raise Violation(f"the service's accounts have {total} in all, not 0")
