"""Small commands that read long stored values stay within the limits for responses, and do not delay others."""

from copy import deepcopy

import pytest

from flaredb.model.errors import AnswerTooLarge, ServerIsBusy
from flaredb.model.limits import KIB
from flaredb.model.modify import Action
from flaredb.server.fair_queue.work import answer_bytes
from flaredb.store.state import Clients
from flaredb.txn import reads, versions
from flaredb.txn.clauses import Change, Clauses, ValueCondition, mark_of
from flaredb.txn.commands import BatchRollback, PessimisticRollback
from tests.store.harness import CONFIG
from tests.store.txn.rig import KEY, OTHER, Rig, commit, lock, prewrite, write
from tests.store.txn.test_conditional_writes import absent, conditional, timestamps, together

SIZE = 512 * KIB
KEYS = [b"k%02d" % number for number in range(20)]
LIMITS = CONFIG.changed(answer_bytes_max=6 * SIZE, client_answers_bytes_max=4 * SIZE, answers_bytes_max=8 * SIZE)


def single(change, operand=b"v"):
    return lambda ts, key: conditional(ts, key, operand, Clauses({0: change}, wants_result=True))


swap = single(Change(expected=(b"other",)))
RETURNING = {
    "swap": swap,
    "get_and_set": single(Change(Action.REPLACE)),
    "lock": lambda ts, key: lock(ts, key, return_values=True, wait_timeout=-1),
}
READING = {
    **RETURNING,
    **{each.name: single(Change(each), b"1") for each in Action if each != Action.REPLACE},
    "condition": lambda ts, key: conditional(ts, b"%d" % ts, b"v", absent(key)),
}


class Measured(Rig):
    """Counts the long values that the leader's decisions get in each round."""

    def __init__(self):
        self.reads = []
        super().__init__(LIMITS)
        for key in KEYS:
            self.put(key, value=b"x" * SIZE)

    def round(self, advance_ms=5):
        self.reads.append(0)
        super().round(advance_ms)

    def commands(self, make, keys=KEYS):
        return list(map(make, timestamps(self, len(keys)), keys, strict=False))


@pytest.fixture
def rig(monkeypatch):
    made, long_value = Measured(), versions.long_value

    def counting(*arguments):
        value = long_value(*arguments)
        made.reads[-1] += len(value) >= SIZE
        return value

    for module in (reads, versions):
        monkeypatch.setattr(module, "long_value", counting)
    return made


@pytest.mark.thorough
@pytest.mark.parametrize("keys", [KEYS, KEYS[:1] * 20], ids=["many", "hot"])
@pytest.mark.parametrize("kind", READING)
def test_a_step_reads_few_long_values_also_for_repeated_commands(rig, kind, keys):
    commands = rig.commands(READING[kind], keys)
    for _ in range(2):
        assert not any(isinstance(each, Exception) for each in together(rig, deepcopy(commands)))
    assert 0 < max(rig.reads) <= 2
    assert not rig.leader.store.value_budget.held_bytes


@pytest.mark.thorough
@pytest.mark.parametrize("is_one_client", [True, False])
@pytest.mark.parametrize("kind", RETURNING)
def test_unread_responses_stop_further_commands(rig, kind, is_one_client):
    unread = rig.leader.store.clients = Clients()
    tokens = [rig.ask(each, client=unread if is_one_client else Clients()) for each in rig.commands(RETURNING[kind])]
    for _ in range(100):
        rig.round()
        unread.unsent_bytes = sum(answer_bytes(rig.leader.answers.get(token)) for token in tokens)
    assert 0 < unread.unsent_bytes // SIZE == sum(rig.reads) <= (5 if is_one_client else 9)
    assert rig.leader.store.next_deadline_ms() > rig.now_ms
    unread.unsent_bytes = 0
    assert all(answer_bytes(rig.answered(token)) >= SIZE for token in tokens)


def test_results_count_while_their_entries_wait_for_a_quorum(rig):
    rig.drop = lambda envelope: bool(envelope.message.entries)
    for command in rig.commands(RETURNING["get_and_set"]):
        rig.ask(command)
    rig.run_for(300)
    assert 0 < sum(rig.reads) <= 9


