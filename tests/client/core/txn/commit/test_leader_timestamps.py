"""A busy client leaves the timestamps of its conditional writes to the leaders, and each write still applies once."""

import os
from concurrent.futures import ThreadPoolExecutor
from copy import deepcopy
from random import Random
from threading import Barrier

import pytest

from flaredb.client.core.steps import AskTimestamp, AskTxnStore
from flaredb.client.core.txn.shared.loop_state import LoopState
from flaredb.client.core.txn.shared.server_features import PROBE_AGAIN_MS
from flaredb.client.core.txn.shared.spare_timestamps import AGE_MS_MAX, BATCH, BUSY_MS, SpareTimestamps
from flaredb.errors import ConflictError, KeyExistsError, RequestRefusedError, UndeterminedError
from flaredb.model.outcomes import Rejected
from flaredb.testing import MemoryDatabase
from flaredb.testing.memory_txn import MemoryTransactions
from flaredb.txn.answers import Abort, PrewriteAnswer
from flaredb.txn.commands import CANNOT_TAKE_TIMESTAMP, ConditionalWrite
from tests.client.core.txn.cluster.test_expiry import Clock
from tests.client.core.txn.commit.test_conditional_writes import CALLS, LOST, Order, at_next_write, open_database
from tests.client.core.txn.test_plans import Interrupted
from tests.patience import HANG_S

REFUSED = PrewriteAnswer([Abort(CANNOT_TAKE_TIMESTAMP)])


class Leader(Interrupted):
    """Gives timestamps in batches, takes one for a write that asks for that, and lists the client's requests."""

    def __init__(self, clock):
        super().__init__()
        self._txns, self.clock, self.sent, self.lacks_pd = MemoryTransactions(clock), clock, [], False

    def _outcome(self, core, step):
        if isinstance(step, AskTimestamp):
            self.sent.append("timestamp")
            return [self._txns.timestamp() for _ in range(step.count)][-1]
        if isinstance(step, AskTxnStore):
            takes = getattr(step.command, "takes_timestamp", False)
            self.sent.append("taking" if takes else type(step.command).__name__)
            if takes and self.lacks_pd:
                return REFUSED
            if takes:
                self._txns._max_ts = self._txns.timestamp()
        return super()._outcome(core, step)


def client_of(store):
    db = MemoryDatabase(store)
    db._client._core.now_ms = lambda: int(store.clock.now * 1000)
    for _ in range(3):  # it learns the version, becomes busy, and takes a batch
        db.put_many({b"a": b"1", b"b": b"1"})
    return db


@pytest.fixture
def db(monkeypatch):
    monkeypatch.setattr(LoopState, "is_connected", True)
    with client_of(Leader(Clock())) as opened:
        yield opened


def requests_of(db, call):
    db.store.sent.clear()
    call()
    return [*db.store.sent]


@pytest.mark.parametrize("name", CALLS)
def test_a_single_call_needs_no_timestamp(db, name):
    assert requests_of(db, lambda: CALLS[name](db)) == ["taking"]


def test_neither_does_an_insert_or_the_commit_of_a_transaction(db):
    table = db.table("orders", Order, key="id")
    for number in (0, 1):
        table.insert(Order(number, "first"))
    assert requests_of(db, lambda: table.insert(Order(2, "second"))) == ["taking"]
    with pytest.raises(KeyExistsError):
        table.insert(Order(2, "again"))
    copy = lambda: db.run_transaction(lambda txn: txn.put(b"b", txn.get(b"a")))  # noqa: E731
    assert requests_of(db, copy) == ["timestamp", "KvGet", "taking"]


def test_a_busy_client_asks_once_for_each_batch_and_others_ask_for_one_timestamp(db):
    assert requests_of(db, lambda: [db.put(b"a", b"v") for _ in range(3 * BATCH)]).count("timestamp") == 3
    db.store.clock.now += 2 * BUSY_MS / 1000
    first = db.new_id()
    assert requests_of(db, lambda: db.put(b"a", b"v")) == ["timestamp", "ConditionalWrite"]
    assert db.new_id() - first < BATCH
    assert requests_of(db, lambda: db.put(b"a", b"v", timeout=0.2)) == ["timestamp", "ConditionalWrite"]


