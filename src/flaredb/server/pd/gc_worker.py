"""Garbage collection of old versions, run by the leading member of PD.

One round: no transaction may read below the new txn safe point any more; the transactions that began before it and
still hold locks are finished; then the GC safe point follows, and stores remove what only older reads would need.
"""

import asyncio
import importlib
import logging
import time
from collections.abc import Awaitable, Callable
from contextlib import suppress

from flaredb.model.errors import FlareDBError
from flaredb.pd.cluster import messages as m
from flaredb.pd.cluster.gc import LIFE_MS_MIN
from flaredb.rpc.background import Background
from flaredb.security.tls import Tls
from flaredb.server.grpc.coroutines import CallFailed
from flaredb.server.observe.logs import log_event
from flaredb.server.pd.loop import LeadershipLost, PdLoop

POLL_SECONDS = 10.0
"""How often to check whether a round is due."""

CLIENT_WAIT_SECONDS = 0.5
"""How long a client waits for the round that it has requested. The official Rust and Python ones give PD 2 s."""

FinishOldTxns = Callable[[int], Awaitable[int]]
"""Finishes transactions that began up to a timestamp; returns how many locks they held."""

log = logging.getLogger(__name__)


def load_client() -> None:
    """Import what a round needs. PD issues no timestamp meanwhile, so that of a cluster does it before it serves."""
    for name in "raw.aio_client", "runtime.driver", "txn.performer", "txn.upkeep":
        importlib.import_module(f"flaredb.client.{name}")


async def finish_old_txns(address: str, tls: Tls, max_ts: int) -> int:
    """Finish transactions that began up to ``max_ts``, as a client of the PD at ``address`` would."""
    from flaredb.client.raw.aio_client import Client  # here, because a directory opens faster without a client
    from flaredb.client.txn.upkeep import finish_old_locks

    async with Client(address, ca=tls.files.ca, cert=tls.files.cert, key=tls.files.key) as db:
        return await finish_old_locks(db, max_ts)


async def end_txn(address: str, tls: Tls, start_ts: int) -> int | None:
    """Finish one transaction in the same way. Returns its commit timestamp, or 0; None if it holds no locks."""
    from flaredb.client.raw.aio_client import Client
    from flaredb.client.txn.upkeep import finish_locks_of

    async with Client(address, ca=tls.files.ca, cert=tls.files.cert, key=tls.files.key) as db:
        return await finish_locks_of(db, start_ts)


class GcWorker:
    """Runs a round whenever one is due."""

    def __init__(self, loop: PdLoop, finish_old_txns: FinishOldTxns) -> None:
        self._loop = loop
        self._finish_old_txns = finish_old_txns
        self._background = Background(log)
        self._requested = asyncio.Event()
        self._next_round_ended = asyncio.Event()

    def start(self) -> None:
        """Begin to check regularly."""
        self._background.keep_up("garbage collection", self._run)

    async def stop(self) -> None:
        """End a round under way. The next one takes up its work."""
        await self._background.stop()

    async def wake(self) -> None:
        """Check at once whether a round is due, and wait a moment for its end."""
        self._requested.set()
        await _wait(self._next_round_ended, CLIENT_WAIT_SECONDS)

    async def _run(self) -> None:
        while True:
            await _wait(self._requested, POLL_SECONDS)
            self._requested.clear()
            ended, self._next_round_ended = self._next_round_ended, asyncio.Event()
            if self._loop.serves:
                await self.collect()
            ended.set()

    async def collect(self, interval_ms: int | None = None) -> None:
        """Run a round if one is due, which with ``interval_ms`` it is after that time already."""
        started_s = time.monotonic()
        try:
            begun = await self._loop.call(m.BeginGc(LIFE_MS_MIN, interval_ms))
            if begun is None:
                return
            is_raised = begun.new > await self._loop.call(m.GetGcSafePoint())
            count = await self._finish_old_txns(begun.new) if is_raised else 0
            await self._loop.call(m.FinishGc(begun.new))
        except m.PdError:
            return  # the cluster has no regions yet
        except (FlareDBError, CallFailed) as error:
            log_event(log, logging.WARNING, "garbage collection is postponed", error=str(error))
            with suppress(LeadershipLost):
                await self._loop.call(m.FailGc(str(error)))
            return
        took_ms = int((time.monotonic() - started_s) * 1000)
        event = "old versions can be removed"
        log_event(log, logging.INFO, event, safe_point=begun.new, count=count, took_ms=took_ms)
        if begun.description:
            log_event(log, logging.INFO, "a barrier keeps older versions", reason=begun.description)


async def _wait(event: asyncio.Event, seconds: float) -> None:
    with suppress(TimeoutError):
        async with asyncio.timeout(seconds):
            await event.wait()
