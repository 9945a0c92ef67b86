"""The sockets of this process's gRPC clients, which a forked child lets go of."""

from __future__ import annotations

import os
import socket
from contextlib import suppress
from weakref import WeakSet

_sockets: WeakSet[socket.socket] = WeakSet()


def own(sock: socket.socket) -> socket.socket:
    """Make a socket non-blocking, and keep it from forked children. Returns it."""
    sock.setblocking(False)
    _sockets.add(sock)
    return sock


def disown_all() -> None:
    """Let go of the parent's sockets without a word to their peers. Pre: in a forked child.

    A copy would keep a connection open after the parent has closed it. The numbers stay taken, by /dev/null, because
    an inherited event loop may still watch them.
    """
    inherited = [sock for sock in _sockets if sock.fileno() >= 0]
    _sockets.clear()
    if inherited:
        with suppress(OSError), open(os.devnull, "rb") as nothing:
            for sock in inherited:
                os.dup2(nothing.fileno(), sock.detach(), inheritable=False)


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=disown_all)
