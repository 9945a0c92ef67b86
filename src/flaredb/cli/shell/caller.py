"""The shell's client. Its event loop runs in a separate thread, so connections stay alive while the shell waits."""

import asyncio
import threading
from collections.abc import Callable, Coroutine
from typing import TYPE_CHECKING, Any

from flaredb.cli.kv import calls
from flaredb.cli.kv.caller import Work
from flaredb.rpc.background import end_other_tasks

if TYPE_CHECKING:
    from flaredb.cli.grammar import Session
    from flaredb.rpc.pd import PdClient

STOP_DEADLINE_S = 5.0
CANCEL_DEADLINE_S = 2.0


class ShellCaller:
    """Runs the shell's commands with one client. As a context manager it closes the connections at the end.

    Ctrl-C cancels the running command but keeps the connections.
    """

    def __init__(self, addresses: str) -> None:
        self.addresses = addresses
        self.txn: Any = None
        self.has_failed = False
        """Whether a line has failed since the transaction began. It can only be rolled back then."""
        self._loop = asyncio.new_event_loop()
        self._thread = threading.Thread(target=self._loop.run_forever, name="flaredb-shell", daemon=True)
        self._db: Any = None
        self._pd: Any = None

    def run(self, work: Work, is_bulk: bool) -> Any:
        """Run ``work`` and return its result. Errors: those of ``work``."""
        del is_bulk

        async def working() -> Any:
            if self._db is None:
                self._db = calls.open_client(self.addresses)
            return await work(self._db)

        return self._wait(working())

    def ask_pd(self, call: Callable[[PdClient], Coroutine[Any, Any, Any]]) -> Any:
        """Ask PD and return its answer. Errors: PdError; Unreachable if something other than PD listens there."""
        from flaredb.model.pd_errors import PdError

        async def asking() -> Any:
            if self._pd is None:
                self._pd = open_pd(self.addresses)
            return await call(self._pd)

        try:
            return self._wait(asking())
        except PdError as error:
            if calls.strangers_at(self.addresses):
                raise calls.unreachable(self.addresses, error) from error
            raise

    def __enter__(self) -> ShellCaller:
        self._thread.start()
        return self

    def __exit__(self, *_error: object) -> None:
        async def close() -> None:
            if self.txn is not None:
                await self.txn.rollback()
            for connection in (self._db, self._pd):
                if connection is not None:
                    await connection.close()
            await end_other_tasks(STOP_DEADLINE_S / 2)

        try:
            asyncio.run_coroutine_threadsafe(close(), self._loop).result(STOP_DEADLINE_S)
        finally:
            self._loop.call_soon_threadsafe(self._loop.stop)
            self._thread.join(STOP_DEADLINE_S)
            if not self._thread.is_alive():
                self._loop.close()

    def _wait(self, work: Coroutine[Any, Any, Any]) -> Any:
        ended = threading.Event()

        async def working() -> Any:
            try:
                return await work
            finally:
                ended.set()

        future = asyncio.run_coroutine_threadsafe(working(), self._loop)
        try:
            return future.result()
        except KeyboardInterrupt:
            future.cancel()
            # Wait for its last output, which belongs before the next prompt.
            ended.wait(CANCEL_DEADLINE_S)
            raise


def caller_of(session: Session) -> ShellCaller:
    """The caller of the shell that runs the command."""
    assert isinstance(session.caller, ShellCaller)
    return session.caller


def open_pd(addresses: str) -> PdClient:
    """Create a PD client that is not connected yet."""
    from flaredb.client.options import tls_of
    from flaredb.rpc.pd import PdClient, PdClientTimes

    times = PdClientTimes(call_timeout_ms=2_000, retry_window_ms=3_000, connect_window_ms=3_000)
    options = calls.options_of(addresses)
    return PdClient(options.endpoints, times, tls=tls_of(options))
