"""A queue's jobs on raw data.

Its keys: job/ID data, claim/ID the worker that has it (expires), tries/ID, dead/ID data, next the last id.
They alone say what is true.

A worker takes the first free job of the first page. If all of those are claimed, hints spare it reading all claims:
seen, the id up to which workers have looked; wake/TIME/ID, when a claim behind the first page ends; sweep, how far a
slow round over all jobs has got, which finds what has no hint.
"""

import secrets
import time
from contextlib import suppress

from flaredb.client.interface import now_s, partial_write
from flaredb.client.interface.aio_clients import AsyncCalls
from flaredb.errors import ClientError
from flaredb.recipes.aio.calls import Alarm, occupy, seconds_until, vacate
from flaredb.recipes.aio.tasks import whole
from flaredb.recipes.aio.tries_limit import TriesLimit
from flaredb.recipes.claims import Claim

POLL_S = 1.0
"""How often a waiting worker looks for jobs whose claim has expired. New jobs wake it at once, except on TiKV."""

PAGE_JOBS = 32
SWEEP_JOBS = 256
WAKE_PAGES_MAX = 8
LATE_JOBS = 16
"""Jobs are not written in the order of their ids. So many before ``seen`` are looked at again."""

CLOCKS_APART_S = 3
HINTS_KEPT_S = 3600
TRIES_KEPT_S = 7 * 24 * 3600


