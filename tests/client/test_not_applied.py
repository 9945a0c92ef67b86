"""An error without ``undetermined`` means that nothing was applied, whatever follows a lost response."""

import asyncio
from dataclasses import replace
from itertools import product

import pytest

from flaredb.client.core.errors import ClientError, ClosedError, UndeterminedError
from flaredb.client.core.operations import Operations
from flaredb.client.core.steps import AnyOf, AskPd, AskTimestamp, Background, Together, Wait
from flaredb.client.core.txn import single_calls
from flaredb.client.core.txn.operations import TxnOperations
from flaredb.client.core.txn.shared.txn_core import TxnCore
from flaredb.client.runtime.driver import Driver
from flaredb.model.outcomes import Cause, NotSent, Refusal, Rejected, ResponseLost
from flaredb.model.releases import STORE_VERSION
from flaredb.txn.answers import Locked, LockInfo, PairsAnswer
from flaredb.txn.commands import Commit, KvBatchGet, KvGet, Op, Prewrite
from flaredb.txn.decide import decide
from flaredb.txn.reads import read
from flaredb.txn.rows import encode_key
from flaredb.txn.status_rule import TxnStatus, evidence_on, stored_status
from flaredb.txn.view import MemoryRows
from tests.client.driving import Script, region, route

LOST = ResponseLost("the test says so")
HALVES = (region(1, b"", encode_key(b"m"), 2), region(2, encode_key(b"m"), b"", 2))


class Mishap(Script):
    """Rows in memory. The first command of a kind is applied and its response lost; then the trouble begins."""

    def __init__(self, lost, splits, trouble, **options):
        super().__init__(**{"timeout_ms": 300, **options})
        self.txns, self.rows = TxnCore(self.core), MemoryRows()
        self.regions, self.ts, self.committed_at = [region(1)], 10, 0
        self.lost, self.splits, self.planned, self.trouble = lost, splits, trouble, None

    def run(self, plan):
        outcome = None
        try:
            while True:
                outcome = self.take(plan.send(outcome))
        except StopIteration as stop:
            return stop.value
        except ClientError as error:
            return error

    def take(self, step):
        self.now_ms += step.duration_ms if isinstance(step, Wait) else 1
        if isinstance(step, Together):
            return [self.run(plan) for plan in step.plans]
        if isinstance(step, AnyOf):
            return step.group.end(self.run(*step.plans))
        if isinstance(step, AskPd):
            return self.txns.learn([route(each) for each in self.regions])
        if isinstance(step, AskTimestamp):
            self.ts += 10
            return NotSent("away", Cause.PD_UNREACHABLE) if self.trouble == "no PD" else self.ts
        return None if isinstance(step, Wait | Background) else self.answer(step.command)

    def answer(self, command):
        if self.trouble in ("no store", "rejected"):
            return NotSent("away") if self.trouble == "no store" else Rejected("no right")
        decision = decide(command, self.rows, safe_point=1_000 if self.trouble in ("too old", "collected") else 0)
        self.rows.apply(decision.operations)
        if decision.operations and isinstance(command, Prewrite | Commit):
            found = evidence_on(b"a", command.start_ts, lambda _: self.rows)
            self.committed_at = (
                found if isinstance(found, TxnStatus) else stored_status(found, lambda _: self.rows)
            ).commit_ts
        if self.trouble or not isinstance(command, self.lost):
            return decision.answer
        self.trouble = self.planned
        if self.splits:
            self.regions = HALVES
            self.txns.learn([route(each) for each in HALVES])
        if self.trouble == "collected":
            self.rows = MemoryRows()
        return LOST


@pytest.mark.thorough
@pytest.mark.parametrize("trouble", ["none", "no store", "no PD", "rejected", "too old", "collected"])
def test_a_commit_tells_the_truth_after_a_lost_response(trouble):
    for case in product([Prewrite, Commit], *[[False, True]] * 4, ["", STORE_VERSION]):
        lost, splits, one_phase, is_async, is_pessimistic, version = case
        world = Mishap(lost, splits, trouble, one_phase_commit=one_phase, async_commit=is_async)
        world.txns.features.note_prewrite(version)
        txn = TxnOperations(world.txns, is_pessimistic, None)
        for key in (b"a", b"z"):
            assert world.run(txn.put(key, b"v")) is None
        error = world.run(txn.commit())
        assert error is None or trouble != "none", case
        if error is None:
            assert txn.txn.commit_ts == world.committed_at > 0, case
        else:
            assert error.undetermined == bool(world.committed_at), (case, error)


@pytest.mark.parametrize("trouble", ["none", "no store", "no PD", "rejected", "too old", "collected"])
@pytest.mark.parametrize("version", ["", STORE_VERSION])
def test_a_single_put_tells_the_truth_after_a_lost_response(trouble, version):
    world = Mishap(Prewrite, False, trouble)
    world.txns.features.note_prewrite(version)
    error = world.run(single_calls.put(world.txns, b"a", b"v", None))
    assert world.committed_at
    assert error is None if trouble in ("none", "no PD") else error.undetermined
    assert not list(world.rows.scan("txn-history", b"", None)), "it was committed twice"


