"""The hub of gevent or eventlet: their event loop, in which signal handlers and finalizers run too.

Code in the hub cannot wait for another greenlet, and a patched call that would wait raises an error there.
"""

import _thread
import select
import sys
import threading
import time
from importlib import import_module
from types import BuiltinFunctionType
from typing import Any


def library() -> str:
    """The name of the library that has patched this process; "" if none has."""
    return _patcher_of(time.sleep) or _patcher_of(select.select)  # noqa: TID251


def _patcher_of(function: object) -> str:
    name = str(getattr(function, "__module__", "")).partition(".")[0]
    return name if name in ("gevent", "eventlet") else ""


def is_in_hub() -> bool:
    """True if this code runs in the hub."""
    if not (name := library()):
        return False
    hub = _gevent_hub() if name == "gevent" else sys.modules["eventlet.hubs"].get_hub().greenlet
    return sys.modules["greenlet"].getcurrent() is hub


def _gevent_hub() -> object:
    """That of this thread, or None. ``get_hub`` would make one, whose descriptors outlast the thread."""
    return sys.modules["gevent.hub"]._get_hub()


def has_real_threads() -> bool:
    """True if gevent has patched ``select``, but not threads. Its ``poll`` then serves only the thread that made it."""
    return _patcher_of(select.select) == "gevent" and isinstance(_thread.start_new_thread, BuiltinFunctionType)


def would_block_greenlets() -> bool:
    """True if a wait by ``threading`` would stop other greenlets of this thread."""
    return has_real_threads() and _gevent_hub() is not None


def new_lock() -> Any:
    """A ``threading.Lock`` for which this caller can wait without that."""
    return import_module("gevent.thread").allocate_lock() if would_block_greenlets() else threading.Lock()


def new_reentrant_lock() -> Any:
    """The same for ``threading.RLock``."""
    return import_module("gevent.lock").RLock() if would_block_greenlets() else threading.RLock()


def caller_id() -> int:
    """Identifies this thread or greenlet."""
    return id(sys.modules["greenlet"].getcurrent()) if has_real_threads() else threading.get_ident()


def blocking_poll() -> Any:
    """A ``select.poll`` that blocks all greenlets of its thread. Pre: in the hub, or ``has_real_threads``."""
    if library() == "gevent":
        return sys.modules["gevent.monkey"].get_original("select", "poll")()
    return sys.modules["eventlet.patcher"].original("select").poll()
