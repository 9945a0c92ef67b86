"""Orders the commits of one client that write the same keys, so that those which must lose send nothing (ADR 55).

A small optimistic transaction queues at all of its keys, and commits when it is the first at each. If another
transaction of the client has committed one of them since it began, it fails with the conflict that a store would
report. One that is then repeated keeps its place, so its next attempt cannot lose on these keys within the client.

This only saves work. Stores check every commit as before, so a latch can be taken from its holder at any time.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Collection, Iterable, Set

from flaredb.client.core.steps import AnyOf, Group, Plan

KEYS_MAX = 16
"""Transactions that write more keys take no latches, and are not remembered."""

HOLD_MS = 250
"""After this time the others pass a holder: it may hang, or wait for a transaction that it has started."""

COMMITS_MAX = 1_024
"""The last commit of at least so many keys is remembered."""


class Place:
    """The place of one transaction in the queues of its keys. It has no keys once it has left them."""

    __slots__ = ("blocked_at", "held_since_ms", "keys", "latches", "waiter")

    def __init__(self, latches: LocalLatches, keys: Set[bytes], now_ms: int) -> None:
        self.latches = latches
        self.keys = keys
        self.blocked_at = 0
        """Number of keys at which others are ahead."""
        self.held_since_ms = now_ms
        self.waiter: Group | None = None


class LocalLatches:
    """The queues of one driver's transactions. A place joins all of its queues at once, so no waits form a circle."""

    def __init__(self, now_ms: Callable[[], int]) -> None:
        self._now_ms = now_ms
        self._queues: dict[bytes, list[Place]] = {}
        self._woken: deque[Group] = deque()
        self._is_waking = False
        self._commits: dict[bytes, int] = {}
        self._earlier_commits: dict[bytes, int] = {}

    def join(self, keys: Iterable[bytes], earlier: Place | None) -> Place:
        """Queue at these keys, unless the place of an earlier attempt has them all."""
        wanted = dict.fromkeys(keys).keys()  # a set's order would vary with the process, and with it who goes on first
        if earlier is not None and earlier.latches is self and wanted <= earlier.keys:
            return earlier
        self.leave(earlier)
        place = Place(self, wanted, self._now_ms())
        for key in wanted:
            queue = self._queues.get(key)
            if queue is None:
                self._queues[key] = [place]
            else:
                queue.append(place)
                place.blocked_at += 1
        return place

    def busiest_key(self, place: Place) -> bytes:
        """The key of a waiting place that has the longest queue."""
        return max(place.keys, key=lambda key: len(self._queues[key]))

    def wait(self, place: Place, deadline_ms: int) -> Plan[None]:
        """Wait until ``place`` is the first at its keys. It leaves them after half of the time that the call has."""
        until_ms = (self._now_ms() + deadline_ms) // 2
        while place.blocked_at:
            now_ms = self._now_ms()
            if now_ms >= until_ms:
                self.leave(place)
                return
            place.waiter = Group()
            yield AnyOf(place.waiter, (), min(now_ms + HOLD_MS, until_ms))
            if place.blocked_at:
                self._pass_overdue(place.keys)

    def leave(self, place: Place | None) -> None:
        """Give a place up, and let those go on that waited only for it."""
        if place is None or place.latches is not self:  # one of the client's other event loop is passed in time
            return
        keys, place.keys, place.blocked_at = place.keys, frozenset(), 0
        for key in keys:
            queue = self._queues[key]
            if len(queue) == 1:
                del self._queues[key]
            elif queue[0] is not place:
                queue.remove(place)
            else:
                del queue[0]
                self._advance(queue[0])
        if self._woken and not self._is_waking:
            self._wake()

    def _advance(self, place: Place) -> None:
        place.blocked_at -= 1
        if not place.blocked_at:
            place.held_since_ms = self._now_ms()
            if place.waiter is not None:
                self._woken.append(place.waiter)

    def _wake(self) -> None:
        """A woken plan may leave at once and wake the next. A loop runs them, because recursion has a limit."""
        self._is_waking = True
        try:
            while self._woken:
                self._woken.popleft().wake()
        finally:
            self._is_waking = False

    def _pass_overdue(self, keys: Iterable[bytes]) -> None:
        before_ms = self._now_ms() - HOLD_MS
        for first in [self._queues[key][0] for key in keys]:
            if not first.blocked_at and first.held_since_ms <= before_ms:
                self.leave(first)

    def note_commit(self, keys: Collection[bytes], commit_ts: int) -> None:
        """Remember that a transaction has written these keys."""
        if len(keys) > KEYS_MAX:
            return
        for key in keys:
            self._commits[key] = commit_ts
        if len(self._commits) >= COMMITS_MAX:
            self._commits, self._earlier_commits = {}, self._commits
            self._pass_overdue(self._queues)  # a caller that is interrupted between two attempts leaves its place

    def changed_since(self, keys: Iterable[bytes], start_ts: int) -> bytes | None:
        """One of the keys that this client is known to have committed after the timestamp."""
        for key in keys:
            if (self._commits.get(key) or self._earlier_commits.get(key, 0)) > start_ts:
                return key
        return None
