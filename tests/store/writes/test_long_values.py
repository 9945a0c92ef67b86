"""Small raw writes that meet long values stay within the limits for responses, on every replica."""

import pytest

from flaredb.model.commands import COMPARE_AND_SWAP, MODIFY, SWAP_EXPIRING, CasResult, Write
from flaredb.model.errors import EpochNotMatch, NotLeader, ServerIsBusy
from flaredb.model.limits import KIB
from flaredb.model.modify import Action
from flaredb.model.orders import TransferLeader
from flaredb.store.ready import ReadyStep
from flaredb.store.state import Clients
from tests.store.harness import CONFIG, put
from tests.store.txn.rig import KEY, OTHER, Rig

SIZE = 512 * KIB
LONG = b"x" * SIZE
KEYS = [b"k%02d" % number for number in range(20)]
LIMITS = CONFIG.changed(answer_bytes_max=6 * SIZE, client_answers_bytes_max=4 * SIZE, answers_bytes_max=8 * SIZE)


class Connection(Clients):
    is_closed = False


def swap(key):
    return Write([(COMPARE_AND_SWAP, 0, key, b"other", b"v")], 10)


def change(action, operand=b"1"):
    return lambda key: Write([(MODIFY, 0, key, action, operand, 0)], 10 + len(operand))


RETURNING = {
    "swap": swap,
    "expiring swap": lambda key: Write([(SWAP_EXPIRING, 0, key, None, b"v", 60_000)], 10),
    **{each.name: change(each) for each in (Action.REPLACE, Action.REMOVE, Action.CREATE)},
}


@pytest.fixture
def rig():
    made = Rig(LIMITS)
    made.do(put(KEY, LONG))
    return made


def held_bytes(result):
    return sum(len(getattr(result, name, None) or b"") for name in ("previous", "answer", "value"))


def check_unread_responses(rig, commands, is_one_client=True):
    unread = rig.leader.store.clients = Connection()
    tokens = [rig.ask(each, client=unread if is_one_client else Connection()) for each in commands]
    for _ in range(80):
        rig.round()
        unread.unsent_bytes = sum(held_bytes(rig.leader.answers.get(token)) for token in tokens)
    assert unread.unsent_bytes == (4 if is_one_client else 8) * SIZE
    assert not rig.leader.store.has_work()
    unread.unsent_bytes = 0
    assert all(held_bytes(rig.answered(token)) == SIZE for token in tokens)
    assert not rig.leader.store.value_budget.held_bytes


@pytest.mark.thorough
@pytest.mark.parametrize("is_one_client", [True, False])
@pytest.mark.parametrize("kind", RETURNING)
def test_unread_responses_stop_further_writes(rig, kind, is_one_client):
    for key in KEYS:
        rig.do(put(key, LONG))
    check_unread_responses(rig, map(RETURNING[kind], KEYS), is_one_client)


@pytest.mark.parametrize("is_proposed", [True, False])
@pytest.mark.parametrize("writes", [[put(OTHER, LONG)], [change(Action.APPEND, LONG[: SIZE // 2])(OTHER)] * 2])
def test_a_value_counts_before_it_is_applied(rig, writes, is_proposed):
    until_ms = rig.now_ms + 20
    rig.drop = lambda envelope: bool(envelope.message.entries) and rig.now_ms < until_ms
    for write in writes:
        rig.ask(write)
    if is_proposed:
        rig.round()
    check_unread_responses(rig, [swap(OTHER)] * 20)


@pytest.mark.parametrize("action", [Action.APPEND, Action.INCREMENT, Action.EXPIRE])
def test_a_short_result_does_not_keep_the_value(rig, action):
    assert held_bytes(rig.do(change(action)(KEY))) < 10


def test_appends_make_small_batches_also_on_a_follower_that_catches_up(rig, monkeypatch):
    sizes, write, behind = [], ReadyStep.write, rig.leader.id % 3 + 1
    monkeypatch.setattr(ReadyStep, "write", lambda step: sizes.append(step._batch.size_bytes) or write(step))
    rig.drop = lambda envelope: envelope.to_store == behind and bool(envelope.message.entries)
    tokens = [rig.ask(change(Action.APPEND, b"%d" % (at % 10))(KEY)) for at in range(30)]
    rig.answered(tokens[-1])
    rig.drop = lambda _: False
    rig.run_until(lambda: rig.rows(behind) == [(KEY, LONG + b"0123456789" * 3)])
    assert max(sizes) < 10 * SIZE


def test_without_room_short_swaps_of_other_clients_share_one_entry(rig, monkeypatch):
    store, reads = rig.leader.store, []
    store.clients, get = Clients(LIMITS.answers_bytes_max), type(store.engine).get
    monkeypatch.setattr(type(store.engine), "get", lambda *given: reads.append(given) or get(*given))
    waiting, index = rig.ask(change(Action.REMOVE)(KEY), client=Connection()), store.peers[1].last_index
    for token in [rig.ask(swap(key)) for key in KEYS]:
        assert rig.answered(token) == CasResult(False, None)
    assert store.peers[1].last_index == index + 1
    assert waiting not in rig.leader.answers
    assert "max-answers-size" in str(rig.answered(waiting))
    assert reads.count((store.engine, "default", KEY)) == 1
    assert rig.rows(rig.leader.id) == [(KEY, LONG)]


def test_a_waiting_write_does_not_replace_a_later_one_of_its_client(rig):
    client = Connection(LIMITS.client_answers_bytes_max)
    first = rig.ask(change(Action.REPLACE)(KEY), client=client)
    rig.run_for(50)
    second = rig.ask(put(KEY, b"later"), client=client)
    rig.run_for(50)
    client.unsent_bytes = 0
    assert (rig.answered(first).answer, rig.answered(second)) == (LONG, None)
    assert rig.rows(rig.leader.id) == [(KEY, b"later")]


@pytest.mark.parametrize("error", [EpochNotMatch, NotLeader])
def test_a_waiting_write_is_checked_again(rig, error):
    token = rig.ask(swap(KEY), client=Connection(LIMITS.client_answers_bytes_max))
    rig.round()
    if error is EpochNotMatch:
        rig.split(rig.region, b"m")
    else:
        rig.order(1, TransferLeader((rig.region.peer_on(rig.leader.id % 3 + 1),)))
    assert isinstance(rig.answered(token), error)


@pytest.mark.parametrize("key", [KEY, OTHER])
def test_the_waiting_writes_of_a_closed_connection_are_never_applied(rig, key):
    old = Connection(LIMITS.client_answers_bytes_max)
    waiting = [rig.ask(each, client=old) for each in (change(Action.REPLACE)(KEY), put(OTHER, b"1"))]
    rig.run_for(50)
    old.is_closed = True
    assert rig.answered(rig.ask(put(key, LONG + b"later"), client=Connection())) is None
    old.unsent_bytes = 0
    rig.run_for(100)
    assert dict(rig.rows(rig.leader.id))[key][-5:] == b"later"
    assert all(isinstance(rig.answered(token), ServerIsBusy) for token in waiting)
