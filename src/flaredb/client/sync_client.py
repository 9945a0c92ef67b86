"""The synchronous client."""

from __future__ import annotations

import os
import sys
import threading
import warnings
from collections.abc import Callable, Iterable
from types import TracebackType
from typing import TYPE_CHECKING, Any, Literal, NoReturn, TypeVar, Unpack, overload

from flaredb.client.core.limits import ClientOptions
from flaredb.client.core.operations import Operations
from flaredb.client.core.steps import Plan
from flaredb.client.dict_syntax import DictReads, DictWrites
from flaredb.client.driver import Driver, closed_error, make_core, no_copy_error
from flaredb.client.forks import check_threads, fork_error, note_use
from flaredb.client.loop_thread import LoopThread, ThreadAnswer, loop_thread
from flaredb.client.options import ConnectOptions, client_options
from flaredb.client.pending import SyncPending
from flaredb.client.sync_calls import SyncCalls

if TYPE_CHECKING:
    from flaredb.client.sync_typed import TypedClient
    from flaredb.codecs import Codec, Name

K = TypeVar("K")
V = TypeVar("V")
CLOSE_DEADLINE_S = 10.0


class MappingCalls(SyncCalls, DictReads, DictWrites):
    """A client's calls in the syntax of a dict: ``db[b"k"]``, ``b"k" in db``, ``del db[b"k"]``, keys and items."""


class Client(MappingCalls):
    """A client of one cluster, FlareDB or TiKV, for any number of threads.

        with flaredb.connect("127.0.0.1:2379") as db:
            db.put(b"k", b"v")

    Creating a client does no I/O; the first call connects. The connections belong to an event loop in
    a background thread, so the client also works where another loop is running. Calls of several threads share frames.
    """

    def __init__(
        self,
        addresses: str | Iterable[str] | None = None,
        *,
        timeout: float | None = None,
        cf: str | None = None,
        idempotent: bool | None = None,
        options: ClientOptions | None = None,
        ca: str | None = None,
        cert: str | None = None,
        key: str | None = None,
    ) -> None:
        """``addresses``: of PD's members: "flaredb://h1:2379,h2:2379/?timeout=2s", "h1:2379,h2:2379" or a list; None:
        the environment's FLAREDB_URL, else 127.0.0.1:2379. ``timeout``: seconds that a call may take, by default 5.
        ``cf``: column family of calls that give none. ``idempotent``: all writes may be applied twice (see put).
        ``ca``, ``cert``, ``key``: files with the certificates for TLS; None: those of FLAREDB_CA, FLAREDB_CERT and
        FLAREDB_KEY. ``options``: everything else; arguments and the URL override it.

        Errors: ConfigError for addresses or options that cannot work; GreenThreadsError.
        """
        check_threads()
        self.options = client_options(addresses, timeout, cf, idempotent, options, ca, cert, key)
        self._core = make_core(self.options)
        self._operations = Operations(self._core)
        # Reentrant: a finalizer or signal handler that runs while it is held may use this client.
        self._lock = threading.RLock()
        self._thread: LoopThread | None = None
        self._driver: Driver | None = None
        self._closed = False

    def close(self) -> None:
        """Close all connections. Calls under way and later calls fail. Closing again does nothing."""
        with self._lock:
            self._closed = True
            thread, driver = self._thread, self._driver
            self._thread = self._driver = None
        if thread is None or driver is None or thread.pid != os.getpid():
            return
        if thread.runs_here():
            thread.do(driver.begin_close)
        else:
            thread.run(driver.close(), CLOSE_DEADLINE_S)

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
        thread, driver = getattr(self, "_thread", None), getattr(self, "_driver", None)
        if thread is not None and driver is not None:
            warnings.warn(f"{self!r} was not closed; use with, or close()", ResourceWarning, 2, source=self)
            if thread.pid == os.getpid() and thread.has_thread():
                thread.do(driver.begin_close)

    def _run(self, plan: Plan) -> Any:
        return self._begin(plan).result()

    def _begin(self, plan: Plan) -> SyncPending:
        thread, driver = self._thread, self._driver
        if thread is None or driver is None or thread.pid != os.getpid():
            thread, driver = self._connected()
        thread.check_can_wait()
        answer = ThreadAnswer(thread)
        thread.do(lambda: driver.start(plan, answer))
        return answer

    def _connected(self) -> tuple[LoopThread, Driver]:
        if self._thread is not None and self._thread.pid != os.getpid():
            # Do not take the lock: a thread of the parent process may have held it during the fork.
            raise fork_error()
        with self._lock:
            if self._closed:
                raise closed_error()
            if self._thread is None or self._driver is None:
                note_use()
                self._thread = loop_thread()
                self._driver = Driver(self._core, self._thread.loop)
            return self._thread, self._driver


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
def connect(
    addresses: str | Iterable[str] | None = None, *, codec: Codec[K, V], **options: Unpack[ConnectOptions]
) -> TypedClient[K, V]: ...
def connect(
    addresses: str | Iterable[str] | None = None,
    *,
    codec: Name | Codec[Any, Any] | None = None,
    **options: Unpack[ConnectOptions],
) -> Client | TypedClient[Any, Any]:
    """A Client; arguments as Client's. Does no I/O: use it as ``with flaredb.connect(...) as db``, or close it.

    ``codec``: how objects become bytes: "utf-8", "json", "msgpack" or a flaredb.codecs.Codec. The client is a
    TypedClient then.
    """
    client = Client(addresses, **options)
    if codec is None:
        return client
    from flaredb.client.sync_typed import TypedClient  # most programs store bytes
    from flaredb.codecs import codec_of

    return TypedClient(client, codec_of(codec))