def test_without_room_only_commands_that_read_long_values_wait(rig):
    key = KEYS[0]
    rig.put(OTHER, value=b"x" * KIB)
    rig.leader.store.clients = Clients(LIMITS.answers_bytes_max)
    waiting = rig.ask(swap(rig.take_ts(), key))
    rig.round()
    assert rig.do(swap(rig.take_ts(), OTHER)).is_unchanged
    first, second, commit_ts = timestamps(rig, 3)
    assert not rig.do(lock(first, key, check_existence=True)).errors
    for command in (write(BatchRollback([key], first)), prewrite(second, key), commit(second, commit_ts, key)):
        assert rig.do(deepcopy(command)) == rig.do(command)
    assert waiting not in rig.leader.answers
    assert "max-answers-size" in str(rig.answered(waiting))
    assert not sum(rig.reads)


def test_waiting_commands_and_newcomers_both_get_their_turn(rig):
    rig.put(KEY, value=b"x" * KIB)
    tokens = [rig.ask(command) for command in rig.commands(swap)]
    rig.round()
    assert rig.do(swap(rig.take_ts(), KEY)).is_unchanged
    assert tokens[5] not in rig.leader.answers

    def are_answered_among_newcomers():
        rig.ask(swap(rig.take_ts(), KEYS[0]))
        return rig.leader.answers.keys() >= set(tokens)

    rig.run_until(are_answered_among_newcomers)
    assert all(rig.leader.answers[token].is_unchanged for token in tokens)


def test_a_lock_that_is_given_up_while_it_waits_for_room_is_not_granted(rig):
    client, ts = Clients(LIMITS.client_answers_bytes_max), rig.take_ts()
    token = rig.ask(lock(ts, KEYS[0], return_values=True), client=client)
    rig.do(write(PessimisticRollback(ts, ts, KEYS[:1])))
    client.unsent_bytes = 0
    assert isinstance(rig.answered(token), ServerIsBusy)
    assert rig.rows(rig.leader.id, "txn-lock") == []


@pytest.mark.parametrize(("signs", "values"), [(True, 6), (False, 8)], ids=["flaredb", "tikv"])
def test_locks_whose_values_exceed_one_response_are_refused(rig, signs, values):
    rig.signs = signs
    assert isinstance(rig.do(lock(rig.take_ts(), *KEYS, return_values=True)), AnswerTooLarge)
    assert sum(rig.reads) == values


@pytest.mark.thorough
@pytest.mark.parametrize("key", KEYS[:2], ids=["same key", "other key"])
def test_the_newcomers_of_a_hot_key_starve_no_waiter(rig, key):
    busy, token = Clients(), None
    for keys in [KEYS[:1] * 20, *[KEYS[:1]] * 10]:
        for command in rig.commands(swap, keys):
            rig.ask(command, client=busy)
        if token is None and len(keys) == 1:
            token = rig.ask(*rig.commands(swap, [key]), client=Clients())
        rig.round()
    assert rig.leader.answers[token].is_unchanged


def test_entries_that_wait_for_a_quorum_leave_room_for_reads(rig):
    rig.drop = lambda envelope: bool(envelope.message.entries)
    for command in rig.commands(RETURNING["get_and_set"]):
        rig.ask(command)
    rig.run_for(300)
    assert rig.leader.store.value_budget.held_bytes < LIMITS.answers_bytes_max


def test_a_value_that_only_a_condition_has_read_is_not_held(rig):
    rig.put(KEYS[1], value=(value := b"x" * 20 * KIB))
    rig.drop = lambda envelope: bool(envelope.message.entries)
    token = rig.ask(
        conditional(*timestamps(rig, 1), KEYS[0], b"v", Clauses(values=[ValueCondition(KEYS[1], mark_of(value))]))
    )
    rig.run_for(50)
    assert (token in rig.leader.answers, rig.leader.store.value_budget.held_bytes) == (False, 0)
