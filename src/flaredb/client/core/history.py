"""The failures during one call, by cause: they explain why the call took long."""

from flaredb.model.outcomes import Cause

LAST_ATTEMPT_MS = 60
"""An attempt just before the deadline may fail for lack of time. That says less than why PD was absent before."""


class History:
    """Number of failures and time lost per cause. The time includes the wait before the next attempt."""

    __slots__ = (
        "_began_ms",
        "_by_cause",
        "_failed_ms",
        "_last_cause",
        "_last_ms",
        "hints",
        "last_text",
        "limited_until_ms",
        "misses",
        "of_write",
        "progress",
    )

    def __init__(self, began_ms: int) -> None:
        self._by_cause: dict[Cause, list[int]] = {}
        self._began_ms = self._last_ms = began_ms
        self._failed_ms = 0
        """When the first attempt failed."""

        self._last_cause: Cause | None = None
        self.hints = 0
        """How many NotLeader errors came in a row."""

        self.limited_until_ms = 0
        """Once an operator's limit has refused the request: from when on it is too late to send it again."""

        self.misses = 0
        """How many replicas have failed since one responded with NotLeader, or PD was asked."""

        self.of_write = False
        """The call is a write: after some failures it may have been applied."""

        self.last_text = ""
        """The text of the last failure."""

        self.progress = ""
        """How far the transfer of the last attempt had got."""

    def sent(self, at_ms: int) -> None:
        """Record when a failed attempt began. The time before the first one was not lost to failures."""
        if not self._by_cause:
            self._began_ms = self._last_ms = at_ms

    def note(self, cause: Cause, text: str, now_ms: int) -> int:
        """Record a failed attempt. Returns how many failed earlier for the same cause."""
        if not self._by_cause:
            self._failed_ms = now_ms
        seen = self._by_cause.setdefault(cause, [0, 0])
        seen[0] += 1
        seen[1] += now_ms - self._last_ms
        is_cut_short = cause is Cause.PD_UNREACHABLE and now_ms - self._last_ms <= LAST_ATTEMPT_MS
        if not (is_cut_short and self._last_cause is Cause.PD_ABSENT):
            self.last_text, self._last_cause = text, cause
        self._last_ms = now_ms
        return seen[0] - 1

    def waited(self, cause: Cause, now_ms: int) -> None:
        """Record that the wait after a failure has ended."""
        self._by_cause[cause][1] += now_ms - self._last_ms
        self._last_ms = now_ms

    def had_ms(self, deadline_ms: int) -> int | None:
        """The time from the first attempt to the deadline, if more time might have been all that they lacked."""
        if not self.only(Cause.ANSWER_LOST, Cause.STORE_SLOW, Cause.PD_UNREACHABLE, Cause.EPOCH_NOT_MATCH):
            return None
        if self.has(Cause.PD_UNREACHABLE) and self._failed_ms < deadline_ms - 1:  # a timer may be a little early
            return None
        return deadline_ms - self._began_ms

    def only(self, *causes: Cause) -> bool:
        """True if there were failures, all of them for these causes."""
        return bool(self._by_cause) and self._by_cause.keys() <= set(causes)

    def has(self, *causes: Cause) -> bool:
        """True if there was a failure for one of these causes."""
        return not self._by_cause.keys().isdisjoint(causes)

    def __str__(self) -> str:
        """Text for people, the most time-consuming cause first; "" if nothing failed."""
        ordered = sorted(self._by_cause.items(), key=lambda item: (-item[1][1], item[0]))
        return ", ".join(f"{count}x {cause} {took_ms / 1000:.1f} s" for cause, (count, took_ms) in ordered)