class Overtaken(Mishap):
    """Garbage collection passes the prewrite of key z while it waits at a busy store."""

    def __init__(self, regions, is_lost=False, delay_ms=5_000, **options):
        super().__init__((), False, None, timeout_ms=20_000, **options)
        self.regions, self.is_lost, self.delay_ms, self.safe_point = regions, is_lost, delay_ms, 0

    def take(self, step):
        return self.run(step.plan) if isinstance(step, Background) and step.is_finished else super().take(step)

    def answer(self, command):
        if isinstance(command, Prewrite) and command.mutations[-1].key == b"z" and not self.safe_point:
            self.now_ms += self.delay_ms
            self.safe_point = self.ts + 1
            if self.is_lost:
                self.rows.apply(decide(command, self.rows).operations)
                return LOST
        decision = decide(command, self.rows, safe_point=self.safe_point)
        self.rows.apply(decision.operations)
        return decision.answer

    def put_both(self):
        return self.run(single_calls.once(self.txns, lambda txn: txn.put_many({b"a": b"v", b"z": b"v"}), None))


@pytest.mark.parametrize("is_lost", [False, True])
def test_writes_that_depend_on_no_read_begin_again_when_garbage_collection_has_passed_them(is_lost):
    for case in product([[region(1)], HALVES], [False, True], [False, True]):
        regions, one_phase, is_async = case
        world = Overtaken(regions, is_lost, one_phase_commit=one_phase, async_commit=is_async)
        error = world.put_both()
        if error is None:
            assert [read(KvGet(key, 2 * world.ts), world.rows) for key in (b"a", b"z")] == [b"v", b"v"], case
        else:
            assert (is_lost, error.undetermined) == (True, True), (case, error)
        versions = [key for key, row in world.rows.scan("txn-history", b"", None) if row]
        assert not versions, f"it was committed twice: {case}"


def test_writes_that_are_too_old_at_once_are_not_retried():
    assert "too old" in str(Overtaken([region(1)], delay_ms=0).put_both())


def test_a_single_put_finishes_a_commit_that_the_server_has_only_locked():
    class Old(Mishap):
        def answer(self, command):
            return super().answer(replace(command, try_one_pc=False) if isinstance(command, Prewrite) else command)

    world = Old((), False, None, async_commit=False)
    assert world.run(single_calls.put(world.txns, b"a", b"v", None)) is None
    assert read(KvGet(b"a", world.ts), world.rows) == b"v"


@pytest.mark.parametrize("splits", [False, True])
@pytest.mark.parametrize("then", [NotSent("away"), Rejected("no right"), Refusal(Cause.RAFT_ENTRY_TOO_LARGE, "large")])
def test_a_repeated_raw_write_stays_undetermined(splits, then):
    class Raw(Mishap):
        def take(self, step):
            if isinstance(step, AskPd):
                return self.core.learn([route(each) for each in self.regions])
            return super().take(step)

        def answer(self, _command):
            if self.trouble:
                return then
            self.trouble, self.regions = True, HALVES if splits else self.regions
            self.core.learn([route(each) for each in self.regions])
            return LOST

    world = Raw(None, splits, None)
    error = world.run(Operations(world.core).put_many({b"a": b"v", b"z": b"v"}, None, True, None, None))
    assert error.undetermined


@pytest.mark.parametrize(("outcome", "expected"), [(LOST, UndeterminedError), (NotSent("away"), ClosedError)])
async def test_closing_the_client_does_not_hide_that_a_write_was_sent(outcome, expected, monkeypatch):
    core = Script(route(region(1))).core
    driver, sent = Driver(core, asyncio.get_running_loop()), []
    monkeypatch.setattr(driver.pd, "_cluster_id", 1)
    monkeypatch.setattr(driver.links, "send", lambda _store, call, _is_limited: sent.append(call))
    answer = driver.loop.create_future()
    driver.start(Operations(core).put_many({b"a": b"v"}, None, True, None, None), answer)
    await driver.close()
    sent[0].answered(outcome)
    assert type(answer.exception()) is expected


def test_a_batch_that_one_lock_fails_as_a_whole_is_read_again():
    """TiKV answers so while an async commit is being applied."""

    class Blocked(Mishap):
        def answer(self, command):
            if not isinstance(command, KvGet | KvBatchGet):
                return super().answer(command)
            if command.resolved_locks:
                return read(command, self.rows)
            return PairsAnswer([], error=Locked(LockInfo(b"a", b"a", 5, 0, 1, Op.PUT)))

    world, rows = Blocked((), False, None), {b"a": b"1", b"z": b"2"}
    txn = TxnOperations(world.txns, False, None)
    world.run(txn.put_many(rows))
    world.run(txn.commit())
    assert world.run(TxnOperations(world.txns, False, None).get_dict(list(rows))) == rows
