"""Purges run beside the loop, and their end or their error comes back to it."""

import asyncio
import threading
from typing import Any

from flaredb.engine.base import EngineFailed
from flaredb.engine.memory import MemoryEngine
from flaredb.model.ids import RegionId
from flaredb.server.store.purger import Purger
from flaredb.store.messages import PurgeRange, RangePurged, ReadFailed
from tests.patience import HANG_S

ORDER = PurgeRange(RegionId(7), "default", b"", None)


class Slow(MemoryEngine):
    """Purges when it is let, or fails."""

    def __init__(self, error: EngineFailed | None = None) -> None:
        super().__init__()
        self.let = threading.Event()
        self.error = error

    def make_room_to_purge(self, *_span):
        return True

    def purge(self, cf: str, start: bytes, end: bytes | None) -> None:
        assert self.let.wait(60)
        if self.error is not None:
            raise self.error


async def outcome_of(engine: Slow) -> Any:
    """What is submitted for an order; the loop runs on while the engine is at work."""
    submitted: asyncio.Queue[Any] = asyncio.Queue()
    purger = Purger(engine, submitted.put_nowait)
    purger.purge(ORDER)
    await asyncio.sleep(0)
    assert submitted.empty()
    engine.let.set()
    outcome = await asyncio.wait_for(submitted.get(), HANG_S)
    purger.close()
    return outcome


async def test_the_end_of_a_purge_is_told_to_the_store() -> None:
    assert await outcome_of(Slow()) == RangePurged(RegionId(7), "default")


async def test_a_failed_purge_stops_the_store() -> None:
    error = EngineFailed("no")
    assert await outcome_of(Slow(error)) == ReadFailed(error)
