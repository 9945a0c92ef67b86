"""Requests that begin new work wait in a store, take turns, and are each passed on or refused once."""

import asyncio
import cProfile
import pstats
import struct
from statistics import fmean
from types import SimpleNamespace

import pytest

from flaredb.model.commands import TxnWrite
from flaredb.model.load_control import FEW, KINDS_MAX
from flaredb.server.kv.new_work import Load, NewWork
from flaredb.server.kv.pace import ROUND_SECONDS, Pace
from flaredb.server.kv.shares import Share, Waiter
from flaredb.txn.commands import PessimisticLock, PessimisticRollback
from flaredb.wire.load_notes import (
    client_note,
    first_note,
    first_note_in,
    split_client_note,
    split_store_note,
    store_note,
)


class Stream:
    def __init__(self):
        self.refused, self.is_closed = [], False

    def request(self, number, command=None):
        return SimpleNamespace(token=(self, (number,)), command=command and TxnWrite(command, 0))

    def answer(self, slot, result):
        assert "overloaded" in result.reason
        self.refused.append(slot[0])

    def is_given_up(self, _slot):
        return self.is_closed

    def flush(self):
        pass


def behind(submit):
    work = NewWork(submit)
    work.load, work._is_probing, work._has_long_reads = Load(32), True, True
    return work


def admitted(arrive):
    async def run():
        arrive(work := behind(lambda item: passed.extend(each.token[1][0] for each in item.requests)))
        while work._is_pacing:
            await asyncio.sleep(0)

    passed = []
    asyncio.run(run())
    return passed


def test_streams_take_turns_in_a_queue_that_is_too_long_and_work_that_has_begun_does_not_wait():
    def arrive(work):
        busy, quiet = Stream(), Stream()
        begun = work.take(busy, list(map(busy.request, range(5))), dict.fromkeys(range(4), (60_000, 1)))
        work._shares[1].work = 1e6
        assert [each.token[1][0] for each in begun] == [4]
        work.take(quiet, [quiet.request(9)], {9: (60_000, 1)})

    assert admitted(arrive) == [0, 9, 1, 2, 3]


@pytest.mark.parametrize("how", ["withdrawn", "rolled back", "closed"])
def test_a_request_whose_caller_has_left_never_reaches_the_core(how):
    def arrive(work):
        work.take(stream, [stream.request(1, PessimisticLock([], b"a", 7, 0, 7))], {1: (60_000, 1)})
        work.withdraw(stream, {1 if how == "withdrawn" else 5})
        work.take(stream, [stream.request(2, PessimisticRollback(7 if how == "rolled back" else 8, 9, [b"a"]))], {})
        stream.is_closed = how == "closed"

    stream = Stream()
    assert (admitted(arrive), stream.refused) == ([], [1])


