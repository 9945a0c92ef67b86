"""Runs a server process, a store or PD, until it is told to stop."""

import asyncio
import gc
import math
import signal
from collections.abc import Callable, Coroutine
from contextlib import suppress
from typing import TYPE_CHECKING, Any, Protocol

from flaredb.server.descriptors import raise_descriptor_limit
from flaredb.server.kept_code import import_libraries, keep_code
from flaredb.server.observe.logs import reopen_log, setup_logging

if TYPE_CHECKING:
    from flaredb.server.settings.settings import PdSettings, StoreSettings

GC_THRESHOLDS = (20_000, 20, 20)
"""Run the cyclic garbage collector less often than by default (every 700 new objects), because there are hardly any
cycles. This saves a third of the CPU time with a thousand idle regions."""

REPEAT_SECONDS = 1.0
"""A SIGTERM so soon after the first is the same request: a service manager signals all processes of a service, and the
process above this one passes its own signal on."""


class Node(Protocol):
    """A store or a member of PD."""

    exit_status: int

    async def start(self) -> None:
        """Return when it serves, which may take long if it waits for others."""

    async def hand_over(self) -> None:
        """Let others lead."""

    async def stop(self) -> None:
        """Close everything."""


def run_server(make_node: Callable[[], Node], settings: StoreSettings | PdSettings) -> int:
    """Serve until a signal stops the process. Returns the exit status.

    SIGTERM hands over to others before stopping. SIGINT, or a later SIGTERM, stops at once. SIGHUP reopens the log
    file; the server continues, also when a closing terminal sent it.

    Errors: those of ``Node.start``; after that a Fatal effect ends the process.
    """
    log, redaction = settings.log, settings.security.redaction
    setup_logging(log.level, log.file.filename or None, log.format, redaction=redaction)
    keep_code()
    import_libraries()
    return run_until_told(serve(make_node))


def run_until_told(main: Coroutine[Any, Any, int]) -> int:
    """Run ``main`` on uvloop, or on asyncio's own loop if uvloop is not installed. Returns its exit status."""
    raise_descriptor_limit()
    gc.set_threshold(*GC_THRESHOLDS)
    try:
        import uvloop
    except ImportError:
        return asyncio.run(main)
    return int(uvloop.run(main))


async def serve(make_node: Callable[[], Node]) -> int:
    """Run a node until a signal comes, as ``run_server`` says."""
    stop, stop_now = asyncio.Event(), asyncio.Event()
    told_s = math.inf

    def on_term() -> None:
        nonlocal told_s
        (stop_now if loop.time() >= told_s + REPEAT_SECONDS else stop).set()
        told_s = min(told_s, loop.time())

    def on_interrupt() -> None:
        stop.set()
        stop_now.set()

    loop = asyncio.get_running_loop()
    loop.add_signal_handler(signal.SIGTERM, on_term)
    loop.add_signal_handler(signal.SIGINT, on_interrupt)
    loop.add_signal_handler(signal.SIGHUP, reopen_log)
    node = make_node()
    try:
        if await _is_done_before(stop, node.start()):
            await stop.wait()
            if not stop_now.is_set():
                await _is_done_before(stop_now, node.hand_over())
    finally:
        await node.stop()
    return node.exit_status


async def _is_done_before(event: asyncio.Event, work: Coroutine[Any, Any, None]) -> bool:
    """Run ``work`` until the event is set, which cancels it. True if it was done. Errors: those of ``work``."""
    working, told = asyncio.ensure_future(work), asyncio.ensure_future(event.wait())
    await asyncio.wait((working, told), return_when=asyncio.FIRST_COMPLETED)
    told.cancel()
    if working.done():
        await working
        return True
    working.cancel()
    with suppress(asyncio.CancelledError):
        await working
    return False
