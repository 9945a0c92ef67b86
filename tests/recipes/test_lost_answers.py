"""Recipes count nothing twice, and raise no error that denies what they have done."""

import pytest

from flaredb import ClientOptions
from flaredb.client.core.steps import AskStore
from flaredb.errors import PartialWriteError, TimeoutError, UndeterminedError
from flaredb.model.commands import Write
from flaredb.model.outcomes import ResponseLost
from flaredb.recipes import Counter, Queue, RateLimiter
from flaredb.testing import MemoryClient
from flaredb.testing.memory import MemoryStore


class Lossy(MemoryStore):
    """It applies the next write of a key that begins with ``loses``, but its answer is lost.

    Calls on the keys that begin with one of ``refuses`` run out of time.
    """

    loses = None
    refuses = ()

    def client(self):
        return MemoryClient(self, options=ClientOptions(idempotent=True))

    def _outcome(self, core, step):
        if not (isinstance(step, AskStore) and isinstance(step.command, Write)):
            return super()._outcome(core, step)
        key = step.command.operations[0][2]
        if key.startswith(self.refuses):
            raise TimeoutError("the deadline passed")
        outcome = super()._outcome(core, step)
        if self.loses and key.startswith(self.loses):
            self.loses = None
            return ResponseLost("the connection broke")
        return outcome


@pytest.fixture
def db():
    with Lossy().client() as db:
        yield db


@pytest.mark.parametrize(
    "count", [lambda db: Counter(db, b"n").add(), lambda db: RateLimiter(db, b"", 5, 60).allow("n")]
)
def test_an_idempotent_client_counts_once(db, count):
    db.store.loses = b"n"
    with pytest.raises(UndeterminedError):
        count(db)
    assert db.get(b"n") == b"1"


def test_a_try_counts_once(db):
    queue = Queue(db, b"q/", tries_max=1)
    queue.put(b"work")
    db.store.loses = b"q/tries/"
    assert (queue.claim(0).tries, list(queue.dead_letters()), db.store.loses) == (1, [], None)


def test_a_reset_leaves_what_is_no_number(rig):
    rig.db.put(b"n", b"text")
    with pytest.raises(ValueError, match="text"):
        Counter(rig.db, b"n").reset()
    assert rig.db.get(b"n") == b"text"


def test_a_job_is_extended_returned_and_done_although_the_later_steps_fail(db):
    queue = Queue(db, b"q/")
    queue.put(b"work")
    db.put(b"q/seen", b"0")
    db.store.refuses = (b"q/wake/",)
    job = queue.claim(0)
    assert job.extend(100)
    job.retry()
    job = queue.claim(0)
    db.store.refuses = (b"q/tries/", b"q/claim/")
    job.done()
    assert queue.count() == 0


def test_a_revival_that_fails_halfway_says_so(db):
    queue = Queue(db, b"q/")
    db.put(b"q/dead/1", b"work")
    db.store.refuses = (b"q/dead/",)
    with pytest.raises(PartialWriteError, match="queued again"):
        queue.revive(b"1")
    assert queue.count() == 1
