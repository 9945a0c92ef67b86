"""What the commands of ``flaredb backup`` share."""

import asyncio
import signal
import threading
from collections.abc import Callable, Coroutine
from typing import Any

from flaredb.backup.manifest import Manifest
from flaredb.cli.grammar import Session
from flaredb.cli.kv.calls import Bounds, check_strict_range
from flaredb.cli.notation import range_cell
from flaredb.cli.terminal import echo
from flaredb.client.core.limits import prefix_end
from flaredb.model.errors import FlareDBError
from flaredb.model.limits import MIB
from flaredb.rpc.pd import PdClient, PdClientTimes

CONNECT_MS = 10_000
PD_AWAY_MS_MAX = 60_000
"""How long a backup or restore under way waits for PD to restart or to elect a leader."""


def run_with_pd(session: Session, work: Callable[[PdClient], Coroutine[Any, Any, Any]], tidies_up: bool = False) -> Any:
    """Run a coroutine with a client of the session's PD. Errors: those of ``work``; PdError.

    ``tidies_up``: SIGTERM and SIGHUP cancel the work, as Ctrl-C does, before they end the process.
    """
    fatal = [each for each in (signal.SIGTERM, signal.SIGHUP) if signal.getsignal(each) == signal.SIG_DFL]
    received = signal.SIGTERM

    def cancel(task: asyncio.Task[Any], number: signal.Signals) -> None:
        nonlocal received
        if number == signal.SIGTERM or not task.cancelling():  # a terminal and its shell both send SIGHUP
            received = number
            task.cancel()

    async def run() -> Any:
        is_main = threading.current_thread() is threading.main_thread()
        if tidies_up and is_main and (task := asyncio.current_task()):
            for number in fatal:
                asyncio.get_running_loop().add_signal_handler(number, cancel, task, number)
        pd = PdClient(session.pd.addresses, PdClientTimes(retry_window_ms=PD_AWAY_MS_MAX), tls=session.pd.tls)
        try:
            await pd.connect(CONNECT_MS)
            return await work(pd)
        finally:
            await pd.close()

    try:
        return asyncio.run(run())
    except asyncio.CancelledError:
        raise SystemExit(128 + received) from None
    except ExceptionGroup as group:
        # Several tasks may fail by one cause; the first says enough.
        known = group.subgroup(FlareDBError)
        if known is None:
            raise
        raise _first(known) from group


def _first(group: BaseExceptionGroup[Any]) -> BaseException:
    error: BaseException = group
    while isinstance(error, BaseExceptionGroup):
        error = error.exceptions[0]
    return error


def warn(text: str) -> None:
    """Tell of trouble that does not end the command."""
    echo(f"flaredb: {text}", err=True)


def bounds_of(bounds: Bounds) -> tuple[bytes, bytes]:
    """[start, end) of the range options; an empty end is no bound. Errors: UsageError."""
    check_strict_range(bounds, "without them everything is meant")
    if bounds["prefix"] is not None:
        return bounds["prefix"], prefix_end(bounds["prefix"])
    return bounds["start"] or b"", bounds["end"] or b""


def range_of(manifest: Manifest) -> tuple[bytes, bytes]:
    """The keys that were backed up, [start, end); an empty end is no bound."""
    return bytes.fromhex(manifest.start_key), bytes.fromhex(manifest.end_key)


def shown_range(manifest: Manifest, form: str = "table") -> str:
    """What a backup is of, in a form of output."""
    start, end = range_of(manifest)
    return range_cell(form, start, end) if start or end else "everything"


def shown_size(size_bytes: int) -> str:
    """A size for people."""
    return f"{size_bytes / MIB:,.1f} MiB"