class RawJobs:
    """See Queue."""

    def __init__(self, db: AsyncCalls, prefix: bytes, deadline: float, limit: TriesLimit) -> None:
        self._db = db
        self._prefix = prefix
        self._jobs, self._claims, self._wake = prefix + b"job/", prefix + b"claim/", prefix + b"wake/"
        self._deadline = deadline
        self._limit = limit
        self._sweep_s = 0.0

    async def put(self, data: bytes, delay: float) -> bytes:
        """A delay is a claim that no worker has. It is written first, so that nobody finds the job free."""
        job_id = b"%020d" % await self._db.increment(self._prefix + b"next", idempotent=True)
        if delay:
            await self._db.put(self._claims + job_id, b"delayed", ttl=delay, idempotent=True)
        await self._db.put(self._jobs + job_id, data, idempotent=True)
        if delay:
            await self._hint_if_used(job_id, delay)
        return job_id

    async def revive(self, job_id: bytes) -> bool:
        """See Queue."""
        data = await self._db.get(self._prefix + b"dead/" + job_id)
        if data is not None:
            await self._db.delete(self._prefix + b"tries/" + job_id, idempotent=True)
            await self._db.put(self._jobs + job_id, data, idempotent=True)
            try:
                await self._db.delete(self._prefix + b"dead/" + job_id, idempotent=True)
            except ClientError as error:
                raise partial_write(error, "the job is queued again, but may still be a dead letter too") from error
            await self._hint_if_used(job_id, 0)
        return data is not None

    async def finish(self, job_id: bytes, owner: bytes) -> None:
        """The job may have become a dead letter meanwhile."""
        await self._remove(job_id, owner, self._prefix + b"dead/" + job_id)

    async def _remove(self, job_id: bytes, owner: bytes, *more_keys: bytes) -> None:
        """The claim goes last, so that nobody claims what is done."""
        await self._db.delete_many([self._jobs + job_id, *more_keys], idempotent=True)
        with suppress(ClientError):  # the job is done, and these keys expire
            await self._db.delete(self._prefix + b"tries/" + job_id, idempotent=True)
            await vacate(self._db, self._claims + job_id, owner)

    async def give_back(self, job_id: bytes, owner: bytes, after: float) -> None:
        """See Queue."""
        if after:
            await self._db.compare_and_swap(self._claims + job_id, owner, secrets.token_hex(8).encode(), ttl=after)
        else:
            await vacate(self._db, self._claims + job_id, owner)
        await self._hint_if_used(job_id, after)

    async def extend(self, job_id: bytes, owner: bytes, deadline: float) -> bool:
        """See Queue."""
        if not await self._db.compare_and_swap(self._claims + job_id, owner, owner, ttl=deadline):
            return False
        await self._hint_if_used(job_id, deadline)
        return True

    renew = extend

    async def unclaim(self, claim: Claim) -> None:
        """Give a job back that no worker has seen: the try does not count."""
        await self._db.increment(self._prefix + b"tries/" + claim.id, -1, ttl=TRIES_KEPT_S, idempotent=False)
        await self.give_back(claim.id, claim.owner, 0)

    # ------------------------------------------------ claiming

    async def claim(self, claims: list[Claim], due_s: float | None) -> float:
        """Wait until a job is claimed and added to ``claims``, or until ``due_s``. Returns when it last woke up."""
        awake_s = now_s()
        alarm = Alarm(self._db, self._claims, self._prefix + b"job0")
        told: list[bytes] = []

        def matters(key: bytes, value: bytes | None) -> bool:
            may_be_free = key.startswith(self._claims if value is None else self._jobs)
            if may_be_free:
                told.append(key.rpartition(b"/")[2])
            return may_be_free

        while not await self._poll(claims, told) and (left_s := seconds_until(due_s, POLL_S)) > 0:
            told.clear()
            if alarm.is_set:
                await alarm.wait(left_s, matters)
            else:
                await alarm.set()
            awake_s = now_s()
        return awake_s

    async def _poll(self, claims: list[Claim], told: list[bytes]) -> bool:
        ids = await self._ids(b"", PAGE_JOBS)
        if await self._take_one(claims, ids, is_hinted=False):
            return True
        if len(ids) < PAGE_JOBS:
            return False
        if await self._take_one(claims, await self._existing(told)) or await self._take_woken(claims):
            return True
        ways = [self._take_new, self._take_swept]
        if now_s() >= self._sweep_s:  # so that new jobs cannot keep old ones waiting for ever
            self._sweep_s = now_s() + POLL_S
            ways.reverse()
        return await ways[0](claims, ids[-1]) or await ways[1](claims, ids[-1])

    async def _take_new(self, claims: list[Claim], behind: bytes) -> bool:
        seen = int(await self._db.get(self._prefix + b"seen") or 0)
        behind = max(behind, b"%020d" % max(0, seen - LATE_JOBS))
        while not claims and (ids := await self._ids(behind, PAGE_JOBS)):
            behind = claims[0].id if await self._take_one(claims, ids) else ids[-1]
        if int(behind) > seen:
            await self._db.maximum(self._prefix + b"seen", int(behind))
        return bool(claims)

    async def _take_swept(self, claims: list[Claim], behind: bytes) -> bool:
        before, seen = await self._db.get_many([self._prefix + b"sweep", self._prefix + b"seen"])
        page = await self._ids(max(behind, before or b""), SWEEP_JOBS)
        ids = [job_id for job_id in page if int(job_id) <= int(seen or 0)]
        end = ids[-1] if len(ids) == SWEEP_JOBS else b""
        reached = claims[0].id if await self._take_one(claims, ids) else end
        if reached != (before or b""):
            await self._db.put(self._prefix + b"sweep", reached, idempotent=True)
        return bool(claims)

    async def _take_woken(self, claims: list[Claim]) -> bool:
        unix_s = int(time.time())
        start, late, end = self._wake, self._wake_key(unix_s - CLOCKS_APART_S), self._wake_key(unix_s + 1)
        for _ in range(WAKE_PAGES_MAX):
            hints = [key async for key, _ in self._db.scan(start, end, limit=PAGE_JOBS)]
            ids = await self._existing([key.rpartition(b"/")[2] for key in hints])
            if await self._take_one(claims, ids):
                hints = hints[: [key.rpartition(b"/")[2] for key in hints].index(claims[0].id) + 1]
            # A claim that outlasts its hint has been extended, and has another.
            if used := [key for key in hints if key < late or (claims and key == hints[-1])]:
                await self._db.delete_many(used, idempotent=True)
            if claims or len(hints) < PAGE_JOBS:
                break
            start = hints[-1] + b"\x00"
        return bool(claims)

    async def _take_one(self, claims: list[Claim], ids: list[bytes], is_hinted: bool = True) -> bool:
        """Claim the first of these jobs that is free."""
        owners = await self._db.get_many([self._claims + job_id for job_id in ids]) if ids else []
        for job_id, owner in zip(ids, owners, strict=True):
            if not owner and await whole(self._take(claims, job_id)):
                if is_hinted:
                    await self._hint(job_id, self._deadline)
                return True
        return False

    async def _take(self, claims: list[Claim], job_id: bytes) -> bool:
        owner = secrets.token_hex(8).encode()
        if not await occupy(self._db, self._claims + job_id, owner, self._deadline):
            return False
        tries_key = self._prefix + b"tries/" + job_id
        data, earlier, limit = await self._db.get_many([self._jobs + job_id, tries_key, self._limit.key])
        if data is None:  # done since the scan
            await vacate(self._db, self._claims + job_id, owner)
            return False
        tries = int(earlier or 0) + 1  # only the holder of the claim counts, and a put can be repeated
        await self._db.put(tries_key, b"%d" % tries, ttl=TRIES_KEPT_S, idempotent=True)
        if tries <= self._limit.of(limit):
            claims.append(Claim(job_id, data, tries, owner))
            return True
        await self._db.put(self._prefix + b"dead/" + job_id, data, idempotent=True)
        await self._remove(job_id, owner)
        return False

    async def _ids(self, behind: bytes, limit: int) -> list[bytes]:
        keys = self._db.scan(self._jobs + behind + b"\x00", self._prefix + b"job0", keys_only=True, limit=limit)
        return [key.removeprefix(self._jobs) async for key in keys]

    async def _existing(self, ids: list[bytes]) -> list[bytes]:
        found = await self._db.get_dict([self._jobs + job_id for job_id in ids]) if ids else {}
        return [key.removeprefix(self._jobs) for key in found]

    # ------------------------------------------------ hints

    async def _hint_if_used(self, job_id: bytes, after: float) -> None:
        with suppress(ClientError):
            if await self._db.get(self._prefix + b"seen") is not None:
                await self._hint(job_id, after)

    async def _hint(self, job_id: bytes, after: float) -> None:
        """A failure is no error of the call, which has had its effect: the sweep finds the job."""
        key = self._wake_key(int(time.time() + after)) + job_id
        with suppress(ClientError):
            await self._db.put(key, b"due", ttl=after + HINTS_KEPT_S, idempotent=True)

    def _wake_key(self, time_s: int) -> bytes:
        return self._wake + b"%012d/" % time_s
