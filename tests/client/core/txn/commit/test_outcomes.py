"""Each kind of commit is closed, cancelled and timed out at each of its steps. Its error must agree with the rows."""

import math
from copy import deepcopy
from itertools import product

import pytest

from flaredb.client.core.errors import ClientError
from flaredb.client.core.steps import AskTxnStore
from flaredb.client.core.txn.resolving.old_locks import finish_locks_of
from flaredb.model.modify import Action
from flaredb.model.outcomes import Cause, NotSent, ResponseLost
from flaredb.sim.machines.reruns import run_transaction
from flaredb.txn.commands import Commit, Prewrite
from tests.client.stepping import Stepped
from tests.marks import quick_first

BEFORE = {b"a": b"1", b"l/1": b"", b"l/2": b"", b"n/1": b"", b"read": b"", b"z": b"1"}
ONE, BOTH = {b"a": b"2"}, {b"a": b"2", b"z": b"2"}
EMPTIED = dict.fromkeys([b"l/1", b"l/2", b"n/1"])
MANY = [b"z/%d" % number for number in range(70)]
TWO_PHASES = {"one_phase_commit": False, "async_commit": False}
LOST = ResponseLost("the test says so")


def block(*calls, pessimistic=False):
    """The commit of a transaction that has made these calls."""

    def make(client):
        txn = client.transaction(pessimistic)
        for name, *arguments in calls:
            client.do(getattr(txn, name)(*arguments))
        return txn.commit()

    return make


def at_prewrites(times, disturb, make):
    """The same commit, with ``disturb`` called just before each of its first prewrites of key a arrives."""

    def disturbed(client):
        apply, left = client.apply, [None] * times

        def apply_later(step):
            command = getattr(step, "command", None)
            if isinstance(command, Prewrite) and command.mutations[0].key == b"a" and left:
                left.pop()
                disturb(client)
            return apply(step)

        client.apply = apply_later
        return make(client)

    return disturbed


def on_tikv(make):
    """Only there can a single call have a conflict."""

    def general(client):
        client.txns.has_conditional_writes = False
        return make(client)

    return general


def overtake(client):
    if not any(lock.key == b"a" for lock in client.locks()):
        Stepped(client).write({b"a": b"1"})


def stall(client):
    client.script.now_ms += 1_500


def behind_a_count(make):
    def waiting(client):
        other = Stepped(client)
        holder = other.transaction(pessimistic=True)
        holder.txn.attempt.limit_locks(5)
        other.do(holder.count(b"y", None, None))
        return make(client)

    return waiting


def transfer(txn):
    for key in BOTH:
        yield from txn.count_with(Action.INCREMENT, key, 1)


def lone_put(client):
    return client.calls.put(b"a", b"2", None, None, None, None)


def increment(client):
    return client.calls.count_with(Action.INCREMENT, b"a", 1, None, None, None)


READ, PUT, CLEAR = ("get", b"read"), ("put_many", BOTH), ("delete_range", b"l", b"o", None)
KINDS = {
    "lone write": (lone_put, ONE, {}),
    "lone write after conflicts": (on_tikv(at_prewrites(3, overtake, lone_put)), ONE, {}),
    "increment": (increment, ONE, {}),
    "one phase": (on_tikv(block(("get", b"a"), ("put_many", ONE))), ONE, {}),
    "conditional": (block(("get", b"l/1"), ("add", b"a", 1)), ONE, {}),
    "async": (block(PUT), BOTH, {}),
    "two phases": (block(PUT), BOTH, TWO_PHASES),
    "many deletes": (block(PUT, ("delete_many", MANY)), BOTH, TWO_PHASES),
    "validated": (block(READ, PUT), BOTH, {}),
    "pessimistic": (block(PUT, pessimistic=True), BOTH, {}),
    "pessimistic after a count": (block(("count", b"l", b"o", None), PUT, pessimistic=True), BOTH, {}),
    "range delete": (block(PUT, CLEAR), BOTH | EMPTIED, {}),
    "pessimistic range delete": (block(PUT, CLEAR, pessimistic=True), BOTH | EMPTIED, {}),
    "renewed ttl": (at_prewrites(1, stall, block(("put_many", BOTH, 100))), BOTH, TWO_PHASES),
    "adds": (block(("add", b"a", 1), ("add", b"z", 1)), BOTH, {}),
    "retry locks": (at_prewrites(2, overtake, block(PUT)), BOTH, {}),
    "wait for a range lock": (behind_a_count(block(READ, PUT)), BOTH, {}),
    "single call again": (on_tikv(at_prewrites(1, overtake, increment)), ONE, {}),
    "run_transaction": (
        at_prewrites(2, overtake, lambda it: run_transaction(it.txns, transfer, False, True)),
        BOTH,
        {},
    ),
}
DELIVERIES = ("answered", "not sent", "lost", "applied", "applied late")
"""What becomes of the requests that are under way when the commit is stopped."""


