"""A write that takes its timestamp commits above all that PD had issued at its arrival, or is sent back soon."""

from copy import deepcopy
from dataclasses import replace

import pytest

from flaredb.store.messages import AskTimestamp, RequestsReceived, TimestampGranted
from flaredb.store.txn.pd_time import NEAR_MS, SLOW_RESPONSES_MAX, WRITE_WAIT_MS, TimestampRequests
from flaredb.txn import versions
from flaredb.txn.answers import Abort, PrewriteAnswer
from flaredb.txn.commands import CANNOT_TAKE_TIMESTAMP
from tests.store.txn.rig import KEY
from tests.store.txn.test_conditional_writes import increment, timestamps, together
from tests.store.txn.test_pd_time import LossyRig
from tests.store.txn.test_single_gets import get

SENT_BACK = PrewriteAnswer([Abort(CANNOT_TAKE_TIMESTAMP)])


@pytest.fixture
def rig():
    made = LossyRig()
    made.put(b"first")
    return made


def taking(ts, min_commit_ts=0):
    made = increment(ts)
    made.command.takes_timestamp, made.command.min_commit_ts = True, min_commit_ts or ts + 1
    return made


def test_a_response_to_an_earlier_request_does_not_order_it(rig):
    first, second = timestamps(rig, 2)
    rig.grants_timestamps = False
    early = rig.ask(taking(first))
    rig.run_until(lambda: rig.unanswered)
    old_ts, elsewhere_ts = rig.take_ts(), timestamps(rig, 10)[-1]
    late = rig.ask(taking(second))
    rig.run_for(10)
    rig.leader.inbox.append(TimestampGranted(rig.unanswered[0].number, old_ts, signing_key=None))
    rig.grants_timestamps = True
    assert old_ts < rig.answered(early).one_pc_commit_ts < elsewhere_ts < rig.answered(late).one_pc_commit_ts


def test_writes_share_one_request_which_also_covers_a_single_get(rig):
    assert get(rig) is None
    before = rig.leader.store.pd_time.next_number
    rig.do(taking(*timestamps(rig, 1)))
    assert rig.leader.store.pd_time.next_number == before + 1
    before, answers = rig.leader.store.pd_time.next_number, together(rig, map(taking, timestamps(rig, 2)))
    assert [each.result for each in answers] == [b"2", b"3"]
    assert rig.leader.store.pd_time.next_number <= before + 2


def test_copies_apply_once_in_any_order_and_search_only_recent_versions(rig, monkeypatch):
    old, *others = timestamps(rig, 31)
    last_ts = together(rig, map(increment, others))[-1].one_pc_commit_ts
    write = taking(old, last_ts)
    first = rig.do(deepcopy(write))
    together(rig, map(increment, timestamps(rig, 2)))
    seen, decode = [], versions.decode_version
    monkeypatch.setattr(versions, "decode_version", lambda row: seen.append(row) or decode(row))
    (now_ts,) = timestamps(rig, 1)
    again = rig.do(deepcopy(write))
    assert (replace(again, min_commit_ts=0), again.min_commit_ts > now_ts) == (first, True), "it tells PD's time"
    new = rig.do(taking(old - 1, last_ts))
    assert len(seen) < 10
    answers = together(rig, [taking(*timestamps(rig, 1), last_ts), deepcopy(write), increment(old)])
    assert [replace(each, min_commit_ts=0) for each in answers[1:]] == [first] * 2
    assert [bool(each.min_commit_ts) for each in answers] == [False, True, False]
    assert (first.result, new.result, rig.read(KEY)) == (b"31", b"34", b"35")


def test_while_pd_is_silent_writes_are_sent_back_and_then_served_with_a_timestamp(rig):
    first, second, third = timestamps(rig, 3)
    rig.grants_timestamps, store = False, rig.leader.store
    for ts, wait_ms in (first, WRITE_WAIT_MS), (second, 0):
        began_ms = store.now_ms
        assert rig.do(taking(ts)) == SENT_BACK
        assert wait_ms <= store.now_ms - began_ms < wait_ms + 100
    assert rig.do(increment(first)).result == b"1"
    rig.grants_timestamps = True
    rig.run_for(1_000)
    assert (rig.do(taking(third)).result, store.waiting_requests) == (b"2", 0)


def test_a_pd_that_is_far_is_not_prompt_until_its_next_quick_response():
    requests, now_ms, seen = TimestampRequests(), 0, []
    for took_ms in [NEAR_MS + 1] * SLOW_RESPONSES_MAX + [NEAR_MS]:
        number = requests.request_brief()
        requests.take_due(now_ms)
        requests.note_answer(number, now_ms := now_ms + took_ms)
        seen.append(requests.is_prompt(now_ms))
    assert seen == [True] * (SLOW_RESPONSES_MAX - 1) + [False, True]


def test_a_lone_write_asks_pd_between_two_steps(rig):
    store, (first, second, third) = rig.leader.store, timestamps(rig, 3)

    def park(command):
        request = rig.request(rig.leader, rig.region, command)
        return request.token, store.park_at_once(rig.now_ms, RequestsReceived([request]))

    rig.run_for(200)
    assert park(taking(first))[1] is None, "a step is due as soon as a request waits"
    rig.do(taking(first))
    assert park(increment(second))[1] is None
    token, effects = park(taking(third))
    assert effects == [AskTimestamp(store.pd_time.next_number - 1, is_brief=True)]
    before_ts = rig.take_ts()
    rig._perform(rig.leader, *effects)
    assert rig.answered(token).one_pc_commit_ts > before_ts
