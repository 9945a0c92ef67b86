"""Bounds on the memory, time and work that a client can cost the server."""

from flaredb.model.limits import KIB, MIB
from flaredb.support.lazy_dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class Limits:
    """Limits of one connection, and of all connections together where the name begins with ``all``."""

    streams_max: int = 8_192
    """Open calls. Further ones are refused with REFUSED_STREAM. Clients are told the limit, and keep to it."""

    frame_bytes_max: int = 64 * KIB
    """Largest frame accepted."""

    header_bytes_max: int = 16 * KIB
    """Headers of a call, decoded. The encoded header block has the same limit."""

    message_bytes_max: int = 256 * MIB
    """Largest message, also once inflated, and all partly received messages together.
    Beyond it: RESOURCE_EXHAUSTED."""

    all_parts_bytes_max: int = 512 * MIB
    """Partly received messages of all connections. Beyond it: RESOURCE_EXHAUSTED for connections above 1 MiB."""

    all_unsent_bytes_max: int = 256 * MIB
    """Responses of all connections not sent yet. Beyond it the store delays reads."""

    connection_window_bytes: int = 16 * MIB
    """Flow-control window: bytes a client may send before the server has processed any."""

    stream_window_bytes: int = 4 * MIB
    """Flow-control window of one stream."""

    unsent_bytes_max: int = 16 * MIB
    """Responses not sent because the client grants no window. From here on its new calls wait."""

    write_buffer_bytes_max: int = 16 * KIB
    """Bytes in the socket's buffer above which no more DATA is produced. A new response waits behind them."""

    unread_buffer_bytes_max: int = 2 * MIB
    """Bytes in that buffer above which reading stops too."""

    quantum_bytes: int = 128 * KIB
    """About how much a connection writes before others get a turn: producing and sending it takes 0.2 ms."""

    handshake_seconds: float = 10.0
    """Time for a new connection to send the preface and its settings."""

    silence_seconds: float = 300.0
    """Silence after which the server sends a PING."""

    stuck_seconds: float = 30.0
    """Time after which a client is disconnected that neither reads its responses nor completes its messages. Applies
    only while such bytes of all clients use half of their limit."""

    ping_seconds: float = 20.0
    """Time to answer the PING."""

    deadline_check_seconds: float = 0.005
    """Shortest time between two checks for calls past their deadline."""

    quick_frames_max: int = 1_000
    """PING, SETTINGS and other frames that advance no call, in a row. The budget refills within 10 s. Each DATA frame
    of the server allows two more: clients answer it with a PING to measure bandwidth, and then adjust their window."""

    resets_max: int = 16_384
    """Calls in a row that are refused, or cancelled in the same read of the socket that began them. The budget refills
    within 16 s, and with every response."""

    crowded_bytes: int = 16 * MIB
    """Partly received messages from which on large requests queue (upload_queue.py)."""


class Held:
    """Memory held by all connections of the process together, in bytes."""

    __slots__ = ("part_bytes", "unsent_bytes")

    def __init__(self) -> None:
        self.unsent_bytes = 0
        """Responses not sent yet."""
        self.part_bytes = 0
        """Partly received messages."""


class Budget:
    """Token bucket: ``size`` tokens, refilled within ``seconds``."""

    __slots__ = ("_left", "_rate", "_seen_s", "_size")

    def __init__(self, size: int, seconds: float) -> None:
        self._size = size
        self._rate = size / seconds
        self._left = float(size)
        self._seen_s = 0.0

    def take(self, now_s: float) -> bool:
        """Take one token. False if there was none."""
        self._left = min(self._size, self._left + (now_s - self._seen_s) * self._rate)
        self._seen_s = now_s
        self._left -= 1
        return self._left >= 0

    def refill(self) -> None:
        """Fill the bucket: the client did something useful."""
        self._left = self._size
