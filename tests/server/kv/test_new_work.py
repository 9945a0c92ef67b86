"""Requests that begin new work wait in a store while its rounds are full, and are each passed on or refused once."""

import asyncio
import struct
from types import SimpleNamespace

import pytest

from flaredb.model.commands import TxnRead, TxnWrite
from flaredb.model.overload import BURST_MS, RELAPSE_MS, ROUND_MS_MIN
from flaredb.server.kv.new_work import NewWork
from flaredb.server.kv.pace import BURST, LONG_READS, STALL_MS, Pace
from flaredb.txn.commands import KvGet, KvScan, PessimisticLock, PessimisticRollback
from flaredb.wire.client_frames import entry
from flaredb.wire.lazy_context import BatchCommandsRequest
from flaredb.wire.load_notes import (
    Load,
    Progress,
    Reason,
    client_note,
    mark,
    read_mark,
    split_client_note,
    split_store_note,
    store_note,
)
from tests.wire.formats import read_kept

GET, SCAN = TxnRead(KvGet(b"k", 1)), TxnRead(KvScan(start_key=b"", end_key=b"", limit=1 << 20, version=1))


def field_of(*times):
    return BatchCommandsRequest.FromString(entry(mark(*times) + b"\x0a", b"")).requests[0].new_work


def request_of(stream, number, command, mark):
    return SimpleNamespace(token=(stream, (number,)), command=command, footprint=None, mark=mark)


class Rig:
    """A queue with one stream."""

    def __init__(self, has_lost_a_call=True):
        self.passed, self.refused, self.counted = [], [], []
        self.work = NewWork(lambda item: self._pass(item.requests), self.counted.append)
        self.work._pace.throttle.note_losses(100 * has_lost_a_call, 1)
        self.work._pace.delay_ms = 32 * has_lost_a_call

    def _pass(self, requests):
        self.passed += [each.token[1][0] for each in requests]

    def take(self, begun=(), new=(), command=GET, left_ms=600_000, is_single=True):
        marks = dict.fromkeys(begun, 0) | dict.fromkeys(new, field_of(left_ms, 1, is_single))
        requests = [request_of(self, number, command, mark) for number, mark in marks.items()]
        self._pass(self.work.take(self, requests, True))

    async def drain(self):
        while self.work.waiting:
            await asyncio.sleep(0)

    def answer(self, slot, result):
        assert "overloaded" in result.reason
        self.refused.append(slot[0])

    def flush(self):
        pass

    def announce_load(self):
        pass


async def test_new_work_passes_at_once_until_a_call_is_lost_or_a_round_is_full():
    rig = Rig(has_lost_a_call=False)
    rig.take(new=range(BURST))
    rig.take(begun=[900], new=[901])
    assert rig.passed == [*range(BURST), 900]
    await rig.drain()
    assert (rig.passed[-1], rig.refused) == (901, [])


async def test_a_request_is_refused_if_its_caller_has_left_and_that_is_no_loss():
    rig = Rig(has_lost_a_call=False)
    rig.work._pace.delay_ms = 32
    rig.take(new=range(BURST + 1))
    rig.work.withdraw(rig, dict.fromkeys((5, 6), Reason.FIRST_IN_VAIN))
    await rig.drain()
    assert (rig.refused, sum(rig.counted), len(rig.passed)) == ([5, 6], 2, BURST - 1)
    assert rig.work._pace.throttle.is_at_rest


async def test_a_request_passes_once_its_call_has_been_admitted_elsewhere():
    rig = Rig()
    rig.take(new=range(3), is_single=False)
    rig.work.withdraw(rig, dict.fromkeys((1, 7), Reason.BEGUN))
    assert (rig.refused, rig.passed) == ([], [1])
    await rig.drain()


async def test_only_first_requests_that_their_own_stream_names_as_in_vain_are_abandoned():
    rig = Rig()
    reads = [request_of(stream, number, SCAN, 0) for stream, number in ((rig, 1), (rig, 2), (rig, 3), (Rig(), 1))]
    rig.work.long_reads = lambda: reads
    rig.work.withdraw(rig, {1: Reason.FIRST_IN_VAIN, 2: Reason.BEGUN, 3: Reason.LATER_IN_VAIN})
    assert [hasattr(each, "is_abandoned") for each in reads] == [True, False, False, False]


