"""The synchronous client."""

from __future__ import annotations

import math
import os
import sys
import warnings
from collections.abc import Callable, Iterable
from types import TracebackType
from typing import TYPE_CHECKING, Any, Literal, NoReturn, Unpack, cast, overload

from flaredb._sync.raw.calls import SyncCalls
from flaredb.client.calls.dict_syntax import DictReads, DictWrites
from flaredb.client.core.limits import ClientOptions, Timeout
from flaredb.client.core.one_request import OneRequest
from flaredb.client.core.operations import Operations
from flaredb.client.core.steps import Immediate, Plan
from flaredb.client.options import ConnectOptions, client_options
from flaredb.client.runtime import forks
from flaredb.client.runtime.direct import run_directly
from flaredb.client.runtime.driver import make_core, no_copy_error
from flaredb.client.runtime.pending import SyncPending
from flaredb.client.runtime.plan_driver import closed_error
from flaredb.client.runtime.runner import Runner
from flaredb.client.runtime.thread_context import SyncCore
from flaredb.support.lazy_types import lazy_types

if TYPE_CHECKING:
    from flaredb._sync.raw.typed import TypedClient
    from flaredb.codecs import Codec, Name
else:
    [TypedClient] = lazy_types("flaredb._sync.raw.typed", "TypedClient")
    [Codec, Name] = lazy_types("flaredb.codecs", "Codec", "Name")


class MappingCalls(SyncCalls, DictReads, DictWrites):
    """A client's calls in the syntax of a dict: ``db[b"k"]``, ``b"k" in db``, ``del db[b"k"]``, keys and items."""


class Client(MappingCalls):
    """A client for the raw data of a FlareDB or TiKV cluster. Any number of threads can share it.

        with flaredb.connect("127.0.0.1:2379") as db:
            db.put(b"k", b"v")

    Creating a client does no I/O; the first call connects. Concurrent calls of several threads are sent in batches. The
    client also works inside a running event loop, in greenlets, and in a forked child, which makes connections of its
    own.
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
        self._core = make_core(self.options, SyncCore)
        self._operations = Operations(self._core)
        self._runner: Runner | None = None
        self._runners: dict[int, Runner] = {}
        """By process id. Threads agree on one by ``setdefault``, because a lock could be held during a fork."""
        self._closed = False
        forks.watch(self)

    def close(self) -> None:
        """Close all connections. Calls in progress and later calls fail. Closing again does nothing."""
        forks.notice()
        self._closed = self._core.is_closing = True
        self._runner = None
        runner = self._runners.pop(forks.pid, None)
        if runner is not None:
            runner.close()

    def __enter__(self) -> Client:
        return self

    def __exit__(self, kind: type[BaseException] | None, error: BaseException | None, at: TracebackType | None) -> None:
        self.close()

    def __repr__(self) -> str:
        return f"flaredb.Client({','.join(self.options.endpoints)!r}{', closed' if self._closed else ''})"

    def __reduce__(self) -> NoReturn:
        """Raise TypeError: connections cannot go to another process."""
        raise no_copy_error()

    def __del__(self, is_finalizing: Callable[[], bool] = sys.is_finalizing) -> None:
        if is_finalizing():  # modules may be gone, and the connections end with the process
            return
        runner = getattr(self, "_runners", {}).pop(os.getpid(), None)
        if runner is not None:
            runner.begin_close()
            warnings.warn(f"{self!r} was not closed; use with, or close()", ResourceWarning, 2, source=self)

    def _run[T](self, plan: Plan[T], timeout: Timeout = None) -> T:
        runner = self._runner
        if runner is None or runner.pid != os.getpid():
            runner = self._connected()
        if type(plan) is Immediate:
            return cast("T", plan.run())
        return run_directly(runner, plan, timeout) if type(plan) is OneRequest else runner.run(plan, timeout)

    def _begin[T](self, plan: Plan[T], timeout: Timeout = None) -> SyncPending[T]:
        return self._connected().begin(plan, timeout)

    def _fetch_events(self, plan: Plan[None], timeout: Timeout) -> None:
        self._connected().run(plan, math.inf if timeout is None else timeout, is_pinned=True)

    def _after_fork(self) -> None:
        runners, self._runners, self._runner = self._runners, {}, None
        forks.leave_behind(self._core, runners)

    def _connected(self) -> Runner:
        forks.notice()
        runner = self._runners.get(forks.pid)
        if runner is None and not self._closed:
            runner = self._runners.setdefault(forks.pid, Runner(self._core))
        self._runner = runner
        if runner is None or self._closed:
            self.close()  # another thread may have closed it meanwhile
            raise closed_error()
        return runner


@overload
def connect(
    addresses: str | Iterable[str] | None = None, *, codec: None = None, **options: Unpack[ConnectOptions]
) -> Client: ...
@overload
def connect(
    addresses: str | Iterable[str] | None = None, *, codec: Literal["utf-8"], **options: Unpack[ConnectOptions]
) -> TypedClient[str, str]: ...
@overload
def connect(
    addresses: str | Iterable[str] | None = None,
    *,
    codec: Literal["json", "msgpack"],
    **options: Unpack[ConnectOptions],
) -> TypedClient[str, Any]: ...
@overload
def connect[K, V](
    addresses: str | Iterable[str] | None = None, *, codec: Codec[K, V], **options: Unpack[ConnectOptions]
) -> TypedClient[K, V]: ...
def connect(
    addresses: str | Iterable[str] | None = None,
    *,
    codec: Name | Codec[Any, Any] | None = None,
    **options: Unpack[ConnectOptions],
) -> Client | TypedClient[Any, Any]:
    """Create a Client for raw data, with Client's arguments. Use it in a ``with`` block, or close it.

    ``codec``: how objects become bytes: "utf-8", "json", "msgpack" or a flaredb.codecs.Codec. The result is then a
    TypedClient.
    """
    client = Client(addresses, **options)
    if codec is None:
        return client
    from flaredb._sync.raw.typed import TypedClient  # most programs store bytes
    from flaredb.codecs import codec_of

    return TypedClient(client, codec_of(codec))
