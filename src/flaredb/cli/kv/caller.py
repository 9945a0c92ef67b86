"""The interface through which data commands use a client: a new one for each command, or that of the shell."""

from collections.abc import Callable, Coroutine
from typing import TYPE_CHECKING, Any, Protocol

if TYPE_CHECKING:
    from flaredb.client.raw.aio_calls import AsyncCalls

Work = Callable[["AsyncCalls"], Coroutine[Any, Any, Any]]


class Caller(Protocol):
    """Runs the work of a command with a client."""

    addresses: str
    """The client's cluster or directory, as in ``Session.location``."""

    txn: Any
    """The transaction that has begun in a shell; None if none has."""

    def run(self, work: Work, is_bulk: bool) -> Any:
        """Run ``work`` and return its result. ``is_bulk`` is true for many calls, which justify loading uvloop."""
