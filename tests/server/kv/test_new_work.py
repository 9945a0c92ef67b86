"""Requests that begin new work wait in a store, take turns, and are each passed on or refused once."""

import asyncio
import struct
from types import SimpleNamespace

import pytest

from flaredb.model.commands import TxnWrite
from flaredb.server.kv.new_work import ROUND_SECONDS, NewWork, Pace
from flaredb.txn.commands import PessimisticLock, PessimisticRollback
from flaredb.wire.load_notes import client_note, split_client_note, split_store_note, store_note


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


def admitted(arrive):
    async def run():
        arrive(work := NewWork(lambda item: passed.extend(each.token[1][0] for each in item.requests)))
        while work._is_pacing:
            await asyncio.sleep(0)

    passed = []
    asyncio.run(run())
    return passed


def test_streams_take_turns_and_work_that_has_begun_does_not_wait():
    def arrive(work):
        busy, quiet = Stream(), Stream()
        begun = work.take(busy, list(map(busy.request, range(5))), dict.fromkeys(range(4), 60_000))
        assert [each.token[1][0] for each in begun] == [4]
        work.take(quiet, [quiet.request(9)], {9: 60_000})

    assert admitted(arrive) == [0, 9, 1, 2, 3]


@pytest.mark.parametrize("how", ["withdrawn", "rolled back", "closed"])
def test_a_request_whose_caller_has_left_never_reaches_the_core(how):
    def arrive(work):
        work.take(stream, [stream.request(1, PessimisticLock([], b"a", 7, 0, 7))], {1: 60_000})
        work.withdraw(stream, [1 if how == "withdrawn" else 5])
        work.take(stream, [stream.request(2, PessimisticRollback(7 if how == "rolled back" else 8, 9, [b"a"]))], {})
        stream.is_closed = how == "closed"

    stream = Stream()
    assert (admitted(arrive), stream.refused) == ([], [1])


def per_round(other_s, request_s):
    pace, counts = Pace(), [1]
    for _ in range(1_200):
        pace.requests += counts[-1]
        counts.append(pace.room(other_s + counts[-1] * request_s, True))
    return sum(counts[600:]) / 600


def test_the_pace_fills_a_round():
    assert per_round(0, ROUND_SECONDS / 100) == pytest.approx(100, rel=0.1)


def test_rounds_that_are_long_for_another_reason_do_not_starve_new_work():
    assert per_round(0.1, 0.0001) > 20


def test_the_bytes_of_notes():
    assert store_note(32).hex() == "010020"
    assert client_note(3, {9: 500}).hex() == "01000000030001000000000000000901f4"
    assert split_store_note(store_note(1 << 20) + b"frame") == (0xFFFF, b"frame")
    assert split_client_note(client_note(3, {9: 500}) + b"frame") == (3, {9: 500}, b"frame")
    with pytest.raises(struct.error):
        split_client_note(client_note(3, {9: 500})[:-1])
