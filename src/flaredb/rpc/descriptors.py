"""The sockets of this process's gRPC clients.

A forked child lets go of them. A program may also close them by their numbers, as a daemon does, and then get the same
numbers for files of its own, which must be left alone.
"""

import os
import socket
from contextlib import suppress
from weakref import ref

_sockets: dict[ref[socket.socket], os.stat_result] = {}
"""Not a WeakKeyDictionary: its callback is Python code, in which a caller's thread would lose a KeyboardInterrupt."""


def own(sock: socket.socket) -> socket.socket:
    """Make a socket non-blocking, and keep it from forked children. Returns it."""
    sock.setblocking(False)
    _sockets[ref(sock, _sockets.pop)] = os.fstat(sock.fileno())
    return sock


def is_own(sock: socket.socket) -> bool:
    """Whether the socket's descriptor still is the one that ``own`` has seen."""
    known = _sockets.get(ref(sock))
    try:
        return known is not None and os.path.samestat(os.fstat(sock.fileno()), known)
    except OSError as error:
        if error.errno is None:
            raise  # a signal handler's TimeoutError
        return False


def close_own(sock: socket.socket) -> None:
    """Close a socket, or only forget its descriptor if that belongs to something else by now."""
    if sock.fileno() >= 0 and not is_own(sock):
        sock.detach()
    sock.close()


def disown_all() -> None:
    """Let go of the parent's sockets without a word to their peers. Pre: in a forked child.

    A copy would keep a connection open after the parent has closed it. The numbers stay taken, by /dev/null, because
    an inherited event loop may still watch them.
    """
    alive = [sock for weak in _sockets.copy() if (sock := weak()) is not None]
    detached = [(is_own(sock), sock.detach()) for sock in alive if sock.fileno() >= 0]
    _sockets.clear()
    if inherited := [fd for is_ours, fd in detached if is_ours]:
        with suppress(OSError), open(os.devnull, "rb") as nothing:
            for fd in inherited:
                os.dup2(nothing.fileno(), fd, inheritable=False)


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=disown_all)
