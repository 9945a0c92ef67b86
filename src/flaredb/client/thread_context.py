"""What differs for code that runs on an I/O thread of a synchronous client: its core, and its logging (ADR 54)."""

from __future__ import annotations

import logging
from collections.abc import Callable
from contextvars import ContextVar
from functools import partial
from types import MethodType
from typing import Any, Protocol, TypeVar, cast

from flaredb.client.core.retry import Core
from flaredb.client.poll_loop import start_thread

C = TypeVar("C", bound=Core)

LOGGERS = (
    "flaredb.client.core.txn.keeping",
    "flaredb.client.plan_driver",
    "flaredb.client.poll_loop",
    "flaredb.client.rescue",
    "flaredb.rpc.pd",
    "flaredb.rpc.pd_leader",
    "flaredb.security.tls",
)
"""All that an I/O thread writes to."""

HPACK_LOGGERS = ("hpack.hpack", "hpack.table")


class CoreOwner(Protocol):
    """An I/O thread."""

    own_core: Callable[[Core], Core] | None
    """Returns what it has in place of a client's core; None if it uses the client's."""


current: ContextVar[CoreOwner | None] = ContextVar("flaredb_io_thread", default=None)
"""The I/O thread that runs this code; None on the program's threads."""


class CoreProxy:
    """Stands for the core of the thread that uses it.

    A plan gets its core before it is known which I/O thread will run it, and a core is for one thread only.
    """

    __slots__ = ("core",)

    def __getattribute__(self, name: str) -> Any:
        thread, core = current.get(), behind(self)
        if thread is not None and thread.own_core is not None:
            core = thread.own_core(core)
        found = getattr(core, name)
        if type(found) is MethodType and found.__self__ is core:
            return MethodType(found.__func__, self)  # it may return a plan
        return found

    def __setattr__(self, name: str, value: object) -> None:
        thread, core = current.get(), behind(self)
        setattr(core if thread is None or thread.own_core is None else thread.own_core(core), name, value)


behind: Callable[[object], Core] = vars(CoreProxy)["core"].__get__
"""Returns the core that a proxy was made for."""


def is_proxy(core: object) -> bool:
    """``isinstance`` would ask the core behind it."""
    return type(core) is CoreProxy


def proxy_of(core: C) -> C:
    """A proxy that is ``core``, except on I/O threads that have one of their own."""
    proxy = CoreProxy()
    object.__setattr__(proxy, "core", core)
    return cast("C", proxy)


def keep_handlers_off_io_threads() -> None:
    """A logging handler may be slow, or wait for a lock that a caller holds during its call."""
    for name in LOGGERS:
        logging.getLogger(name).addFilter(_log_in_another_thread)
    for name in HPACK_LOGGERS:  # a line for each header: a handler that uses the client would cause ever more
        logging.getLogger(name).addFilter(_is_programs_thread)


def _is_programs_thread(_record: logging.LogRecord) -> bool:
    return current.get() is None


def _log_in_another_thread(record: logging.LogRecord) -> bool:
    return current.get() is None or not start_thread(partial(logging.getLogger(record.name).handle, record))
