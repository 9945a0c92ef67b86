"""The Unix socket by which a directory's servers are reached without TCP and TLS (docs/design/deploy.md#directories).

Its name, and the password that a client sends first, are derived from the client's private key and the server's port.
So it admits those whom TLS admits with that key, and a copy of the directory, whose keys are new, has other names.
The name is in Linux's abstract namespace: there is no file to copy or to leave behind, and no path that is too long.
"""

import os
import socket
import struct
import sys
from hashlib import blake2b
from typing import NamedTuple

from flaredb.rpc.descriptors import close_own, own
from flaredb.security.tls import Tls

LOOPBACK = "127.0.0.1"
PASSWORD_BYTES = 32
IS_SUPPORTED = sys.platform == "linux"

_CREDENTIALS = struct.Struct("iII")
"""struct ucred: the process, user and group."""


class LocalSocket(NamedTuple):
    """The counterpart of one TCP port. All users of the machine can list its name, which does not give the password."""

    name: bytes
    password: bytes

    @classmethod
    def of(cls, key: bytes, port: int | str) -> LocalSocket:
        """``key`` is the content of the client's key file."""
        digest = blake2b(f"{port}\n".encode() + key, person=b"flaredb-socket").digest()
        return cls(b"\0flaredb-" + digest[:16].hex().encode(), digest[-PASSWORD_BYTES:])


def is_same_user(sock: socket.socket) -> bool:
    """True if this process's user is at the other end of a Unix socket."""
    _, user, _ = _CREDENTIALS.unpack(sock.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, _CREDENTIALS.size))
    return bool(user == os.geteuid())


def connect_locally(address: str, tls: Tls) -> socket.socket | None:
    """A connection that is ready for HTTP/2 in plain text; None if the server must be dialled at ``address``.

    It never waits. The socket is non-blocking, and is to be closed by ``close_own``. Errors: ConfigError.
    """
    host, _, port = address.rpartition(":")
    if not IS_SUPPORTED or host != LOOPBACK or not tls.files.key:
        return None
    local, sock, is_ready = LocalSocket.of(tls.pem()[2], port), None, False
    try:
        sock = own(socket.socket(socket.AF_UNIX, socket.SOCK_STREAM))
        # Once the servers have ended, another user can take the name.
        if not sock.connect_ex(local.name) and is_same_user(sock):
            is_ready = sock.send(local.password, socket.MSG_NOSIGNAL) == PASSWORD_BYTES
    except OSError as error:
        if error.errno is None:
            raise  # a signal handler's TimeoutError
    finally:
        if sock is not None and not is_ready:
            close_own(sock)
    return sock if is_ready else None
