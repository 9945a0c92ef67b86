"""A call as its handler sees it: bytes in, one response or one status out.

A handler is a plain function that returns at once. The response may follow later, from a step of the store, so a call
needs neither a task nor a future.
"""

from collections.abc import Callable
from typing import Any, Literal, Protocol

from flaredb.model.commands import ClientConnection
from flaredb.security.rights import Right
from flaredb.support.lazy_dataclasses import dataclass
from flaredb.wire.http2 import Status as Status


class Reply(Protocol):
    """Where a handler sends the response: call ``answer`` or ``fail`` once. After the call is over both do nothing."""

    @property
    def user_agent(self) -> str:
        """The client's user-agent header, or ""."""
        ...

    @property
    def is_over(self) -> bool:
        """The call was answered, or the client cancelled it."""
        ...

    @property
    def client(self) -> ClientConnection | None:
        """The client's connection, if known."""
        ...

    def answer(self, data: bytes | list[bytes]) -> None:
        """Send the encoded response of a unary call, whole or in pieces."""
        ...

    def fail(self, status: Status, text: str) -> None:
        """End the call with a status other than OK."""
        ...


UnaryHandler = Callable[[bytes, Reply], None]
"""Takes an encoded request; answers now or later."""

RouteKind = Literal["unary", "server-stream", "stream"]


@dataclass(frozen=True, slots=True)
class Route:
    """One method of a service.

    ``serve`` depends on ``kind``: "unary" takes a UnaryHandler; "server-stream" the same, but its reply also has
    ``send``; "stream" takes a function from the Stream to its StreamHandler.
    """

    kind: RouteKind
    serve: Callable[..., Any] | None
    refusal: str = ""
    """Text of the status if ``serve`` is None."""

    status: Status = Status.UNIMPLEMENTED
    """The status if ``serve`` is None."""

    needed: Right = Right.ALL
    """Clients with any of these rights may call the method."""

    def for_rights(self, rights: Right) -> Route:
        """The route as a client with these rights gets it."""
        if rights & self.needed:
            return self
        needed = " or ".join(right.name or "" for right in self.needed).lower()
        text = (
            f"this connection's certificate lacks the right to make this call: {needed}; see docs/reference/security.md"
        )
        return Route(self.kind, None, text, Status.PERMISSION_DENIED)