def test_the_kind_that_has_used_the_store_least_goes_first():
    def arrive(work):
        stream = Stream()
        work.take(stream, list(map(stream.request, range(10, 60))), dict.fromkeys(range(10, 60), (0, 1)))
        work.take(stream, list(map(stream.request, range(4))), {at: (60_000, 1 + at // 2) for at in range(4)})

    assert admitted(arrive) == [2, 3, 0, 1]


def test_a_store_that_is_not_behind_holds_nothing_back_and_counts_nothing():
    async def run():
        work, stream = NewWork(None), Stream()
        assert (len(work.take(stream, [stream.request(1)], {1: (500, 1)})), work._shares) == (1, {})

    asyncio.run(run())


def test_a_store_is_full_only_for_the_kinds_that_have_a_standing_queue():
    async def run():
        work, stream, now_s = NewWork(None), Stream(), asyncio.get_running_loop().time()
        work._shares[1].add(Waiter(stream, 1, None, now_s - 1, now_s + 60))
        work._shares[2].add(Waiter(stream, 2, None, now_s + 30, now_s + 60))
        work._probe(now_s - 0.5)
        return work.load

    assert asyncio.run(run()).full_for == {1}


def test_a_request_that_has_waited_in_its_client_goes_first_while_the_queue_fits():
    share = Share()
    for number in range(30):
        share.add(Waiter("early", number, "patient", 0, 4.5))
    share.add(Waiter("late", 30, "urgent", 0, 2))
    assert share.take_next(1.5, drain_s=1.9) == "urgent"


def test_the_choice_of_the_next_request_does_not_visit_every_stream():
    share = Share()
    for number in range(1_000):
        share.add(Waiter(number, number, number, 0, 5 + number))
    with cProfile.Profile() as profile:
        share.claim()
        assert (share.take_next(0, 1), share.take_overdue(6)) == (0, [1])
    assert pstats.Stats(profile).total_calls < 100


@pytest.mark.parametrize(("reading", "served"), [([1] * 3, [0, 2, 3]), ([1] * 9, [2, 3]), ([1, 5, 6, 7], [3])])
def test_few_long_reads_run_at_once_but_a_wide_one_shuts_nobody_out(reading, served):
    async def run():
        work, stream = behind(None), Stream()
        now_s, work._pace._credit = asyncio.get_running_loop().time(), 1e9
        work._long_reads = lambda: [SimpleNamespace(tag=tag) for tag in reading]
        for number, tag in enumerate([1, 1, 2, 3]):
            (request := stream.request(number)).tag = tag
            work._shares[tag].add(Waiter(stream, number, request, now_s, now_s + 60))
        work._shares[2].long_read_s = now_s
        return sorted(each.token[1][0] for each in work._take_turns(now_s)[0])

    assert asyncio.run(run()) == served


def rounds(other_s, request_s, requests=1):
    """The admitted calls and the length of each round, once they have settled. A call has a request in several."""
    pace, running, seen = Pace(), [], [(0, 0.0)]
    for _ in range(1_200):
        pace.begin_round(seen[-1][1], True)
        running, calls = [left - 1 for left in running if left > 1], 0
        while pace.admits(requests):
            calls += 1
        running += [requests] * calls
        for _ in running:
            pace.count(1)
        seen.append((calls, other_s + len(running) * request_s + 1e-5))
    return seen[600:]


@pytest.mark.parametrize("requests", [1, 6, 30])
def test_the_pace_fills_a_round_without_waves(requests):
    lengths = [length / ROUND_SECONDS for _, length in rounds(0, ROUND_SECONDS / 100, requests)]
    assert 0.8 < min(lengths) <= max(lengths) < 1.2


def test_the_lag_of_a_loop_that_was_not_pacing_does_not_raise_the_target():
    pace = Pace()
    for _ in range(50):
        pace.begin_round(2 * ROUND_SECONDS, False)
    assert pace._target_s == ROUND_SECONDS


def test_rounds_that_are_long_for_another_reason_do_not_starve_new_work():
    assert fmean(calls for calls, _ in rounds(0.1, 0.0001)) > 5 * FEW


def test_the_bytes_of_notes():
    assert store_note(32, frozenset({7, 256})).hex() == "0200200200070100"
    assert client_note(3, {9: (500, 7)}).hex() == "02000000030001000000000000000901f40007"
    assert split_store_note(store_note(8, frozenset({7})) + b"frame") == (8, {7}, b"frame")
    assert split_client_note(client_note(3, {9: (0, 7)}) + b"frame") == (3, {9: (0, 7)}, b"frame")
    with pytest.raises(struct.error):
        split_client_note(client_note(3, {9: (500, 7)})[:-1])


def test_the_bytes_of_the_note_for_a_first_frame():
    assert first_note({9: (500, 7)}) == ("flaredb-first-note", "02000000000001000000000000000901f40007")
    assert first_note_in([("other", ""), first_note({9: (500, 7)})]) == {9: (500, 7)}
    assert [first_note_in([("flaredb-first-note", text)]) for text in ("", "xy", "0200000000000100")] == [None] * 3


def test_a_store_tells_a_bounded_number_of_kinds_apart():
    def arrive(work):
        stream = Stream()
        work.take(stream, list(map(stream.request, range(600))), {at: (60_000, 1 + at) for at in range(600)})
        assert len(work._shares) == KINDS_MAX + 1

    assert sorted(admitted(arrive)) == list(range(600))
