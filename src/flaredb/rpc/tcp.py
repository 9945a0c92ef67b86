"""The kernel's view of a TCP connection. On other systems than Linux, and for other sockets, all counts are 0."""

import socket
import sys
from contextlib import suppress
from struct import Struct

from flaredb.model.limits import KIB

if sys.platform == "linux":
    from fcntl import ioctl
    from termios import TIOCOUTQ

UNSENT_BYTES_MAX = 32 * KIB

_NOTSENT_LOWAT = getattr(socket, "TCP_NOTSENT_LOWAT", 25 if sys.platform == "linux" else 0)
"""Some builds of Python, such as conda-forge's, lack the name although the kernel has the option."""

_SEGMENTS = Struct("=152xI36xI")
"""tcpi_data_segs_in and tcpi_delivered of struct tcp_info."""

_MIN_RTT = Struct("=148xI")


def limit_unsent(sock: socket.socket | None) -> None:
    """Keep the kernel from queueing megabytes that nothing can overtake or cancel. Bytes in flight do not count."""
    if sock is not None and _NOTSENT_LOWAT:
        with suppress(OSError):
            sock.setsockopt(socket.IPPROTO_TCP, _NOTSENT_LOWAT, UNSENT_BYTES_MAX)


def segments(sock: socket.socket) -> tuple[int, int]:
    """How many segments with data were received, and delivered. Both grow also while a lost one holds up the rest."""
    if sys.platform == "linux":
        with suppress(OSError):
            info = sock.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, _SEGMENTS.size)
            return _SEGMENTS.unpack(info.ljust(_SEGMENTS.size, b"\0"))
    return 0, 0


def round_trip_us(sock: socket.socket | None) -> int:
    """The shortest round trip so far. The kernels measure it, so busy processes do not add to it."""
    if sys.platform == "linux" and sock is not None:
        with suppress(OSError):
            info = sock.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, _MIN_RTT.size)
            return int(_MIN_RTT.unpack(info.ljust(_MIN_RTT.size, b"\0"))[0])
    return 0


def unacknowledged_bytes(sock: socket.socket) -> int:
    """What the socket has taken, and the other machine has not acknowledged."""
    if sys.platform == "linux" and sock.family != socket.AF_UNIX:
        with suppress(OSError, ValueError):
            return int.from_bytes(ioctl(sock, TIOCOUTQ, bytes(4)), sys.byteorder)
    return 0