def test_versions_since_the_spare_timestamp_are_no_conflict_unless_the_key_was_read(db):
    other = MemoryDatabase(db.store)
    other.put_many({b"a": b"other", b"b": b"other"})
    assert requests_of(db, lambda: db.put_many({b"a": b"2", b"b": b"2"})) == ["taking"]
    with db.transaction() as txn:
        txn.put(b"a", txn.get(b"a") + b"0")
        other.put(b"a", b"other")
        with pytest.raises(ConflictError):
            txn.commit()


def test_what_follows_a_declined_write_begins_in_the_present(db):
    at_next_write(db, lambda _command: PrewriteAnswer())
    before = db.new_id()
    with db.transaction() as txn:
        txn.put(b"a", b"2")
    assert before < txn.start_ts < txn.commit_ts


def test_the_calls_do_what_they_do_with_timestamps_of_their_own(db):
    clock, rng = db.store.clock, Random(1)

    def outcome(db, call):
        try:
            result = call(db)
        except RequestRefusedError as error:
            result = str(error)
        return result, db.get(b"a"), db.ttl(b"a")

    with client_of(Leader(clock)) as twin:
        twin._operations.core().has_leader_timestamps = False
        twin.store.sent.clear()
        for call in rng.choices([*CALLS.values()], k=200):
            clock.now += rng.choice((0, 0, 0, 0, 2))
            assert outcome(db, call) == outcome(twin, call)
        assert (db.store.sent.count("taking") > 50, twin.store.sent.count("taking")) == (True, 0)


@pytest.mark.parametrize("loses_pd", [False, True])
@pytest.mark.parametrize("name", ["increment", "append", "swap", "get_and_delete", "put", "put_many"])
def test_a_request_whose_response_is_lost_applies_once(db, name, loses_pd):
    def lose_response(command):
        assert command.takes_timestamp
        db.store._txns.answer(command)
        db.store.lacks_pd = loses_pd
        for _ in range(3):
            MemoryDatabase(db.store).put(b"a", b"100")
        return LOST

    expected = CALLS[name](open_database(Clock()))
    at_next_write(db, lose_response)
    assert CALLS[name](db) == expected
    assert db.get(b"a") == b"100"


@pytest.mark.parametrize("loses_pd", [False, True])
def test_a_request_that_its_retry_has_overtaken_applies_nothing(db, loses_pd):
    delayed = []

    def delay(command):
        delayed.append(command)
        db.store.lacks_pd = loses_pd
        return LOST

    at_next_write(db, delay)
    assert [db.increment(b"a") for _ in range(3)] == [2, 3, 4]
    assert db.store._txns.answer(*delayed).is_cancelled == loses_pd
    assert db.get(b"a") == b"4"


def test_an_unknown_outcome_names_the_request_and_its_last_commit_timestamp(db):
    sent = []

    def lose(command):
        if isinstance(command, ConditionalWrite):
            sent.append(deepcopy(command))
            return LOST if len(sent) == 1 else Rejected("the test says so")
        return None

    db.store.before = lose
    with pytest.raises(UndeterminedError) as raised:
        db.increment(b"a", timeout=5)
    assert f"began at {sent[0].start_ts} " in str(raised.value)
    assert raised.value.last_commit_ts == sent[0].max_commit_ts
    db.store.clock.now += 5
    assert db.new_id() > raised.value.last_commit_ts
    assert db.get(b"a") == b"1"
    assert not db.store._txns.answer(sent[0]).one_pc_commit_ts


def test_after_a_refusal_the_client_takes_its_timestamps_for_a_while(db):
    db.store.lacks_pd = True
    assert requests_of(db, lambda: db.increment(b"a")) == ["taking", "timestamp", "ConditionalWrite"]
    assert requests_of(db, lambda: db.increment(b"a")) == ["timestamp", "ConditionalWrite"]
    db.store.lacks_pd = False
    db.store.clock.now += PROBE_AGAIN_MS / 1000
    assert requests_of(db, lambda: [db.increment(b"a") for _ in range(3)])[-1] == "taking"
    assert db.get(b"a") == b"6"


