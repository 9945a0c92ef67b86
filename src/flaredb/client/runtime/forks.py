"""What becomes of clients in a forked child: they start afresh, and leave all that was under way to the parent."""

import os
import sys
from contextlib import suppress
from importlib import import_module
from typing import Any, NoReturn, Protocol
from weakref import WeakSet

from flaredb.client.core.errors import ForkError
from flaredb.client.core.region_cache import RegionCache
from flaredb.client.core.retry import Core
from flaredb.rpc.descriptors import disown_all


class Forkable(Protocol):
    """A client."""

    def _after_fork(self) -> None:
        """Forget the parent's connections."""


pid = os.getpid()
"""The process to which the clients' state belongs."""

_LOADED_ON_USE = ("client.txn.performer", "_sync.txn.transaction", "client.txn.aio_transaction")

_clients: WeakSet[Forkable] = WeakSet()
_left_behind: list[object] = []
"""Never freed: finalizers of the parent's plans, tasks and sockets must not run here."""


def watch(client: Forkable) -> None:
    """Have a new client told of forks."""
    notice()
    _clients.add(client)


def notice() -> None:
    """Tell the clients if this is a new process. Servers in C, such as uWSGI, fork without running Python's hooks."""
    global pid
    if pid != os.getpid():
        disown_all()
        for client in list(_clients):
            client._after_fork()
        pid = os.getpid()


def leave_behind(core: Core, connections: object) -> None:
    """Make a client's core fit for the child. Another thread of the parent may have been changing it."""
    _left_behind.append((connections, core.txn))
    core.cache = RegionCache()
    core.rng.seed()
    parents: Any = vars(core).pop("txn", None)
    if parents is not None:
        # The parent's transactions keep this core. Without a clock and a way to the stores they can do nothing.
        parents.now_ms = parents.ask_store = _refuse
        parents.local.drop_latches()  # leaving one would wake a plan of the parent


def fork_error() -> ForkError:
    """The error for what belongs to the parent process."""
    return ForkError(
        "this transaction, snapshot or call began before the process was forked, and belongs to the parent; "
        "begin a new one, with the same client"
    )


def _refuse(*_arguments: object) -> NoReturn:
    raise fork_error()


def _finish_imports() -> None:
    """Calls load code when they first need it. A child would wait for ever for an import of a thread that it lacks."""
    if _clients:
        begun = [name for name in list(sys.modules) if name.startswith("flaredb.")]
        for name in (*begun, *(f"flaredb.{name}" for name in _LOADED_ON_USE)):
            with suppress(ImportError):
                import_module(name)


if hasattr(os, "register_at_fork"):
    os.register_at_fork(before=_finish_imports, after_in_child=notice)
