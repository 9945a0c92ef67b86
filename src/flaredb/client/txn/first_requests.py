"""The first request of a call, which waits for an overloaded store: at its limiter, and in its queue (ADR 109)."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence
from functools import partial
from typing import Any

from flaredb.client.core.txn.admission.kinds import name_of
from flaredb.client.core.txn.admission.limiter import Limiter
from flaredb.client.core.txn.admission.line import Permit
from flaredb.client.core.txn.cluster.expiry import TOLERANCE_MS_MIN
from flaredb.client.core.txn.commit.protocol import MAYBE_DONE, NO_CHOICE_TS
from flaredb.client.runtime.plan_driver import PlanRun
from flaredb.client.runtime.rescue import RoutedCall
from flaredb.model.call_kinds import tag_of
from flaredb.model.load_control import LATE_SHARE, MARGIN, SHORT_WAIT
from flaredb.model.outcomes import BEHIND_MS, FAILURES, OVERLOADED, Cause, NotSent, Refusal
from flaredb.rpc.kv import KvLinks
from flaredb.txn.commands import ConditionalWrite, Prewrite
from flaredb.txn.times import physical_ms
from flaredb.wire.load_notes import MS_MAX

_REFUSED = Refusal(Cause.SERVER_IS_BUSY, message=OVERLOADED)
_OUTDATED = Refusal(Cause.SERVER_IS_BUSY, message="it is overloaded")
"""Unlike the store's own refusal, this lets the plan retry, with a new timestamp."""


def _running_ttl_ms(command: object) -> int:
    """The shortest ttl of a write that may be committed at a timestamp from before its wait; 0: none."""
    if type(command) is ConditionalWrite:
        return min(command.clauses.ttls_ms.values(), default=0)
    if type(command) is not Prewrite or command.max_commit_ts in (0, NO_CHOICE_TS):
        return 0
    sent_ms = physical_ms(command.min_commit_ts)
    return min((each.expires_ms - sent_ms for each in command.mutations if each.expires_ms > sent_ms), default=0)


