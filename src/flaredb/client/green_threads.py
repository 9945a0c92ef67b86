"""The hub of gevent or eventlet: their event loop, in which signal handlers and finalizers run too.

Code in the hub cannot wait for another greenlet, and a patched call that would wait raises an error there.
"""

from __future__ import annotations

import sys
import time
from typing import Any


def library() -> str:
    """The name of the library that has patched this process; "" if none has."""
    name = str(getattr(time.sleep, "__module__", "")).partition(".")[0]  # noqa: TID251
    return name if name in ("gevent", "eventlet") else ""


def is_in_hub() -> bool:
    """True if this code runs in the hub."""
    if not (name := library()):
        return False
    hub = sys.modules["gevent"].get_hub() if name == "gevent" else sys.modules["eventlet.hubs"].get_hub().greenlet
    return sys.modules["greenlet"].getcurrent() is hub


def blocking_poll() -> Any:
    """A ``select.poll`` that blocks all greenlets. Pre: in the hub."""
    if library() == "gevent":
        return sys.modules["gevent.monkey"].get_original("select", "poll")()
    return sys.modules["eventlet.patcher"].original("select").poll()
