"""The error at a deadline names what took the time, and a server only if that has failed."""

import itertools
import pickle

import pytest

from flaredb.client.core.steps import AskStore, AskTimestamp, AskTxnStore
from flaredb.errors import ClientError, ConflictError, ConnectionError, LockTimeoutError, TimeoutError
from flaredb.model.outcomes import Cause, NotSent, ResponseLost
from flaredb.testing import MemoryClient, MemoryDatabase
from flaredb.testing.memory import MemoryStore
from flaredb.txn import reads
from tests.marks import quick_first
from tests.rivals import as_rival

ROWS = {b"row/%05d" % number: b"" for number in range(6_000)}
BLAME = ("no answer from", "answer lost", "unreachable", "cannot be reached")


class Timed(MemoryStore):
    """Each answer takes ``answer_ms`` of a clock that nothing else moves."""

    def __init__(self):
        super().__init__()
        self.now_ms, self.answer_ms = 1_000, 0
        self.is_frozen = False

    def open(self, kind):
        db = kind(self)
        getattr(db, "_client", db)._core.now_ms = lambda: self.now_ms
        return db

    def _outcome(self, core, step):
        if isinstance(step, AskStore | AskTxnStore | AskTimestamp):
            is_store = not isinstance(step, AskTimestamp)
            if self.now_ms + self.answer_ms > step.due_ms or (self.is_frozen and is_store):
                self.now_ms = max(self.now_ms, step.due_ms)
                lost = ResponseLost("no answer from store 1 in time")
                return lost if is_store else NotSent("no answer from PD", Cause.PD_UNREACHABLE)
            self.now_ms += self.answer_ms
        return super()._outcome(core, step)


@pytest.fixture
def store():
    return Timed()


def failure_of(call):
    with pytest.raises(ClientError) as caught:
        call()
    return pickle.loads(pickle.dumps(caught.value))


def assert_blames_no_server(error):
    assert not isinstance(error, ConnectionError)
    assert not [words for words in BLAME if words in str(error)], error


@pytest.mark.thorough
@pytest.mark.parametrize("kind", [MemoryClient, MemoryDatabase])
@pytest.mark.parametrize(
    ("call", "why"),
    [
        (lambda db: db.count(prefix=b"row/", timeout=1), "range is too large"),
        (lambda db: db.get_many(ROWS, timeout=1), "call is too large"),
        (lambda db: db.put_many(ROWS, timeout=1), "call is too large"),
        (lambda db: db.delete_many(ROWS, timeout=1), "call is too large"),
    ],
)
def test_too_much_work(store, kind, call, why, monkeypatch):
    monkeypatch.setattr(reads, "COUNT_ROWS", reads.CHUNK_ROWS)
    with store.open(kind) as db:
        db.put_many(ROWS)
        store.answer_ms = 280
        error = failure_of(lambda: call(db))
    assert why in str(error)
    assert_blames_no_server(error)
    assert isinstance(error, TimeoutError) != error.undetermined


@pytest.mark.thorough
def test_a_range_that_is_summed(store):
    with store.open(MemoryClient) as raw:
        store.answer_ms = 280
        error = failure_of(lambda: raw.checksum(timeout=0.2))
        assert "too large for this timeout" in str(error)
        assert_blames_no_server(error)


@pytest.mark.parametrize("timeout_ms", quick_first(2, range(1_500, 2_700, 150)))
def test_conflicts_are_named_at_whichever_step_the_time_ends(store, timeout_ms):
    numbers = itertools.count()

    def work(txn):
        txn.count(prefix=b"n/")
        answer_ms, store.answer_ms = store.answer_ms, 0
        with as_rival():
            db.put(b"n/%d" % next(numbers), b"")
        store.answer_ms = answer_ms
        txn.put(b"sum", b"")

    with store.open(MemoryDatabase) as db:
        store.answer_ms = 160
        error = failure_of(lambda: db.run_transaction(work, timeout=timeout_ms / 1000))
    assert isinstance(error, ConflictError | TimeoutError)
    assert "conflicts" in str(error)
    assert "attempts lost" in str(error)
    assert_blames_no_server(error)


@pytest.mark.thorough
@pytest.mark.parametrize("timeout_ms", range(700, 1_100, 80))
def test_a_lock_is_named_at_whichever_step_the_time_ends(store, timeout_ms):
    with store.open(MemoryDatabase) as db, db.transaction(pessimistic=True, timeout=3_600) as holder:
        holder.put(b"k", b"held")
        store.answer_ms = 110
        error = failure_of(lambda: db.put(b"k", b"", timeout=timeout_ms / 1000))
        store.answer_ms = 0
    assert isinstance(error, LockTimeoutError) or (error.undetermined and "lock" in str(error))
    assert_blames_no_server(error)


@pytest.mark.parametrize("kind", [MemoryClient, MemoryDatabase])
@pytest.mark.parametrize(
    "call",
    [
        lambda db: db.get(b"k", timeout=0.2),
        lambda db: db.put(b"k", b"", timeout=0.2),
        lambda db: db.count(timeout=0.2),
        lambda db: db.get_many(ROWS, timeout=2),
    ],
)
def test_a_store_that_is_silent_is_named(store, kind, call):
    with store.open(kind) as db:
        store.is_frozen = True
        assert "no answer from store 1" in str(failure_of(lambda: call(db)))


@pytest.mark.parametrize(
    ("timeout", "why"), [(0.3, "no answer from PD"), (1, "no answer from PD"), (0.05, "only 50 ms")]
)
def test_a_pd_that_is_silent_is_named_if_it_had_time_to_respond(store, timeout, why):
    with store.open(MemoryDatabase) as db:
        db.put(b"k", b"1")
        store.answer_ms = 60_000
        error = failure_of(lambda: db.put(b"k", b"2", timeout=timeout))
    assert type(error) is TimeoutError
    assert why in str(error)
