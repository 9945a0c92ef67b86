"""Range deletes and range locks on real processes, by a client that stops where a test wants."""

import asyncio

from flaredb.aio import connect
from flaredb.client.core.txn.resolving.old_locks import finish_all
from flaredb.client.txn.cores import txn_core
from flaredb.txn.commands import Commit, LockRange, Mutation, Op, Prewrite, RangeMode, ResolveLock
from tests.patience import HANG_S

STEPS = ("prewritten", "committed", "finished")


def delete_range(address, start, end, primary, until="finished", ttl_ms=1, mode=RangeMode.DELETE):
    """Delete [start, end) and put b"1" at ``primary``. ``until="committed"``: only the primary's region is told."""

    async def work():
        async with connect(address, timeout=HANG_S) as db:
            await db._run(_plan(txn_core(db._core), start, end, primary, STEPS.index(until), ttl_ms, mode))

    with asyncio.Runner(loop_factory=asyncio.new_event_loop) as runner:  # the official client keeps its own loop
        runner.run(work())


def protect_range(address, start, end, primary, ttl_ms):
    delete_range(address, start, end, primary, "prewritten", ttl_ms, RangeMode.EXCLUSIVE)


def _plan(core, start, end, primary, step, ttl_ms, mode):
    deadline_ms = core.now_ms() + int(HANG_S * 1000)
    ts = yield from core.timestamp(deadline_ms)
    prewrite = Prewrite([Mutation(Op.PUT, primary, b"1")], primary, ts, ttl_ms)
    assert not (yield from core.call_with_retry(primary, lambda _: prewrite, deadline_ms)).errors
    bounds = [start]

    def lock(region):
        low = bounds[count - 1]
        bounds[count:] = [min(end, region.end_key or end)]
        return LockRange([Mutation(Op.PESSIMISTIC_LOCK, low)], primary, ts, ttl_ms, ts, end_key=bounds[-1], mode=mode)

    while bounds[-1] < end:
        count = len(bounds)
        while errors := (yield from core.call_with_retry(bounds[count - 1], lock, deadline_ms)).errors:
            yield from finish_all(core, [error.lock for error in errors], deadline_ms)
    if step:
        yield from core.timestamp(deadline_ms)
        commit_ts = yield from core.timestamp(deadline_ms)
        commit = Commit([primary], ts, commit_ts)
        assert (yield from core.call_with_retry(primary, lambda _: commit, deadline_ms)).error is None
        for low in bounds[:-1] if step > 1 else ():
            yield from core.call_with_retry(low, lambda _: ResolveLock({ts: commit_ts}), deadline_ms)
