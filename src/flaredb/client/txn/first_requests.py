"""The first request of a call, which an overloaded store may let wait behind the work that has begun (ADR 109)."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence
from functools import partial
from typing import Any

from flaredb.client.core.txn.admission.limiter import ConcurrencyLimiter
from flaredb.client.core.txn.admission.line import Permit
from flaredb.client.core.txn.cluster.expiry import TOLERANCE_MS_MIN
from flaredb.client.core.txn.commit.protocol import MAYBE_DONE, NO_CHOICE_TS
from flaredb.client.plan_driver import PlanRun
from flaredb.client.rescue import RoutedCall
from flaredb.model.outcomes import BEHIND_MS, FAILURES, OVERLOADED, Cause, NotSent, Refusal
from flaredb.rpc.kv import KvLinks
from flaredb.txn.commands import ConditionalWrite, Prewrite
from flaredb.txn.times import physical_ms
from flaredb.wire.load_notes import MS_MAX

RESERVE_MS = 500
"""A request may wait for all the time that the rest of its call does not need, but for a reserve of up to this."""

TTL_PARTS = 10
"""A ttl may count from the timestamp in its request, which therefore waits for at most one of so many parts of it."""

_OUTDATED = Refusal(Cause.SERVER_IS_BUSY, message="it is overloaded")
"""Unlike the store's own refusal, this lets the plan retry, with a new timestamp."""


def _running_ttl_ms(command: object) -> int:
    """The shortest ttl of a write that may be committed at a timestamp from before its wait; 0: none."""
    if type(command) is ConditionalWrite:
        return min(command.terms.ttls_ms.values(), default=0)
    if type(command) is not Prewrite or command.max_commit_ts in (0, NO_CHOICE_TS):
        return 0
    sent_ms = physical_ms(command.min_commit_ts)
    return min((each.expires_ms - sent_ms for each in command.mutations if each.expires_ms > sent_ms), default=0)


class FirstRequest(RoutedCall):
    """Stands in for a plan's request until a store accepts it, or the call has no time left."""

    def __init__(
        self,
        permit: Permit,
        limiter: ConcurrencyLimiter,
        run: PlanRun,
        links: KvLinks,
        paused: dict[FirstRequest, Callable[[], None]],
        followers: Sequence[PlanRun] = (),
        on_end: Callable[[], object] = bool,
    ) -> None:
        """``paused``: where it enters what ends it, while it waits to be sent again."""
        self._permit, self._limiter, self._run, self._links, self._on_end = permit, limiter, run, links, on_end
        self.step, self.method, self.request, self.due_ms = run.step, run.method, run.request, run.due_ms
        self._paused, self.tag = paused, permit.tag
        self.followers = followers
        """The other prewrites of its commit. They wait for it, or a refusal would leave their locks to clean up."""

        self._retry_ms: int | None = None
        """When to send it again after a refusal; None: never."""

        self._ttl_ms = _running_ttl_ms(run.step.command)

    def send(self) -> None:
        """Send the request, with the time that it may wait."""
        now_ms, permit = self._limiter.now_ms(), self._permit
        shortest_ms, patient_ms = self._limiter.cancellations.limits_ms(now_ms)
        left_ms, self._retry_ms = self.due_ms - now_ms, None
        if now_ms < permit.arrived_ms + patient_ms < self.due_ms:  # its caller will probably cancel it
            left_ms, self._retry_ms = permit.arrived_ms + shortest_ms - now_ms, permit.arrived_ms + patient_ms
        elif 3 * shortest_ms >= 2 * (self.due_ms - permit.arrived_ms):  # the same, with no time for a retry
            left_ms = min(left_ms, permit.arrived_ms + shortest_ms - now_ms)
        # Other calls need little after their first request, or have a timeout for each.
        rest_ms = self._limiter.rest_ms(now_ms) if permit.has_reruns else 0
        spare_ms = max(left_ms - rest_ms - min(max(left_ms - rest_ms, rest_ms) // 4, RESERVE_MS), left_ms // 10)
        self.wait_ms = max(min(spare_ms, MS_MAX), 1)
        if self._ttl_ms:
            self.wait_ms = min(self.wait_ms, max(self._ttl_ms // TTL_PARTS, TOLERANCE_MS_MIN))
        if self.wait_ms < spare_ms:
            self._retry_ms = now_ms
        self._links.send(self.step.route.store_id, self)

    def is_given_up(self) -> bool:
        """See KvCall."""
        return self._run.is_given_up()

    def withdraws(self) -> bool:
        """See KvCall."""
        if self.is_unwanted():
            self.wait_ms = 0
        return not self.wait_ms

    def is_unwanted(self) -> bool:
        """True if the caller has left. Unlike its plan, a commit's permit knows that."""
        return self._limiter.notice_departure(self._permit)

    def answered(self, outcome: Any) -> None:
        """See KvCall."""
        if type(outcome) is not Refusal or not outcome.message.startswith(OVERLOADED):
            is_behind = self._links.last_delay_ms(self.step.route.store_id) >= BEHIND_MS
            self._permit.is_refused, self._permit.accepted_ms = False, is_behind * self._limiter.now_ms()
            self._end(outcome, NotSent("an earlier request has failed", Cause.STORE_SLOW))
        elif self._retry_ms is None or self.is_unwanted():
            self._refuse(outcome)
        else:
            pause_s = max(self._retry_ms - self._limiter.now_ms(), 0) / 1000
            asyncio.get_running_loop().call_later(pause_s, self._retry, outcome)
            self._paused[self] = partial(self._refuse, outcome)

    def _retry(self, refusal: Refusal) -> None:
        if self._paused.pop(self, None) is None:
            return
        if self.is_unwanted() or self._limiter.now_ms() >= self.due_ms:
            self._refuse(refusal)
        elif self._ttl_ms:
            self._end(_OUTDATED, _OUTDATED)
        else:
            self.send()

    def _refuse(self, refusal: Refusal) -> None:
        permit = self._permit
        permit.is_refused = True
        permit.is_deferred = permit.has_reruns and self.due_ms < permit.due_ms and not permit.has_left
        if not permit.is_deferred:
            self._links.count_refusal(self.step.route.store_id)
        self._end(refusal, refusal)

    def _end(self, outcome: Any, unsent: Refusal | NotSent) -> None:
        """``unsent``: what the followers are told if the outcome is a failure."""
        self._on_end()
        if type(outcome) in (NotSent, Refusal) and outcome.cause not in MAYBE_DONE:
            self._permit.requests -= 1 + len(self.followers)
        self._run.answered(outcome)
        for run in self.followers:
            if type(outcome) in FAILURES:
                run.answered(unsent)
            else:
                self._links.send(run.step.route.store_id, run, run.step.is_limited)