@pytest.mark.parametrize("ending", ["a report", "its stream's end", "silence"])
async def test_transactions_that_run_elsewhere_hold_further_ones_back_until_they_end(ending):
    rig, other = Rig(), object()
    rig.work.note_progress(other, Progress(running=1_000))
    rig.take(new=[1], is_single=False)
    rig.take(new=[2])
    while not rig.passed:
        await asyncio.sleep(0)
    assert rig.passed == [2]
    if ending == "a report":
        rig.work.note_progress(other, Progress(running=0))
    elif ending == "its stream's end":
        rig.work.close(other, 0)
    await rig.drain()
    assert (rig.passed, rig.refused) == ([2, 1], [])


async def test_running_transactions_hold_nothing_back_until_several_are_lost():
    rig = Rig(has_lost_a_call=False)
    rig.work.note_progress(rig, Progress(running=1_000))
    rig.take(begun=range(BURST), new=[900], is_single=False)
    assert rig.work._window() > 0
    rig.work._pace.delay_ms = 32
    rig.work.note_progress(rig, Progress(running=1_000, lost=1))
    assert rig.work._window() > 0
    rig.work.note_progress(rig, Progress(running=1_000, lost=10))
    assert rig.work._window() == 0
    rig.work.close(rig, 0)


async def test_calls_that_a_client_has_kept_back_count_as_failures_in_the_queue_that_has_last_refused_it():
    rig = Rig()
    rig.take(new=range(9))
    rig.take(new=range(10, 19), is_single=False)
    rig.work.note_spared(rig, 5)
    rig.work.withdraw(rig, {0: Reason.FIRST_IN_VAIN})
    rig.work.note_spared(rig, 3)
    assert [queue._owed_to_newest for queue in rig.work._queues] == [4, 0, 0]
    rig.work.close(rig, 0)
    assert not rig.work._last_refusing


async def test_the_waiters_of_a_closed_stream_are_dropped():
    rig = Rig()
    rig.take(new=range(3))
    rig.work.close(rig, 3)
    assert (rig.refused, rig.passed, rig.work.waiting) == ([0, 1, 2], [], {})


async def test_a_rollback_does_not_pass_the_lock_request_of_its_transaction():
    rig = Rig()
    for start_ts in 7, 8:
        rig.take(new=[start_ts], command=TxnWrite(PessimisticLock([], b"k", start_ts, 0, start_ts), 0))
    rig.take(begun=[9], command=TxnWrite(PessimisticRollback(7, 7, [b"k"]), 0))
    await rig.drain()
    assert (rig.refused, rig.passed) == ([7], [9, 8])


@pytest.mark.parametrize("is_single", [True, False])
async def test_only_its_own_long_reads_hold_a_line_back(is_single):
    rig = Rig()
    rig.work.long_reads = lambda: [SimpleNamespace(command=SCAN)] * (LONG_READS + 1)
    rig.take(new=[1], command=SCAN, is_single=is_single)  # from now on those reads have the snapshot of a call
    await rig.drain()
    rig.take(new=[2], command=SCAN, left_ms=100, is_single=is_single)
    rig.take(new=[3], command=SCAN, is_single=not is_single)
    rig.take(new=[4])
    await rig.drain()
    assert (rig.refused, sorted(rig.passed)) == ([2], [1, 3, 4])


@pytest.mark.parametrize("has_lost_a_call", [False, True])
async def test_a_rollback_does_not_pass_a_lock_request_of_the_same_frame(has_lost_a_call):
    rig, lock = Rig(has_lost_a_call), TxnWrite(PessimisticLock([], b"k", 7, 0, 7), 0)
    rollback = TxnWrite(PessimisticRollback(7, 7, [b"k"]), 0)
    frame = [request_of(rig, 1, lock, field_of(600_000, 1, False)), request_of(rig, 2, rollback, 0)]
    assert rig.work.take(rig, frame, True) == frame[has_lost_a_call:]
    assert rig.refused == [1] * has_lost_a_call


