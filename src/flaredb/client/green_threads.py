"""The hub of gevent or eventlet: their event loop, in which signal handlers and finalizers run too.

Code in the hub cannot wait for another greenlet, and a patched call that would wait raises an error there.
"""

from __future__ import annotations

import _thread
import select
import sys
import threading
import time
from collections.abc import Callable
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
    hub = sys.modules["gevent"].get_hub() if name == "gevent" else sys.modules["eventlet.hubs"].get_hub().greenlet
    return sys.modules["greenlet"].getcurrent() is hub


def has_real_threads() -> bool:
    """True if gevent has patched ``select``, but not threads. Its ``poll`` then serves only the thread that made it."""
    return _patcher_of(select.select) == "gevent" and isinstance(_thread.start_new_thread, BuiltinFunctionType)


def lock_type() -> Callable[[], Any]:
    """Makes locks that any thread may release, and for which a greenlet waits without blocking the others."""
    return import_module("gevent.thread").allocate_lock if has_real_threads() else threading.Lock


def blocking_poll() -> Any:
    """A ``select.poll`` that blocks all greenlets of its thread. Pre: in the hub, or ``has_real_threads``."""
    if library() == "gevent":
        return sys.modules["gevent.monkey"].get_original("select", "poll")()
    return sys.modules["eventlet.patcher"].original("select").poll()
