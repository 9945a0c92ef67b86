"""A running plan, as seen by what carries out its steps and by what waits for its result."""

from __future__ import annotations

from typing import Any, Protocol

from flaredb.client.rescue import RoutedCall


class Answer(Protocol):
    """Receives a plan's result or error; asyncio.Future is one."""

    def done(self) -> bool:
        """True if the caller does not wait any more."""

    def set_result(self, result: Any, /) -> None:
        """Take the plan's result."""

    def set_exception(self, error: Exception, /) -> None:
        """Take the error that the plan raised."""


class Run(RoutedCall):
    """Takes the outcome of each step by ``answered``."""

    __slots__ = ()

    def end(self, error: Exception) -> None:
        """Stop the plan; the caller gets ``error``."""
        raise NotImplementedError
