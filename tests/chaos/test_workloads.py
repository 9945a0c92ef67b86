"""The checks of the database's workloads notice what they are there for."""

import contextlib
from functools import partial

import pytest

import flaredb
from flaredb.errors import ClientError
from flaredb.local.waiting import wait_until
from flaredb.recipes import Job, Lock
from flaredb.testing import Cluster
from tests.chaos import bank, expiry, feed, recipes
from tests.chaos.history import Outcome
from tests.chaos.load import SPLIT_KEYS
from tests.chaos.tickets import Tickets
from tests.chaos.workload import Setting
from tests.patience import HANG_S
from tests.rivals import as_rival

pytestmark = [pytest.mark.process, pytest.mark.thorough]


@pytest.fixture
def setting():
    with Cluster(1, split_keys=SPLIT_KEYS) as cluster:
        yield Setting(cluster.address, 1, pace_s=0.01)


def run(workload, harm=lambda db: None):
    """Do harm again and again, until a client or the check at the end complains."""

    def step():
        with contextlib.suppress(ClientError):
            harm(workload.db)
        return min(workload.successes().values()) >= 60

    with workload:
        assert wait_until(step, HANG_S)
        workload.finish()


def test_money_from_nowhere(setting):
    with pytest.raises(AssertionError, match="the sum of this"):
        run(bank.Bank(setting), lambda db: db.increment(bank.ACCOUNTS[0]))


def test_a_lost_transaction(setting):
    with pytest.raises(AssertionError, match="acknowledged are lost"):
        run(recipes.Jobs(setting), lambda db: db.delete_range(b"c", b"d"))


def test_write_skew(setting, monkeypatch):
    monkeypatch.setattr(flaredb, "open", partial(flaredb.open, isolation="snapshot"))
    with pytest.raises(AssertionError, match="drawn twice"):
        run(Tickets(setting))


@pytest.mark.parametrize(
    ("ttl_s", "said"), [(0.001, "s early"), (None, "has not expired")], ids=["too short", "for ever"]
)
def test_another_ttl(setting, monkeypatch, ttl_s, said):
    monkeypatch.setattr(expiry, "_put", lambda key, _, target: target.put(key, expiry.STAGES[1], ttl=ttl_s))
    workload = expiry.Expiry(setting)
    with pytest.raises(AssertionError, match=said), workload:
        wait_until(workload.check, HANG_S)


def test_a_value_that_returns(setting):
    workload = expiry.Expiry(setting)
    with pytest.raises(AssertionError, match="is back"):
        run(workload, lambda db: [db.put(value.key, expiry.STAGES[0]) for value in workload.values[-1:]])


@pytest.mark.parametrize("times", [0, 2], ids=["missing", "twice"])
def test_a_wrong_event(setting, monkeypatch, times):
    see = feed.Follower.see
    monkeypatch.setattr(
        feed.Follower, "see", lambda self, event: [see(self, event) for _ in range(times if event.value == b"3" else 1)]
    )
    with pytest.raises(AssertionError, match="a watch returned"):
        run(feed.Feed(setting))


def run_and_break_locks(workload):
    broken = set()

    def harm(db):
        if new := workload.taken_s.copy().keys() - broken:
            db.delete(recipes.LOCK)
            broken.update(new)

    run(workload, harm)


def test_two_holders(setting, monkeypatch):
    monkeypatch.setattr(Lock, "require", lambda *_: None)
    with pytest.raises(AssertionError, match="two holders"):
        run_and_break_locks(recipes.Locking(setting))


def test_a_lock_that_fences_nobody(setting, monkeypatch):
    monkeypatch.setattr(Lock, "require", lambda *_: None)
    monkeypatch.setattr(Lock, "is_held", False)
    with pytest.raises(AssertionError, match="a former holder"):
        run_and_break_locks(recipes.Locking(setting))


def test_a_job_that_is_finished_twice(setting, monkeypatch):
    done = Job.done

    def retry_first(job, txn):
        if job.tries > 1:
            return done(job, txn=txn)
        with as_rival():
            return job.retry()

    monkeypatch.setattr(Job, "done", retry_first)
    with pytest.raises(AssertionError, match="not finished once"):
        run(recipes.Jobs(setting))


def test_an_addition_that_counts_twice(setting):
    workload = recipes.Counting(setting)
    with pytest.raises(AssertionError, match="the counter is"):
        run(workload, lambda db: db.increment(recipes.COUNTER))
    assert workload.outcomes["count", Outcome.DONE]