def test_spare_timestamps_are_recent_and_belong_to_one_process(monkeypatch):
    spare = SpareTimestamps()
    spare.fill(1_000, 0, 0)
    spare.note_commit(2_000, AGE_MS_MAX)
    assert spare.take(AGE_MS_MAX) == (1_001 - BATCH, 0, 2_000)
    assert spare.take(AGE_MS_MAX + 1) is None
    monkeypatch.setattr(os, "getpid", lambda: 0)
    assert spare.take(AGE_MS_MAX) is None


def test_threads_get_different_spare_timestamps():
    """Only a Python without the GIL lets the threads meet within one call."""
    spare, taken = SpareTimestamps(), []
    spare.note_commit(1, 0)

    def take_all():
        together.wait(HANG_S)
        taken.extend(each.ts for each in iter(lambda: spare.take(0), None))

    with ThreadPoolExecutor(4) as pool:
        for number in range(1, 101):
            spare.fill(number * BATCH, 0, 0)
            together = Barrier(4)
            for done in [pool.submit(take_all) for _ in range(4)]:
                done.result()
    assert len(taken) == len(set(taken)) == 100 * (BATCH - 1)


# ---------------------------------------------------------------- copies of a process


def resumed_copy(db, after_s):
    """Returns a function that resumes a copy of the client as it is now. Its clock has stood still meanwhile."""
    spare, clock = deepcopy(db._client._core.txn.spare), db.store.clock

    def resume():
        copy = client_of(db.store)
        clock.now += after_s
        copy._client._core.now_ms = copy._client._core.txn.now_ms = lambda: int((clock.now - after_s) * 1000)
        copy._client._core.txn.spare = spare
        return copy

    return resume


@pytest.mark.parametrize("after_s", [0, 0.2, 3_600])
@pytest.mark.parametrize("write", ["increment", "put", "put_many"])
def test_a_copy_does_not_take_the_commit_of_its_original_for_its_own(write, after_s, db):
    def make(client, number):
        if write == "increment":
            return client.increment(b"n")
        return client.put(b"n", number) if write == "put" else client.put_many({b"n": number, b"o": number})

    resume = resumed_copy(db, after_s)
    assert requests_of(db, lambda: make(db, b"1")) == ["taking"]
    with resume() as copy:
        make(copy, b"2")
        assert db.get(b"n") == b"2"


@pytest.mark.parametrize("is_refused", [False, True], ids=["by its retry", "by its cancel"])
@pytest.mark.parametrize("after_s", [0.2, 3_600])
def test_a_copy_whose_first_request_is_lost_cannot_tell_whose_commit_it_finds(after_s, is_refused, db):
    resume = resumed_copy(db, after_s)
    db.increment(b"n")
    db.increment(b"n")
    with resume() as copy:
        at_next_write(copy, lambda _command: setattr(db.store, "lacks_pd", is_refused) or LOST)
        with pytest.raises(UndeterminedError, match="suspended"):
            copy.increment(b"n")
        assert (copy.get(b"n"), requests_of(copy, lambda: copy.put(b"other", b""))[0]) == (b"2", "timestamp")


@pytest.mark.parametrize("after_s", [0, 0.2], ids=["the store declines", "it drops its batch"])
def test_a_copy_does_not_overwrite_the_row_of_a_long_value(after_s, db):
    """After a commit of its own, the store no longer searches the versions of its original."""
    resume = resumed_copy(db, after_s)
    db.put(b"first", b"")
    db.put(b"long", b"1" * 1_000)
    with db.snapshot() as before, resume() as copy:
        before.get(b"first")
        copy.put(b"other", b"")
        copy.put(b"long", b"2" * 1_000)
        assert (before.get(b"long"), db.get(b"long")) == (b"1" * 1_000, b"2" * 1_000)
