"""The first requests of calls, which an overloaded store or client lets wait (docs/internals/admission.md)."""

import asyncio
import math
from typing import Any

from flaredb.client.core.steps import AskStore
from flaredb.client.core.tickets import Ticket
from flaredb.client.core.txn.cluster.expiry import TOLERANCE_MS_MIN
from flaredb.client.core.txn.commit.protocol import MAYBE_DONE, NO_CHOICE_TS
from flaredb.client.core.txn.shared.txn_core import TxnCore
from flaredb.client.runtime.plan_driver import PlanDriver, PlanRun
from flaredb.client.runtime.rescue import RoutedCall
from flaredb.client.txn.loop_limit import LoopLimit
from flaredb.client.txn.thinning import Thinning
from flaredb.model.outcomes import OVERLOADED, Cause, NotSent, Refusal, ResponseLost
from flaredb.model.overload import RESPONSE_MS, SCANNED_ROWS_MAX
from flaredb.rpc.kv import KvLinks
from flaredb.txn.commands import ConditionalWrite, CountKeys, EstimateSize, KvScan, Prewrite, VersionRead
from flaredb.txn.times import physical_ms
from flaredb.wire.load_notes import mark

MARGIN = 1.5
"""The rest of a call may take so many times as long as that of the last ones."""

ALIKE_MS = 50
"""Requests whose deadlines differ by no more than this can wait together."""

_READS = frozenset(("KvGet", "KvBatchGet", "KvScan"))
_REFUSED = Refusal(Cause.SERVER_IS_BUSY, message=OVERLOADED)
_OUTDATED = Refusal(Cause.SERVER_IS_BUSY, message="it is overloaded")
"""Unlike a queue's refusal, this lets the plan retry, with a new timestamp."""


