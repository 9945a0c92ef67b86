"""How a gRPC call fails."""

from __future__ import annotations

from flaredb.wire.http2 import Status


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

    @property
    def is_denied(self) -> bool:
        """The caller lacks the right to make the call, so repeating it cannot help."""
        return self.code in (Status.PERMISSION_DENIED, Status.UNAUTHENTICATED)
