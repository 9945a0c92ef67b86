"""Holds a client's new calls back while its calls overload its own event loop (docs/internals/admission.md)."""

from __future__ import annotations

from itertools import pairwise
from typing import Any, Protocol

from flaredb.client.core.retry import OWN_OVERLOAD
from flaredb.client.core.strain import FEW
from flaredb.client.runtime.plan_driver import PlanDriver
from flaredb.model.outcomes import BEHIND_MS, Cause, Refusal
from flaredb.model.overload import Line, Throttle, Waiter
from flaredb.rpc.kv import KvLinks

_REFUSED = Refusal(Cause.SERVER_IS_BUSY, message=OWN_OVERLOAD)


class Held(Protocol):
    """A call's first request (first_requests.py)."""

    is_single: bool

    def times_ms(self, now_ms: int) -> tuple[int, int]:
        """Its time, and its reserve."""

    def has_left(self) -> bool:
        """See KvCall."""

    def send(self) -> None:
        """Send it to its store."""

    def answered(self, outcome: Any) -> None:
        """See KvCall."""


class LoopLimit:
    """The first requests that wait in one driver. Each is sent or answered exactly once."""

    def __init__(self, driver: PlanDriver, links: KvLinks) -> None:
        self._driver, self._links, self._now_ms = driver, links, driver.core.now_ms
        self.throttle = Throttle()
        self._line: Line[Held] = Line()
        self._waiters: dict[int, Waiter[Held]] = {}
        self.admitted = 0
        """The first requests that were sent since the last tick."""
        self._ticked_ms = self._arrived = self._singles_free = 0
        """Single calls bring no further work. So many need no credit: one for each call of a transaction."""

    def send(self, request: Held) -> None:
        """Send a request once there is credit for it."""
        self._arrived += 1
        if request.is_single and self._singles_free > 0:
            self._singles_free -= 1
            request.send()
        elif not self._line and self._has_credit():
            self._admit(request)
        else:
            now_ms = self._now_ms()
            waiter = self._line.join(request, now_ms, *request.times_ms(now_ms))
            self._waiters[waiter.number] = waiter
            self._links.keep_sweeping()

    def tick(self, lag_ms: int) -> None:
        """Follow the loop, whose timer is so late. Call it with each sweep of the links.

        The time from one call's start to the next is that call's, except for the FEW longest such times, which may be
        other code's. Holding calls back would not shorten those.
        """
        driver, throttle, now_ms = self._driver, self.throttle, self._now_ms()
        starts_ms, lost, driver.lost = driver.starts_ms or [], driver.lost, []
        passed_ms, self._ticked_ms = now_ms - self._ticked_ms, now_ms
        own_ms = sum(sorted(end - start for start, end in pairwise(starts_ms))[:-FEW])
        places = max(len(starts_ms), FEW)
        if lag_ms >= BEHIND_MS and 2 * own_ms >= passed_ms:
            throttle.note_losses(lost.count(False) + lost.count(True) * min((self.admitted + 1) / places, 1), places)
            self._line.note_losses(len(lost))
        elif lag_ms < BEHIND_MS and not self._line:
            throttle.note_calm(passed_ms)
        throttle.note_admitted(self.admitted, self._line.take_refused(), places)
        fullness = min(lag_ms, own_ms) / throttle.target_ms
        throttle.earn(passed_ms, own_ms, self.admitted, fullness, max(2 * self.admitted, places / 2, FEW))
        driver.starts_ms = [now_ms] if lag_ms >= BEHIND_MS or not throttle.is_at_rest else None
        self.admitted, self._arrived, self._singles_free = 0, 0, len(starts_ms) - self._arrived
        self._refuse([each for each in self._waiters.values() if each.item.has_left()], have_left=True)
        while self._line and self._has_credit():
            self._admit(self._waiters.pop(self._line.take_next(now_ms + 2 * lag_ms).number).item)
        self._refuse(self._line.overdue(now_ms, passed_ms), have_left=False)
        if self._line:
            self._links.keep_sweeping()

    def _has_credit(self) -> bool:
        return self.throttle.is_at_rest or self.throttle.credit >= 1

    def _admit(self, request: Held) -> None:
        self.admitted += 1
        self.throttle.credit -= not self.throttle.is_at_rest
        request.send()

    def _refuse(self, waiters: list[Waiter[Held]], have_left: bool) -> None:
        for waiter in waiters:
            self._line.drop(self._waiters.pop(waiter.number), have_left)
        for waiter in waiters:
            self._links.count_refusal()
            waiter.item.answered(_REFUSED)

    def waiting(self) -> list[Held]:
        """The requests that wait."""
        return [each.item for each in self._waiters.values()]

    def close(self) -> None:
        """Refuse all that wait. Those that come later need not."""
        self.throttle = Throttle()
        self._refuse(list(self._waiters.values()), have_left=True)