def _fresh_until_ms(step: AskStore, asked_ms: int) -> int:
    """A ttl may count from the timestamp in a request, which therefore waits for a tenth of that ttl at most."""
    command: object = step.command
    if type(command) is ConditionalWrite and command.clauses.ttls_ms:
        ttl_ms = min(command.clauses.ttls_ms.values())
    elif type(command) is Prewrite and command.max_commit_ts not in (0, NO_CHOICE_TS):
        sent_ms = physical_ms(command.min_commit_ts)
        ttl_ms = min((it.expires_ms - sent_ms for it in command.mutations if it.expires_ms > sent_ms), default=0)
    else:
        return step.due_ms
    return min(asked_ms + max(ttl_ms // 10, TOLERANCE_MS_MIN), step.due_ms) if ttl_ms else step.due_ms


class FirstRequest(RoutedCall):
    """What a call's first request tells a queue, and what its outcome means for the call. Fit for any thread."""

    __slots__ = ("_fresh_ms", "is_single", "ticket")

    def __init__(self, ticket: Ticket, step: AskStore, now_ms: int) -> None:
        self.ticket, self.step, self.due_ms, self._fresh_ms = ticket, step, step.due_ms, _fresh_until_ms(step, now_ms)
        command: object = step.command
        self.is_single = ticket.is_single and type(command) is not Prewrite
        """It is probably all that its call asks for."""

    def mark(self, now_ms: int) -> bytes:
        """See KvCall."""
        return mark(*self.times_ms(now_ms), self.is_single)

    def has_begun(self) -> bool:
        """See KvCall."""
        return self.ticket.is_admitted

    def times_ms(self, now_ms: int) -> tuple[int, int]:
        """How long it may take, and how much of that the rest of its call needs: half, until the client knows."""
        left_ms, need = max(self._fresh_ms - now_ms, 1), self.ticket.need
        if need is None:
            command: object = self.step.command
            return left_ms, int(type(command) is Prewrite)  # no call follows a commit
        whole_ms = (self.ticket.until_ms or self.due_ms) - now_ms
        needed_ms = whole_ms / 2 if need.ms is None else MARGIN * need.ms
        return left_ms, max(int(min(needed_ms - (whole_ms - left_ms), 0.8 * left_ms, 1e9)), 1)

    def heard(self, outcome: Any) -> Any:
        """Note the outcome, and return the one for the plan. A request that may have had an effect begins its call."""
        if _is_served(outcome, self.step.command):
            self.ticket.is_admitted = True
        elif _is_refusal(outcome):
            if self._fresh_ms < self.due_ms and not self.has_left():
                return _OUTDATED
            self.ticket.is_refused, self.ticket.is_deferred = True, self.due_ms < self.ticket.until_ms
        return outcome


def _is_served(outcome: Any, command: object) -> bool:
    """A read without a response may still be waiting, and its next attempt must not pass the queue."""
    if type(outcome) is ResponseLost:
        return not isinstance(command, VersionRead)
    return (type(outcome) is not Refusal and type(outcome) is not NotSent) or outcome.cause in MAYBE_DONE


def _is_long(command: object) -> bool:
    return type(command) in (CountKeys, EstimateSize) or (type(command) is KvScan and command.limit > SCANNED_ROWS_MAX)


def _is_refusal(outcome: Any) -> bool:
    return type(outcome) is Refusal and outcome.message.startswith(OVERLOADED)


class _Sent(FirstRequest):
    """One that a driver sends, in place of its plan."""

    __slots__ = ("_owner", "run")

    def __init__(self, owner: FirstRequests, ticket: Ticket, run: PlanRun) -> None:
        super().__init__(ticket, run.step, owner.core.now_ms())
        self._owner, self.run, self.method, self.request = owner, run, run.method, run.request

    def heard(self, outcome: Any) -> Any:
        ticket, is_first = self.ticket, not self.ticket.is_admitted
        outcome = super().heard(outcome)
        if self._owner.links.reports.is_wanted and is_first and ticket.is_admitted and not self.is_single:
            ticket.store_id = self.step.route.store_id
        return outcome

    def answered(self, outcome: Any) -> None:
        self.run.answered(self.heard(outcome))

    def is_given_up(self) -> bool:
        return self.run.is_given_up()

    def has_left(self) -> bool:
        return self.run.has_left()


class _Leader(_Sent):
    """One that probably has to wait. The call's other requests follow it, so it holds no locks while it waits."""

    __slots__ = ("_asked_ms", "_thinning", "followers")

    def __init__(self, owner: FirstRequests, ticket: Ticket, run: PlanRun) -> None:
        super().__init__(owner, ticket, run)
        self._asked_ms = owner.core.now_ms()
        self.followers: list[PlanRun] = []
        self._thinning: Thinning[_Leader] | None = None
        """The one that has let it pass."""

    def send(self) -> None:
        self.is_single &= not self.followers
        self._owner.offer(self)

    def go(self, thinning: Thinning[_Leader] | None = None) -> None:
        self._thinning = thinning
        self._owner.links.send(self.step.route.store_id, self)

    def has_left(self) -> bool:
        return self.run.has_left() or self._owner.core.is_client_closing()

    def answered(self, outcome: Any) -> None:
        if self.run.has_left():
            self.release(None, keeps_departed=True)
        if self._thinning is not None:
            now_ms = self._owner.core.now_ms()
            self._thinning.note_answered(not (_is_refusal(outcome) or self.has_left() or now_ms >= self.due_ms), now_ms)
        outcome = self.heard(outcome)
        self.ticket.admitted_ms = self.ticket.is_admitted * self._owner.core.now_ms()
        self.release(outcome if _is_refusal(outcome) else None)
        self.run.answered(outcome)

    def release(self, refusal: Refusal | None, keeps_departed: bool = False) -> None:
        """Let the followers go on, or share a refusal."""
        owner, now_ms, followers = self._owner, self._owner.core.now_ms(), self.followers
        if owner.leaders.get(self.ticket) is self:
            del owner.leaders[self.ticket]
        self.followers = []
        for run in followers:
            if keeps_departed and run.has_left():
                self.followers.append(run)
            elif refusal is not None:
                run.answered(refusal)
            elif now_ms >= run.due_ms or owner.driver.closed:
                run.answered(NotSent("it has waited for another request of its call", Cause.STORE_SLOW))
            elif now_ms >= _fresh_until_ms(run.step, self._asked_ms):
                run.answered(_OUTDATED)
            else:
                owner.send(self.ticket, run)


class FirstRequests:
    """Sends the requests of one driver's calls until a store has admitted them. Use it on the driver's event loop."""

    def __init__(self, driver: PlanDriver, core: TxnCore, links: KvLinks) -> None:
        self.driver, self.core, self.links = driver, core, links
        self.limit = LoopLimit(driver, links)
        self._thinnings: dict[tuple[int, ...], Thinning[_Leader]] = {}
        """By store, kind of call and time limit, because a store admits a different share of each."""
        self.leaders: dict[Ticket, _Leader] = {}
        self._gathered: dict[Ticket, list[PlanRun]] = {}
        """The requests that each call has made in this iteration of the loop, if they may have to wait."""

    def send(self, ticket: Ticket, run: PlanRun) -> None:
        """Send a request, or let it join those that its call makes at the same time."""
        links, store_id = self.links, run.step.route.store_id
        may_wait = links.holding and (store_id in links.holding or run.method.name not in _READS)
        if ticket.is_admitted:
            links.send(store_id, run, run.step.is_limited)
        elif run.step.is_limited or (self.limit.is_at_rest and not may_wait):
            self._send_alone(ticket, run)
        elif (leader := self.leaders.get(ticket)) is not None:
            self._follow(leader, run)
        else:
            if not self._gathered:
                asyncio.get_running_loop().call_soon(self._send_gathered)
            self._gathered.setdefault(ticket, []).append(run)

    def _send_alone(self, ticket: Ticket, run: PlanRun) -> None:
        self.limit.count(request := _Sent(self, ticket, run))
        self.links.send(run.step.route.store_id, request, run.step.is_limited)

    def offer(self, leader: _Leader) -> None:
        """Send a request that the client's loop has room for, unless its store would only refuse it."""
        if (store_id := leader.step.route.store_id) not in self.links.holding:
            leader.go()
            return
        now_ms, is_long = self.core.now_ms(), leader.is_single and _is_long(leader.step.command)
        key = store_id, leader.ticket.is_single, leader.is_single, is_long, (leader.due_ms - now_ms).bit_length()
        if key not in self._thinnings:
            self._thinnings[key] = Thinning(_Leader.go)
        self._thinnings[key].offer(leader, now_ms)

    def _follow(self, leader: _Leader, run: PlanRun) -> None:
        if abs(run.due_ms - leader.due_ms) <= ALIKE_MS:
            leader.followers.append(run)
        else:
            self._send_alone(leader.ticket, run)

    def _send_gathered(self) -> None:
        gathered, self._gathered, holding = self._gathered, {}, self.links.holding
        for ticket, runs in gathered.items():
            first = max(runs, key=lambda run: run.step.route.store_id in holding)
            if self.driver.closed:
                for run in runs:
                    run.answered(NotSent("the client was closed"))
            elif first.step.route.store_id in holding or not self.limit.is_at_rest:
                leader = self.leaders[ticket] = _Leader(self, ticket, first)
                for run in (each for each in runs if each is not first):
                    self._follow(leader, run)
                self.limit.send(leader)
            else:
                for run in runs:
                    self._send_alone(ticket, run)

    def tick(self, lag_ms: int) -> None:
        """See LoopLimit. No request follows one whose caller has left, because its store may never respond."""
        for leader in [each for each in self.leaders.values() if each.run.has_left()]:
            leader.release(None, keeps_departed=True)
        self.limit.tick(lag_ms)
        now_ms = self.core.now_ms()
        self._refuse_spared(now_ms + lag_ms + RESPONSE_MS)
        for key, thinning in list(self._thinnings.items()):
            if not thinning.tick(now_ms):
                del self._thinnings[key]

    def close(self) -> None:
        """Refuse all that wait in the client."""
        self.limit.close()
        self._refuse_spared(math.inf)
        self._thinnings.clear()

    def _refuse_spared(self, due_ms: float) -> None:
        for thinning in list(self._thinnings.values()):
            for leader in [each for each in thinning.spared if each.due_ms <= due_ms or each.has_left()]:
                del thinning.spared[leader]
                self.links.count_refusal(leader.step.route.store_id)
                leader.answered(_REFUSED)

    def waiting_prewrites(self) -> set[int]:
        """The start_ts of the commits whose first request probably waits. They have no locks to keep alive."""
        held = (call for link in self.links.all() if link.store_id in self.links.holding for call in link.sent())
        spared = (call for thinning in self._thinnings.values() for call in thinning.spared)
        firsts = (call for call in (*held, *spared, *self.limit.waiting()) if isinstance(call, FirstRequest))
        commands: list[object] = [call.step.command for call in firsts if not call.ticket.is_admitted]
        return {command.start_ts for command in commands if type(command) is Prewrite}
