"""How a gRPC call fails."""

from flaredb.wire.http2 import Status


def sent_text(sent_bytes: int, size_bytes: int) -> str:
    """How far an upload has got."""
    return f"{sent_bytes:,} of {size_bytes:,} bytes of the request were sent"


def received_text(received_bytes: int, size_bytes: int) -> str:
    """How far a download has got."""
    return f"{received_bytes:,} of {size_bytes:,} bytes of the response were received"


class RpcError(Exception):
    """A call has ended with another status than OK."""

    def __init__(
        self,
        code: Status,
        details: str,
        *,
        is_unsent: bool = False,
        is_only_response: bool = False,
        dial: OSError | None = None,
    ) -> None:
        super().__init__(details or code.name)
        self.code = code
        self.details = details
        self.is_unsent = is_unsent
        """The server has certainly not begun the call."""

        self.is_only_response = is_only_response
        """A gRPC server has sent this status, and no message before it. Only then can the status mean that the call was
        refused: a proxy answers with resets and HTTP statuses also after it has passed a call on."""

        self.dial = dial
        """Why there was no connection; None if there was one."""

        self.progress = ""
        """How far the request or the response had got, if the deadline passed during its transfer."""

    @property
    def is_denied(self) -> bool:
        """The caller lacks the right to make the call, so repeating it cannot help."""
        return self.code in (Status.PERMISSION_DENIED, Status.UNAUTHENTICATED)