class Case:
    """One commit, stopped at request number ``at``. The response to request ``lost_at`` was lost before that."""

    def __init__(self, kind, stop, delivery, at, lost_at):
        make, changes, options = KINDS[kind]
        self.after = {key: value for key, value in (BEFORE | changes).items() if value is not None}
        self.stop, self.delivery, self.at, self.lost_at = stop, delivery, at, lost_at
        self.served, self.under_way, self.late = [], 0, []
        self.client = client = Stepped(**options)
        client.write(BEFORE)
        self.answer = client.run(make(client))
        client.serve(
            lambda: self.answer.done() and not client.asked and not client.txns.local.under_way.commits, self.outcome_of
        )
        for step in self.late:
            Stepped.apply(client, step)

    def outcome_of(self, step):
        client, number, is_command = self.client, len(self.served), isinstance(step, AskTxnStore)
        self.served.append(step.command if is_command else step)
        if number == self.at:
            self.under_way = 1 + len(client.asked)
            client.closed = self.stop == "close"
            client.script.now_ms += 5_000 * (self.stop == "timeout")
            if self.stop == "cancel":
                self.answer.cancel()
        delivery = "applied" if number == self.lost_at else "answered"
        if self.at <= number < self.at + self.under_way:
            delivery = self.delivery
        elif number > self.at and self.stop == "timeout":
            delivery = "not sent"
        if delivery == "answered":
            return client.apply(step)
        if delivery == "not sent" or not is_command:
            return NotSent("away") if is_command else NotSent("away", Cause.PD_UNREACHABLE)
        if delivery == "applied":
            client.apply(step)
        elif delivery == "applied late":
            self.late.append(deepcopy(step))
        return LOST

    def told(self):
        if self.answer.cancelled():
            return "nothing"
        error = self.answer.exception(0)
        assert error is None or isinstance(error, ClientError), error
        return "committed" if error is None else "unknown" if error.undetermined else "failed"


def check(kind, stop, delivery, at, lost_at=None):
    """Returns what the caller was told."""
    case = Case(kind, stop, delivery, at, lost_at)
    told, client = case.told(), case.client
    about = delivery, at, lost_at, told, case.answer
    if stop == "cancel" and delivery != "applied late":
        client.serve_for(1_500)
        assert not client.locks(), about
    client.script.now_ms += 25_000
    assert client.stored() in {"committed": [case.after], "failed": [BEFORE]}.get(told, [BEFORE, case.after]), about
    if delivery in ("answered", "not sent") and lost_at is None:
        assert told != "unknown", f"no response was lost: {about}"
    return told


def requests_of(kind):
    return Case(kind, None, None, math.inf, None).served


@pytest.mark.thorough
@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.parametrize("stop", quick_first(1, ["timeout", "close", "cancel"]))
def test_a_commit_that_is_stopped_tells_the_truth(kind, stop):
    told = {check(kind, stop, delivery, at) for at in range(len(requests_of(kind)) + 1) for delivery in DELIVERIES}
    assert told == ({"nothing", "committed"} if stop == "cancel" else {"failed", "unknown", "committed"})


