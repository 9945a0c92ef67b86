"""The state of one call on a connection: windows, partly received messages, unsent responses."""

from collections import deque
from typing import TYPE_CHECKING, Any

from flaredb.server.grpc.call import Status
from flaredb.server.grpc.frames import MESSAGE_HEAD_BYTES
from flaredb.server.grpc.heads import Head
from flaredb.server.grpc.inflating import Compressed

if TYPE_CHECKING:
    from flaredb.server.grpc.connection import Connection
    from flaredb.server.grpc.deferred import Deferred


class BadMessage(Exception):
    """A message is invalid or too large: the call ends with this status and text."""

    def __init__(self, status: Status, text: str) -> None:
        super().__init__(text)
        self.status = status
        self.text = text


class Stream:
    """One call; implements call.Reply. ``send`` and ``finish`` are for methods that return several messages."""

    __slots__ = (
        "__weakref__",
        "connection",
        "deadline_s",
        "deferred",
        "handler",
        "has_head",
        "head",
        "id",
        "is_half_closed",
        "is_over",
        "is_paused",
        "kept_bytes",
        "message",
        "need_bytes",
        "part_bytes",
        "parts",
        "receive_window",
        "send_window",
        "trailer",
        "uncredited_bytes",
        "unsent",
        "unsent_bytes",
        "withheld_bytes",
    )

    def __init__(self, connection: Connection, stream_id: int, head: Head, receive_window: int, send_window: int):
        self.connection = connection
        self.id = stream_id
        self.head = head
        self.receive_window = receive_window
        self.send_window = send_window
        self.deadline_s: float | None = None
        self.is_half_closed = False
        """The client has ended its side."""
        self.is_over = False
        self.is_paused = False
        """The handler has no room for more messages, so the client gets no more window."""
        self.has_head = False
        """The response headers were sent."""
        self.handler: Any = None
        """The dispatch.StreamHandler of a streaming call."""
        self.message: bytes | None = None
        """The request of a unary call, until the client has ended its side."""
        self.parts: list[bytes] = []
        self.part_bytes = 0
        self.kept_bytes = 0
        """Size of ``message`` while it waits for the client to end its side."""
        self.need_bytes = MESSAGE_HEAD_BYTES
        """``parts`` cannot complete a message before they have this size."""
        self.uncredited_bytes = 0
        self.withheld_bytes = 0
        self.unsent: deque[memoryview] = deque()
        self.unsent_bytes = 0
        """Of ``unsent`` and ``deferred``."""
        self.deferred: Deferred | None = None
        self.trailer: bytes | None = None
        """Header block to send after ``unsent``."""

    @property
    def user_agent(self) -> str:
        return self.head.user_agent

    @property
    def remaining_s(self) -> float | None:
        """Time left until the client's deadline, as of the last bytes received; None if it set no deadline."""
        return None if self.deadline_s is None else self.deadline_s - self.connection.now_s

    @property
    def client(self) -> Connection:
        return self.connection

    def answer(self, data: bytes | list[bytes]) -> None:
        self.connection.answer(self, data)

    def fail(self, status: Status, text: str) -> None:
        self.connection.fail(self, status, text)

    def send(self, data: bytes | list[bytes]) -> None:
        """Send one of several messages."""
        self.connection.send(self, data)

    def finish(self) -> None:
        """End the call with status OK after all messages."""
        self.connection.finish(self)

    def take_data(self, body: bytes, message_bytes_max: int) -> list[bytes]:
        """Add received bytes and return the messages that they complete. Errors: BadMessage."""
        size = len(body) - MESSAGE_HEAD_BYTES
        if not self.parts and size >= 0 and not body[0] and int.from_bytes(body[1:MESSAGE_HEAD_BYTES]) == size:
            return [body[MESSAGE_HEAD_BYTES:]]
        if body:
            self.parts.append(body)
            self.part_bytes += len(body)
        if self.part_bytes < self.need_bytes:
            return []
        return self._split(b"".join(self.parts), message_bytes_max)

    def _split(self, data: bytes, message_bytes_max: int) -> list[bytes]:
        messages = []
        at = 0
        self.need_bytes = MESSAGE_HEAD_BYTES
        while len(data) - at >= MESSAGE_HEAD_BYTES:
            body_at = at + MESSAGE_HEAD_BYTES
            is_compressed = data[at]
            if is_compressed > self.head.is_gzip:
                raise BadMessage(Status.INTERNAL, "a message is compressed although its call names no compression")
            size = int.from_bytes(data[at + 1 : body_at])
            if size > message_bytes_max:
                text = f"a message of {size} bytes is larger than {message_bytes_max} bytes; send it in parts"
                raise BadMessage(Status.RESOURCE_EXHAUSTED, text)
            if len(data) - body_at < size:
                self.need_bytes = MESSAGE_HEAD_BYTES + size
                break
            at = body_at + size
            messages.append(Compressed(data[body_at:at]) if is_compressed else data[body_at:at])
        self.parts = [data[at:]] if at < len(data) else []
        self.part_bytes = len(data) - at
        return messages
