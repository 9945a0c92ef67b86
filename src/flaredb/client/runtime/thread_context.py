"""What differs for code that runs on an I/O thread of a synchronous client: its state, and its logging.

See docs/design/clients.md#threads.
"""

import logging
from collections.abc import Callable
from contextvars import ContextVar
from functools import partial
from typing import Any, Protocol

from flaredb.client.core.region_cache import RegionCache
from flaredb.client.core.retry import Core
from flaredb.client.runtime.poll_loop import start_thread

LOGGERS = (
    "flaredb.client.core.txn.keeping",
    "flaredb.client.plan_driver",
    "flaredb.client.poll_loop",
    "flaredb.client.rescue",
    "flaredb.rpc.pd",
    "flaredb.rpc.pd_leader",
    "flaredb.security.tls",
)
"""All that an I/O thread writes to. Programs configure loggers by name, so a name stays when its module moves."""

HPACK_LOGGERS = ("hpack.hpack", "hpack.table")


class LoopOwner(Protocol):
    """What runs an event loop of a synchronous client, and holds that loop's state: the I/O thread, or a fallback."""

    locals: dict[Core, dict[str, Any]] | None


current: ContextVar[LoopOwner | None] = ContextVar("flaredb_io_thread", default=None)
"""The I/O thread that runs this code; None on the program's threads."""


def loop_local(name: str, make: Callable[[], object]) -> Any:
    """An attribute of a core that a fallback has for itself, because the I/O thread may be changing its own."""

    def values(core: Core) -> dict[str, Any]:
        thread = current.get()
        return core.__dict__ if thread is None or thread.locals is None else thread.locals[core]

    def get(core: Core) -> Any:
        found = values(core)
        return found[name] if name in found else found.setdefault(name, make())

    return property(get, lambda core, value: values(core).__setitem__(name, value))


class LoopLocalCaches(Core):
    """A core whose caches each event loop has for itself."""

    cache = loop_local("cache", RegionCache)
    swapped = loop_local("swapped", dict)


class SyncCore(LoopLocalCaches):
    """The core of a synchronous client. Its other attributes are shared, so each must change in a single step."""

    on_drop_store = loop_local("on_drop_store", lambda: lambda _store_id: None)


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
