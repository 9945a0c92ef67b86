"""Handles Ctrl-C, SIGTERM and the closing of the terminal for commands that have child processes.

The first signal begins an orderly stop, the second one stops at once.
"""

import signal
from collections.abc import Callable
from types import FrameType, TracebackType

_SIGNALS = (signal.SIGINT, signal.SIGTERM)


class Interrupted(KeyboardInterrupt):
    """The first signal. A KeyboardInterrupt, because event loops let only that through their callbacks."""

    def __init__(self, number: int) -> None:
        super().__init__(signal.strsignal(number) or f"signal {number}")
        self.number = number


class StopSignals:
    """Context in which the first signal raises Interrupted in the main thread and every later one calls ``on_second``.

    Until ``begin_stop`` later signals raise too, because the first exception is lost if a destructor was running.
    """

    def __init__(self) -> None:
        self.on_second: Callable[[], None] = lambda: None
        self._was_told = False
        self._is_stopping = False
        self._before: list[tuple[signal.Signals, object]] = []

    def begin_stop(self) -> None:
        """Stop raising: the stop has begun, and any further signal makes it immediate."""
        self._was_told = self._is_stopping = True

    def __enter__(self) -> StopSignals:
        has_terminal = signal.getsignal(signal.SIGHUP) is not signal.SIG_IGN  # ignored under nohup
        signals = (*_SIGNALS, signal.SIGHUP) if has_terminal else _SIGNALS
        self._before = [(number, signal.signal(number, self._handle)) for number in signals]
        return self

    def __exit__(self, kind: type[BaseException] | None, error: BaseException | None, at: TracebackType | None) -> None:
        for number, handler in self._before:
            signal.signal(number, handler)  # type: ignore[arg-type]

    def _handle(self, number: int, _frame: FrameType | None) -> None:
        if self._was_told:
            self.on_second()
        self._was_told = True
        if not self._is_stopping:
            raise Interrupted(number)