@pytest.mark.parametrize(
    ("lag_ms", "lost_at_ms", "counts"),
    [(0, 10, False), (200, 10, True), (STALL_MS, 10, False), (200, STALL_MS, False)],
    ids=["an idle store", "a busy one", "after a stall", "before the stall is noticed"],
)
def test_a_loss_counts_only_if_load_can_be_its_reason(lag_ms, lost_at_ms, counts):
    (pace := Pace()).tick(lag_ms, False, 0)
    pace.note_losses(0, 1, lost_at_ms)
    assert pace.throttle.is_at_rest != counts


@pytest.mark.parametrize(("first", "later", "is_at_rest"), [(3, 0, True), (0, 3, False), (9, 0, False)])
def test_a_call_that_is_lost_at_its_first_request_wastes_only_that(first, later, is_at_rest):
    (pace := Pace()).tick(200, False, 0)
    pace.end_round(0, 300, 100, 20, 20)
    pace.note_losses(first, later, 0)
    pace.throttle.note_admitted(20, [], pace.budget)
    assert pace.throttle.is_at_rest == is_at_rest


@pytest.mark.parametrize(("busy_s", "idle_s", "least_ms"), [(9, 0, 120), (4, 0, ROUND_MS_MIN), (9, 3, ROUND_MS_MIN)])
def test_the_first_losses_leave_room_for_the_usual_rounds(busy_s, idle_s, least_ms):
    pace = Pace()
    for now_ms in range(0, 1_000 * busy_s, 60):
        pace.end_round(now_ms, 60, 20, 20, 0)
    pace.end_round(now_ms := 1_000 * (busy_s + idle_s), 300, 100, 20, 0)
    for later_ms, target_ms in (0, least_ms), (BURST_MS - 1, least_ms), (BURST_MS, ROUND_MS_MIN):
        pace.tick(200, False, now_ms + later_ms)
        pace.note_losses(0, 1_000, now_ms + later_ms)
        assert pace.throttle.target_ms == target_ms


@pytest.mark.parametrize(("later_ms", "target_ms"), [(20_000, ROUND_MS_MIN), (RELAPSE_MS, 120)])
def test_another_collapse_gets_that_room_only_after_a_while(later_ms, target_ms):
    pace = Pace()
    for lost_ms in 9_000, 9_000 + later_ms:
        pace.throttle.note_calm(10_000)
        for now_ms in range(lost_ms - 9_000, lost_ms + 1, 60):
            pace.end_round(now_ms, 60, 20, 20, 0)
        pace.tick(200, False, lost_ms)
        pace.note_losses(0, 1_000, lost_ms)
    assert pace.throttle.target_ms == target_ms


@pytest.mark.parametrize(("other_work", "budget"), [(0, 20), (900, 150)])
def test_work_that_cannot_wait_leaves_admitted_calls_half_of_a_round(other_work, budget):
    (pace := Pace()).throttle.note_losses(100, 1)
    pace.count(100, is_own=True)
    pace.count(other_work, is_own=False)
    pace.end_round(0, 100, 50, 0, 0)
    assert pace.budget == pytest.approx(budget)


def test_marks_and_notes_are_read_as_they_were_written():
    assert read_mark(field_of(1_000, 300, True)) == (1_000, 300, True)
    assert read_mark(field_of(1 << 40, 0, False)) == ((1 << 31) - 1, 0, False)
    for load in Load(64), Load(64, True), Load(64, True, True):
        assert split_store_note(store_note(load) + b"frame") == (load, b"frame")
    named = dict(enumerate(Reason))
    assert split_client_note(client_note(3, named) + b"frame") == (3, named, None, b"frame")
    assert split_client_note(client_note(0, named, Progress(7, 1))) == (0, named, Progress(7, 1), b"")
    with pytest.raises(struct.error):
        split_client_note(client_note(0, named)[:-1])


def test_the_notes_of_0_11_are_understood():
    kept = read_kept()
    assert split_store_note(kept["notes about load", 1, "of a store"][0]) == (Load(300, True), b"frame")
    note = kept["notes about load", 1, "of a client"][0]
    assert split_client_note(note) == (3, {8: Reason.FIRST_IN_VAIN}, None, b"frame")
