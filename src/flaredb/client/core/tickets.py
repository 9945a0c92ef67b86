"""Tells new work from work that has begun. Only the first request of a call can wait (docs/internals/admission.md)."""

from contextvars import ContextVar

from flaredb.model.outcomes import OVERLOADED

_enclosing: ContextVar[BegunWork | None] = ContextVar("flaredb_begun_work", default=None)


class BegunWork:
    """A ``with`` block whose calls never wait, because they continue work: a transaction, a job or a lease."""

    is_open = False
    """A task that the block has started keeps its context after the end."""

    _outer: BegunWork | None = None

    def __enter__(self) -> None:
        self._outer, self.is_open = _enclosing.get(), True
        _enclosing.set(self)

    def __exit__(self, *_error: object) -> None:
        if _enclosing.get() is self:  # a coroutine that was dropped ends in any context
            _enclosing.set(self._outer)
        self._outer, self.is_open = None, False


def is_new_work() -> bool:
    """False inside BegunWork. Not for plans, which may run in another context."""
    return (outer := _enclosing.get()) is None or not outer.is_open


class Need:
    """For how long a client's calls have lately gone on after a wait: a moving average, or None."""

    ms: float | None = None


class Ticket:
    """One for a call, a scan, or a transaction with all of its attempts. As a step, it claims a plan's requests."""

    sent_ms: int | None = None
    """When its first request was sent."""
    is_tracked: bool = False
    """The client's loop was behind then, so its later requests keep the ticket too."""
    is_admitted: bool = False
    is_refused: bool = False
    is_deferred: bool = False
    """Its first request was refused, but it has more time than that request had."""
    store_id: int = 0
    """The store that has admitted it as a transaction while some store was behind. It is told how that goes on."""
    admitted_ms: int = 0
    """When a store that holds new work back has served it; 0: none has."""

    def __init__(self, is_single: bool, need: Need | None = None, until_ms: int = 0) -> None:
        self.is_single = is_single
        self.need = need
        """None if each of its calls has its own timeout, so that a wait takes no time from the later ones."""
        self.until_ms = until_ms
        """The deadline of all its attempts; 0: that of its first request."""

    def note_success(self, now_ms: int) -> None:
        """Learn how much time a waiter must keep for the rest of its call."""
        if self.admitted_ms and (need := self.need) is not None:
            took_ms = now_ms - self.admitted_ms
            need.ms = took_ms if need.ms is None else need.ms + (took_ms - need.ms) / 8

    def asks_again(self, error: Exception) -> bool:
        """True if an attempt of run_transaction was refused before it began, and there is time for another."""
        is_deferred, self.is_deferred = self.is_deferred, False
        self.is_refused &= not is_deferred
        return is_deferred and str(error).startswith(OVERLOADED)
