"""PD's rounds of garbage collection: older transactions first, then the GC safe point."""

import asyncio
from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from flaredb.client.core.errors import TimeoutError as ClientTimeoutError
from flaredb.pd.cluster.messages import GetGcState, TakeTimestamps
from flaredb.server.pd.gc_worker import GcWorker
from tests.server.pd_rig import PdRig, running_pd, until


@pytest.fixture
async def pd(tmp_path: Path) -> AsyncIterator[PdRig]:
    async with running_pd(tmp_path) as rig:
        yield rig


async def test_the_gc_safe_point_waits_for_older_transactions(pd: PdRig) -> None:
    loop = pd.node.loop
    finished: list[int] = []
    errors: list[Exception] = [ClientTimeoutError("a store is away")]

    async def finish(max_version: int) -> int:
        if errors:
            raise errors.pop()
        finished.append(max_version)
        return 1

    worker = GcWorker(loop, finish)
    await worker.collect()
    assert (await loop.call(GetGcState())).txn_safe_point == 0, "no transaction has ever begun"
    await loop.call(TakeTimestamps(1))
    await worker.collect()
    state = await loop.call(GetGcState())
    assert state.gc_safe_point == 0 < state.txn_safe_point
    assert [hold.error for hold in loop.core.holds(0)] == ["a store is away"]
    await worker.collect()
    state = await loop.call(GetGcState())
    assert finished == [state.gc_safe_point] == [state.txn_safe_point]
    assert not loop.core.holds(0)


@pytest.mark.thorough
async def test_a_slow_round_delays_the_stores_but_not_the_client(pd: PdRig, monkeypatch: pytest.MonkeyPatch) -> None:
    locks: asyncio.Future[int] = asyncio.Future()
    monkeypatch.setattr(pd.node.gc_worker, "_finish_old_txns", lambda _ts: locks)
    assert (await pd.call("UpdateGCSafePoint", safe_point=9)).new_safe_point == 9
    assert (await pd.call("GetGCSafePoint")).safe_point == 0
    locks.set_result(1)
    await until(lambda: pd.node.loop.core.gc.safe_point == 9)
