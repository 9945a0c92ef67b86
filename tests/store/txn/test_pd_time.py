"""Whatever waits for a timestamp of PD goes on once PD answers, whichever requests were lost before."""

import pytest

from flaredb.model.commands import TxnRead
from flaredb.model.signed_timestamps import sign
from flaredb.store.messages import AskTimestamp, TimestampGranted
from flaredb.store.txn.pd_time import ASK_AGAIN_MS, TimestampRequests
from flaredb.store.txn.read_times import ReadTimes
from flaredb.txn.commands import MAX_TS, KvGet
from tests.store.harness import CONFIG

from .rig import KEY, OTHER, Rig, prewrite
from .test_expiring import put
from .test_single_gets import get

AN_HOUR = 3_600_000 << 18


class LossyRig(Rig):
    """Keeps the requests for timestamps that PD has not answered."""

    def __init__(self):
        self.unanswered = []
        super().__init__(CONFIG.changed(read_timeout_ms=5_000))

    def _perform(self, node, effect):
        if isinstance(effect, AskTimestamp) and not self.grants_timestamps:
            self.unanswered.append(effect)
        super()._perform(node, effect)


def put_behind_a_single_get(rig):
    assert get(rig) == b"v"
    return rig.ask(prewrite(rig.take_ts(), KEY, try_one_pc=True)), lambda answer: answer.one_pc_commit_ts


def newest_read_of_a_value_that_expires(rig):
    return rig.ask(TxnRead(KvGet(KEY, MAX_TS))), lambda answer: answer.value == b"v"


@pytest.mark.parametrize("begin", [put_behind_a_single_get, newest_read_of_a_value_that_expires])
def test_a_lost_request_is_repeated_although_another_one_is_answered(begin):
    rig = LossyRig()
    if begin is put_behind_a_single_get:
        rig.put(KEY)
    else:
        put(rig, 9_000)
    rig.grants_timestamps = False
    waiting, is_right = begin(rig)
    rig.run_until(lambda: rig.unanswered)
    rig.grants_timestamps = True
    assert "ahead of PD" in rig.read(OTHER, rig.take_ts() + AN_HOUR).error.text
    assert is_right(rig.answered(waiting))


def test_the_first_commit_of_a_leader_outlasts_a_lost_request():
    rig = LossyRig()
    rig.put(KEY)
    before = rig.leader
    rig.drop = lambda envelope: before.id in (envelope.from_store, envelope.to_store)
    rig.grants_timestamps = False
    rig.leader = rig.run_until(lambda: (now := rig.leader_of(1)) is not before and now)
    rig.leader.store.read_times.learn(rig.take_ts(), rig.leader.store.now_ms)
    waiting = rig.ask(prewrite(rig.take_ts(), KEY, try_one_pc=True))
    rig.run_until(lambda: rig.unanswered)
    rig.grants_timestamps = True
    assert rig.answered(waiting).one_pc_commit_ts


def test_a_new_leader_asks_pd_before_its_first_read_comes():
    rig = LossyRig()
    rig.put(KEY)
    ts = rig.take_ts()
    before = rig.leader
    rig.drop = lambda envelope: before.id in (envelope.from_store, envelope.to_store)
    rig.leader = rig.run_until(lambda: (now := rig.leader_of(1)) is not before and now)
    rig.run_for(20)
    rig.grants_timestamps = False
    assert rig.read(KEY, ts) == b"v"


def test_a_response_from_before_a_read_does_not_refuse_its_timestamp():
    rig = LossyRig()
    rig.grants_timestamps = rig.signs = False
    old_ts = rig.take_ts()
    rig.ask(TxnRead(KvGet(KEY, old_ts)))
    rig.run_until(lambda: rig.unanswered)
    waiting = rig.ask(TxnRead(KvGet(KEY, old_ts + AN_HOUR)))
    rig.run_for(20)
    rig.leader.inbox.append(TimestampGranted(rig.unanswered[0].number, old_ts))
    rig.run_for(20)
    assert waiting not in rig.leader.answers
    rig.take_ts = lambda: old_ts + AN_HOUR + 1
    rig.grants_timestamps = True
    assert rig.answered(waiting) is None


def test_waiters_share_a_request_and_none_follows_the_last_response():
    requests = TimestampRequests()
    first = requests.request()
    assert (requests.request(), requests.take_due(0)) == (first, AskTimestamp(first))
    second = requests.request()
    assert requests.take_due(ASK_AGAIN_MS - 1) is None
    requests.note_answer(first)
    assert (requests.answered(first), requests.answered(second)) == (True, False)
    assert requests.take_due(ASK_AGAIN_MS - 1) == AskTimestamp(second)
    requests.note_answer(second)
    requests.note_answer(first)
    assert requests.answered(second)
    assert requests.take_due(10 * ASK_AGAIN_MS) is None


def test_a_request_is_brief_only_while_nobody_waits_for_a_whole_response():
    requests = TimestampRequests()
    brief = requests.request_brief()
    assert requests.take_due(0) == AskTimestamp(brief, is_brief=True)
    whole = requests.request()
    requests.request_brief()
    requests.note_answer(brief)
    assert requests.take_due(1) == AskTimestamp(whole)
    requests.request_brief()
    assert requests.take_due(1 + ASK_AGAIN_MS) == AskTimestamp(whole + 1)
    requests.note_answer(whole + 1)
    assert requests.request_brief() == requests.take_due(2 + ASK_AGAIN_MS).number
    assert requests.take_due(2 + 2 * ASK_AGAIN_MS).is_brief


def test_a_brief_response_keeps_the_signing_key():
    times = ReadTimes()
    times.learn(10, 0, b"key")
    times.learn(20, 0, None, spare=5)
    assert (times.max_ts, times.issued_ts) == (20, 25)
    assert times.is_issued(30, sign(30, b"key"))
