"""A call without HTTP/2, as the handlers of a gRPC route see it; it records how the call ended."""

from typing import Any

from flaredb.security.rights import Caller
from flaredb.server.grpc.call import Status
from flaredb.server.grpc.heads import Head

DOCUMENTED = {Status.INVALID_ARGUMENT, Status.UNIMPLEMENTED, Status.FAILED_PRECONDITION, Status.UNAVAILABLE}
"""Statuses that a server of ours ends a call with; UNKNOWN would be its word for an exception."""


class FakeCall:
    """Stands for a Stream whose client takes every answer at once."""

    is_paused = is_closed = False
    description = refusal = ""
    round_trip_us = int
    unsent_bytes = 0
    remaining_s = 1.0
    caller = Caller()

    def __init__(self, agent: str = "grpc-go/1.60") -> None:
        self.user_agent = agent
        self.head = Head()
        self.owner: Any = None
        self.written: list[bytes] = []
        self.is_over = False
        self.status: Status | None = None

    @property
    def client(self) -> Any:
        return self

    @property
    def connection(self) -> Any:
        return self

    def pause_reading(self, _stream: Any) -> None:
        self.is_paused = True

    def resume_reading(self, _stream: Any) -> None:
        self.is_paused = False

    def answer(self, data: bytes | list[bytes]) -> None:
        self.send(data)
        self.finish()

    def send(self, data: bytes | list[bytes]) -> None:
        if not self.is_over:
            self.written.append(data if isinstance(data, bytes) else b"".join(data))

    def finish(self) -> None:
        assert not self.is_over, "a call ended twice"
        self.is_over = True

    def fail(self, status: Status, text: str) -> None:
        assert status in DOCUMENTED, (status, text)
        assert text, "a status without a text"
        text.encode()
        self.finish()
        self.status = status