class FirstRequest(RoutedCall):
    """Stands in for a plan's request until a store accepts it, or the call has no time left."""

    def __init__(
        self,
        permit: Permit,
        limiter: Limiter,
        run: PlanRun,
        links: KvLinks,
        paused: dict[FirstRequest, Callable[[], None]],
        followers: Sequence[PlanRun],
        on_end: Callable[[], object],
        resend: Callable[[PlanRun], object],
    ) -> None:
        """``paused``: where it enters what ends it while it waits to be sent again. ``resend``: for a follower."""
        self._permit, self._limiter, self._run, self._links, self._on_end = permit, limiter, run, links, on_end
        self.step, self.method, self.request, self.due_ms = run.step, run.method, run.request, run.due_ms
        self._paused, self.tag, self._store_id = paused, permit.tag, run.step.route.store_id
        self.followers, self._resend = followers, resend
        """The requests that its call makes beside it. They wait for it, or a refusal would waste their work."""
        self._asked_ms = self._until_ms = limiter.now_ms()
        """When its plan has asked for it, and until when the store may hold it."""
        self._place = permit
        """Its claim at the limiter."""
        self._fresh_ms = self._fresh_until_ms(run)

    def _fresh_until_ms(self, run: PlanRun) -> int:
        """A ttl may count from the timestamp in a request, which is therefore not sent any later than this."""
        ttl_ms = _running_ttl_ms(run.step.command)
        return self._asked_ms + max(int(SHORT_WAIT * ttl_ms), TOLERANCE_MS_MIN) if ttl_ms else run.due_ms

    def _latest_ms(self, end_ms: int) -> int:
        """When the store must let the request in at the latest, for its call to be over by ``end_ms``."""
        left_ms, permit = end_ms - self._asked_ms, self._permit
        assert permit.line is not None
        rest_ms = permit.line.durations_for(permit, self._asked_ms).rest.ms
        needed_ms = 2 * self._links.last_delay_ms(self._store_id) + rest_ms  # the request, and its response
        reserve_ms = max(MARGIN * needed_ms, needed_ms + SHORT_WAIT * left_ms)
        if permit.has_reruns and not rest_ms:
            reserve_ms = LATE_SHARE * left_ms
        return self._asked_ms + int(max(left_ms - reserve_ms, SHORT_WAIT * left_ms))

    def ask(self) -> None:
        """Wait for a place at the limiter."""
        permit = self._permit
        place = self._place = Permit(permit.kind, permit.arrived_ms)
        place.call, place.tag, place.cancellations, place.due_ms = permit, permit.tag, permit.cancellations, self.due_ms
        end_ms = place.arrived_ms + place.limit_ms(self._limiter.now_ms())
        place.reserve_ms = max(end_ms - self._latest_ms(end_ms), 0)
        place.waiters.append(self._send)
        self._limiter.join(place)

    def _send(self, is_admitted: bool) -> None:
        now_ms, place = self._limiter.now_ms(), self._place
        if not is_admitted:
            self._refuse(_REFUSED)
        elif self._fresh_ms <= now_ms < self.due_ms:
            place.end_plan(True)
            self._end(_OUTDATED, _OUTDATED)
        else:
            self._until_ms = min(self._latest_ms(place.arrived_ms + place.limit_ms(now_ms)), self._fresh_ms)
            if 0 < place.cancellations.limits_ms(now_ms)[1] <= now_ms - place.arrived_ms:
                # It has outlasted the cancelled calls, so it has another time limit, and is of another kind.
                self.tag = self._permit.tag = tag_of(f"patient {name_of(place.kind)}", 0)
            self.wait_ms = max(min(self._until_ms - now_ms, MS_MAX), 1)
            self._links.send(self._store_id, self)

    def is_given_up(self) -> bool:
        """See KvCall."""
        return self._run.is_given_up()

    def withdraws(self) -> bool:
        """See KvCall."""
        if self.is_unwanted():
            self.wait_ms = 0
        return not self.wait_ms

    def is_unwanted(self) -> bool:
        """True if the caller has left. Unlike its plan, a commit's permit knows that. A rollback makes it forget."""
        return self._permit.notice_departure(self._limiter.now_ms()) or self._run.is_given_up()

    def answered(self, outcome: Any) -> None:
        """See KvCall."""
        now_ms, permit = self._limiter.now_ms(), self._permit
        is_refused = type(outcome) is Refusal and outcome.message.startswith(OVERLOADED)
        is_lost = now_ms >= self.due_ms and self._links.is_full_for(self._store_id, self.tag)
        self._place.has_failed |= is_refused or is_lost
        self._place.end_plan(True)
        if not is_refused:
            if self._links.last_delay_ms(self._store_id) >= BEHIND_MS and (permit.has_reruns or permit.is_single):
                permit.accepted_ms = min(now_ms, self._until_ms)
            self._end(outcome, NotSent("an earlier request has failed", Cause.STORE_SLOW))
            return
        # A limit that was only guessed ends no call: one that outlasts the cancelled ones asks again.
        _, patient_ms = permit.cancellations.limits_ms(now_ms)
        retry_ms = 0 if self._until_ms == self._fresh_ms else permit.arrived_ms + patient_ms
        if self._has_ended():
            self._refuse(outcome)
        else:
            pause_ms = min(retry_ms, self.due_ms) - now_ms
            asyncio.get_running_loop().call_later(max(pause_ms, 0) / 1000, self._retry, outcome)
            self._paused[self] = partial(self._refuse, outcome)

    def _has_ended(self) -> bool:
        return self._limiter.now_ms() >= self._latest_ms(self.due_ms) or self.is_unwanted()

    def _retry(self, refusal: Refusal) -> None:
        if self._paused.pop(self, None) is None:
            return
        if self._has_ended():
            self._refuse(refusal)
        else:
            self.ask()

    def _refuse(self, refusal: Refusal) -> None:
        permit = self._permit
        permit.is_deferred = permit.has_reruns and self.due_ms < permit.due_ms and not permit.has_left
        if not permit.is_deferred:
            self._links.count_refusal(self._store_id)
        self._end(refusal, refusal)

    def _end(self, outcome: Any, unsent: Refusal | NotSent) -> None:
        """``unsent``: what the followers are told if the outcome is a failure."""
        self._on_end()
        had_effect = type(outcome) not in (NotSent, Refusal) or outcome.cause in MAYBE_DONE
        for run in (self._run, *self.followers) if had_effect else ():
            note_sent(self._permit, run, self._links)
        has_left = self._run.is_given_up()
        self._run.answered(outcome)
        for run in self.followers:
            is_orphan = has_left and not run.is_given_up()  # only one of a transaction's calls was cancelled
            if type(outcome) in FAILURES and not is_orphan:
                run.answered(unsent)
            elif self._fresh_until_ms(run) <= self._limiter.now_ms() < run.due_ms:
                run.answered(_OUTDATED)
            elif type(outcome) in FAILURES:
                self._resend(run)
            else:
                self._links.send(run.step.route.store_id, run, run.step.is_limited)


def note_sent(permit: Permit, run: PlanRun, links: KvLinks) -> None:
    """Note that a request of a call has got past its store's queue."""
    if (store_id := run.step.route.store_id) not in permit.stores:
        permit.stores[store_id] = links.last_delay_ms(store_id)
    permit.has_written |= run.method.name not in ("KvGet", "KvBatchGet", "KvScan")