@pytest.mark.thorough
@pytest.mark.parametrize(("kind", "stop"), list(product(KINDS, ["close", "timeout"])))
def test_a_commit_that_is_stopped_soon_after_a_lost_response_tells_the_truth(kind, stop):
    deciding = [at for at, command in enumerate(requests_of(kind)) if isinstance(command, Prewrite | Commit)]
    told = {
        check(kind, stop, delivery, at + later, at)
        for at, later, delivery in product(deciding, range(1, 5), DELIVERIES)
    }
    assert told >= {"unknown", "committed"}


def test_a_lone_write_that_is_closed_on_its_way_to_the_general_commit_is_undetermined():
    client = Stepped()
    client.write(BEFORE)
    other = Stepped(client)
    holder = other.transaction(pessimistic=True)
    other.do(holder.lock([b"a"]))
    sent = []

    def outcome_of(step):
        if isinstance(step, AskTxnStore):
            sent.append(step)
            client.closed = len(sent) == 2
        return LOST if sent == [step] else client.apply(step)

    with pytest.raises(ClientError) as caught:
        client.result(client.run(lone_put(client)), outcome_of)
    other.do(holder.roll_back())
    client.apply(sent[0])
    assert (client.stored()[b"a"], caught.value.undetermined) == (b"2", True)


def test_a_retry_makes_a_new_attempt_from_the_same_writes():
    client = Stepped()
    client.write(BEFORE)
    txn = client.transaction()
    client.do(txn.put(b"a", b"2"))
    client.do(txn.add(b"z", 1, 60))
    first, buffer = txn.txn.attempt, repr(txn.txn.buffer)

    def outlast_locks(_client):
        client.script.now_ms += 3_500
        Stepped(client).write({b"a": b"1", b"z": b"10"})

    client.do(at_prewrites(1, outlast_locks, lambda _: txn.commit())(client))
    assert client.stored() == BEFORE | {b"a": b"2", b"z": b"11"}
    assert (first.sums[b"z"].value, first.commit_ts) == (b"2", 0)
    assert txn.txn.attempt.start_ts > first.start_ts
    assert repr(txn.txn.buffer) == buffer


def puts(count, *more):
    return "put_many", dict.fromkeys([*(b"a%d" % number for number in range(count)), *more], b"")


@pytest.mark.parametrize(
    ("make", "options", "expected"),
    [
        (block(puts(512), ("get", b"l/1")), {}, "conditional"),
        (block(puts(1), ("count", b"l", b"m", None)), {}, "two phases"),
        (block(("get", b"a"), ("add", b"a", 1)), {}, "one phase"),
        (block(("put", b"a", bytes(1 << 20))), {}, "one phase"),
        (block(puts(257), pessimistic=True), {}, "one phase"),
        (on_tikv(block(puts(1))), {}, "one phase"),
        (block(puts(1)), {"one_phase_commit": False}, "async"),
        (block(puts(255, b"z")), {}, "async"),
        (block(puts(256, b"z")), {}, "two phases"),
        (block(puts(1, b"z" * 4_096)), {}, "two phases"),
        (block(("delete_range", b"l", b"m", None)), {}, "two phases"),
        (block(READ, PUT), {}, "two phases"),
        (block(puts(1)), TWO_PHASES, "two phases"),
    ],
)
def test_the_form_is_chosen_as_the_guide_says(make, options, expected):
    client, sent = Stepped(**options), []
    client.write(BEFORE)
    client.result(client.run(make(client)), lambda step: sent.append(step) or client.apply(step))
    first = next(step.command for step in sent if isinstance(getattr(step, "command", None), Prewrite))
    forms = {"conditional": type(first) is not Prewrite, "one phase": first.try_one_pc, "async": first.use_async_commit}
    assert next((form for form in forms if forms[form]), "two phases") == expected


def test_the_outcome_of_a_transaction_that_is_ended_by_force_needs_no_cache():
    client = Stepped(**TWO_PHASES)
    txn = client.transaction()
    client.do(txn.put_many(BOTH))
    client.serve(client.run(txn.commit()).done)  # the second key stays locked
    operator = Stepped(client)
    operator.txns.local.outcomes.note = lambda *_: None
    assert operator.do(finish_locks_of(operator.txns, txn.txn.start_ts, 5_000)) == txn.txn.commit_ts > 0
