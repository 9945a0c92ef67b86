"""Calls that wait because their answer is not known yet; their number and their waiting time are bounded.

Official clients use up all their retries within milliseconds if PD refuses them at once (wire facts 3.2). A short wait
in PD lets them get through an election or the start of the cluster.
"""

from collections import deque

from flaredb.pd.cluster.messages import Called


class WaitingCalls:
    """Queue of waiting calls, oldest first. Invariant: deadlines ascend, because every call waits equally long."""

    def __init__(self, park_ms: int, calls_max: int) -> None:
        self._park_ms = park_ms
        self._calls_max = calls_max
        self._waiting: deque[tuple[int, Called]] = deque()

    def __len__(self) -> int:
        return len(self._waiting)

    @property
    def next_deadline_ms(self) -> int | None:
        """When the oldest call must be answered; None if no call waits."""
        return self._waiting[0][0] if self._waiting else None

    def add(self, called: Called, now_ms: int) -> bool:
        """Let the call wait. False if it must be answered now, because too many calls wait or waiting is off."""
        if not self._park_ms or len(self._waiting) >= self._calls_max:
            return False
        self._waiting.append((now_ms + self._park_ms, called))
        return True

    def take_due(self, now_ms: int) -> list[Called]:
        """Remove and return the calls whose time is up."""
        due = []
        while self._waiting and self._waiting[0][0] <= now_ms:
            due.append(self._waiting.popleft()[1])
        return due

    def take_all(self) -> list[tuple[int, Called]]:
        """Remove and return all calls with their deadlines, to try them again."""
        waiting = list(self._waiting)
        self._waiting.clear()
        return waiting

    def put_back(self, deadline_ms: int, called: Called) -> None:
        """Let a call from ``take_all`` wait again. Pre: calls are put back in the order in which they were returned."""
        self._waiting.append((deadline_ms, called))
