"""The asyncio client."""

from __future__ import annotations

import asyncio
import os
import sys
import warnings
from collections.abc import Callable, Iterable
from types import TracebackType
from typing import TYPE_CHECKING, Any, Literal, NoReturn, TypeVar, Unpack, cast, overload

from flaredb.client.core.errors import WrongLoopError
from flaredb.client.core.limits import ClientOptions, Timeout
from flaredb.client.core.operations import Operations
from flaredb.client.core.retry import Core
from flaredb.client.core.steps import Immediate, Plan
from flaredb.client.options import ConnectOptions, client_options
from flaredb.client.raw.aio_calls import AsyncCalls
from flaredb.client.runtime import forks
from flaredb.client.runtime.driver import Driver, make_core, no_copy_error
from flaredb.client.runtime.pending import AsyncPending, FuturePending
from flaredb.client.runtime.plan_driver import closed_error
from flaredb.support.lazy_types import lazy_types

if TYPE_CHECKING:
    from flaredb.client.raw.aio_typed import AsyncTypedClient
    from flaredb.codecs import Codec, Name
else:
    [AsyncTypedClient] = lazy_types("flaredb.client.raw.aio_typed", "AsyncTypedClient")
    [Codec, Name] = lazy_types("flaredb.codecs", "Codec", "Name")

T = TypeVar("T")


class _Call(asyncio.Future[T]):
    """Reports its cancellation at once: the next write may begin before the cancelled task runs again."""

    __slots__ = ("core",)
    core: Core

    def cancel(self, msg: Any = None) -> bool:
        self.core.last_given_up = object()
        return super().cancel(msg)


class Client(AsyncCalls):
    """A client for the raw data of a FlareDB or TiKV cluster. All tasks of one asyncio event loop can share it.

        async with flaredb.aio.connect("127.0.0.1:2379") as db:
            await db.put(b"k", b"v")

    Creating a client does no I/O; the first call connects. Concurrent calls are sent in batches, on one connection for
    each store, so run many at once (asyncio.gather, TaskGroup) for throughput.
    """

    def __init__(
        self,
        addresses: str | Iterable[str] | None = None,
        *,
        timeout: Timeout = None,
        cf: str | None = None,
        idempotent: bool | None = None,
        options: ClientOptions | None = None,
        ca: str | None = None,
        cert: str | None = None,
        key: str | None = None,
    ) -> None:
        """Create a client. This does no I/O.

        ``addresses``: PD's members, as "flaredb://h1:2379,h2:2379/?timeout=2s", "h1:2379,h2:2379" or a list. The
        default is the variable FLAREDB_URL, or else 127.0.0.1:2379. ``timeout``: seconds that a call may take, by
        default 5. ``cf``: the default column family for calls. ``idempotent``: declares that applying any write twice
        is harmless (see put). ``ca``, ``cert``, ``key``: files with the certificates for TLS, by default those in
        FLAREDB_CA, FLAREDB_CERT and FLAREDB_KEY. ``options``: everything else; arguments and the URL override it.

        Errors: ConfigError for addresses or options that cannot work.
        """
        self.options = client_options(addresses, timeout, cf, idempotent, options, ca, cert, key)
        self._core = make_core(self.options)
        self._operations = Operations(self._core)
        self._driver: Driver | None = None
        self._closed = False
        forks.watch(self)

    async def close(self) -> None:
        """Close all connections. Calls in progress and later calls fail. Closing again does nothing."""
        forks.notice()
        self._closed = self._core.is_closing = True
        driver, self._driver = self._driver, None
        if driver is not None and driver.loop is asyncio.get_running_loop():
            await driver.close()

    async def __aenter__(self) -> Client:
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, at: TracebackType | None
    ) -> None:
        await self.close()

    def __repr__(self) -> str:
        return f"flaredb.aio.Client({','.join(self.options.endpoints)!r}{', closed' if self._closed else ''})"

    def __reduce__(self) -> NoReturn:
        """Raise TypeError: connections cannot go to another process."""
        raise no_copy_error()

    def __del__(self, is_finalizing: Callable[[], bool] = sys.is_finalizing) -> None:
        if is_finalizing():  # modules may be gone, and the connections end with the process
            return
        driver = getattr(self, "_driver", None)
        if driver is not None:
            warnings.warn(f"{self!r} was not closed; use async with, or await close()", ResourceWarning, 2, source=self)
            if forks.pid == os.getpid() and not driver.loop.is_closed():
                driver.loop.call_soon_threadsafe(driver.begin_close)

    async def _run[T](self, plan: Plan[T], _timeout: Timeout = None) -> T:
        driver = self._driver
        if driver is None or driver.loop is not asyncio.get_running_loop() or forks.pid != os.getpid():
            driver = self._connected()
        if type(plan) is Immediate:
            return cast("T", plan.run())
        future: _Call[T] = _Call(loop=driver.loop)
        future.core = self._core
        run = driver.start(plan, future)
        try:
            return await future
        except asyncio.CancelledError:
            if run and driver.steps and not future.cancelled():  # a late loop cancels many just after their result
                driver.lost.append(run.ticket)
            raise

    def _begin[T](self, plan: Plan[T], _timeout: Timeout = None) -> AsyncPending[T]:
        driver = self._connected()
        driver.start(plan, pending := FuturePending(driver.loop))
        return pending

    def _after_fork(self) -> None:
        forks.leave_behind(self._core, self._driver)
        self._driver = None

    def _connected(self) -> Driver:
        if self._closed:
            raise closed_error()
        forks.notice()
        driver = self._driver
        if driver is None:
            driver = self._driver = Driver(self._core, asyncio.get_running_loop())
        elif driver.loop is not asyncio.get_running_loop():
            raise WrongLoopError(
                "this client has its connections on another event loop; open one per loop (per asyncio.run), or use "
                "the synchronous one, which works anywhere: flaredb.open, or flaredb.connect for raw data"
            )
        return driver


@overload
def connect(
    addresses: str | Iterable[str] | None = None, *, codec: None = None, **options: Unpack[ConnectOptions]
) -> Client: ...
@overload
def connect(
    addresses: str | Iterable[str] | None = None, *, codec: Literal["utf-8"], **options: Unpack[ConnectOptions]
) -> AsyncTypedClient[str, str]: ...
@overload
def connect(
    addresses: str | Iterable[str] | None = None,
    *,
    codec: Literal["json", "msgpack"],
    **options: Unpack[ConnectOptions],
) -> AsyncTypedClient[str, Any]: ...
@overload
def connect[K, V](
    addresses: str | Iterable[str] | None = None, *, codec: Codec[K, V], **options: Unpack[ConnectOptions]
) -> AsyncTypedClient[K, V]: ...
def connect(
    addresses: str | Iterable[str] | None = None,
    *,
    codec: Name | Codec[Any, Any] | None = None,
    **options: Unpack[ConnectOptions],
) -> Client | AsyncTypedClient[Any, Any]:
    """Create a Client for raw data, with Client's arguments. Use it in ``async with``, or close it.

    ``codec``: how objects become bytes: "utf-8", "json", "msgpack" or a flaredb.codecs.Codec. The result is then a
    TypedClient.
    """
    client = Client(addresses, **options)
    if codec is None:
        return client
    from flaredb.client.raw.aio_typed import AsyncTypedClient  # most programs store bytes
    from flaredb.codecs import codec_of

    return AsyncTypedClient(client, codec_of(codec))
