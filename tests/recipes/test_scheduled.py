"""Jobs with a key or a time, and the limit of tries that a queue stores."""

import contextlib
import time
from datetime import UTC, datetime, timedelta, timezone

import pytest

from flaredb.errors import ConflictError, NotSupportedError
from flaredb.model.timestamps import Offset
from flaredb.recipes import LeaseLostError, Queue
from flaredb.testing import MemoryClient
from tests.recipes.test_operating import left_over

KINDS = pytest.mark.parametrize(
    "options", [{}, {"isolation": "snapshot"}, {"pessimistic": True}, {"pessimistic": True, "isolation": "snapshot"}]
)


@pytest.fixture
def queue(shop):
    return Queue(shop.db, b"q/", deadline=10, tries_max=2)


def moment(unix_s):
    return datetime.fromtimestamp(unix_s, timezone(timedelta(hours=-7)))


def use_up(queue):
    """How often the only job is handed out."""
    tries = 0
    while job := queue.claim(0):
        tries += 1
        job.retry()
    return tries


def test_a_key_is_taken_while_its_job_waits_or_runs(shop, queue):
    first = queue.put(b"first", key="zoë", delay=5)
    assert queue.put(b"delayed", key="zoë".encode()) == first
    assert queue.claim(0) is None
    shop.now_s += 6
    job = queue.claim(0)
    assert queue.put(b"running", key="zoë") == job.id == first
    job.retry()
    assert queue.put(b"given back", key="zoë") == first
    job = queue.claim(0)
    assert (len(queue), job.data) == (1, b"first")
    job.done()
    assert not left_over(shop.db)
    assert queue.cancel(queue.put(b"second", key="zoë"))
    assert not left_over(shop.db)


def test_other_keys_and_other_views_are_apart(shop):
    queues = [Queue(shop.db.view(tenant, "json"), "q/") for tenant in ("a/", "b/")]
    for queue in 2 * queues:
        for key in ("", "k", "k-", 100_000 * "k"):
            queue.put([1], key=key)
    assert [(len(queue), queue.claim(0).data) for queue in queues] == 2 * [(4, [1])]


def test_a_dead_letter_frees_its_key_and_is_revived_only_while_that_is_free(shop, queue):
    dead = queue.put(b"a", key="k")
    use_up(queue)
    other = queue.put(b"b", key="k")
    assert (queue.revive(dead), list(queue.dead_letters())) == (False, [(dead, b"a")])
    assert queue.cancel(other)
    assert [queue.revive(dead), queue.revive(dead), queue.put(b"c", key="k")] == [True, False, dead]
    use_up(queue)
    assert queue.discard(dead)
    assert not left_over(shop.db)


def test_a_late_worker_leaves_the_next_job_of_its_key_alone(shop, queue):
    queue.put(b"a", key="k")
    late = queue.claim(0)
    shop.now_s += 11
    queue.claim(0).done()
    second = queue.put(b"b", key="k")
    with pytest.raises(LeaseLostError), shop.db.transaction() as txn:
        late.done(txn=txn)
    late.done()
    assert (queue.put(b"c", key="k"), queue.claim(0).data) == (second, b"b")


@KINDS
def test_a_transaction_ends_a_job_and_puts_the_next_of_its_key(shop, queue, options):
    queue.put(b"1", key="k")
    job = queue.claim(0)
    with contextlib.suppress(KeyError), shop.db.transaction(**options) as txn:
        job.done(txn=txn)
        queue.put(b"never", key="k", txn=txn)
        raise KeyError
    with shop.db.transaction(**options) as txn:
        assert queue.put(b"too early", key="k", txn=txn) == job.id
        job.done(txn=txn)
        assert queue.put(b"2", key="k", txn=txn) == queue.put(b"3", key="k", txn=txn) != job.id
    assert (len(queue), queue.claim(0).data) == (1, b"2")


@pytest.mark.parametrize("options", [{}, {"isolation": "snapshot"}, {"pessimistic": True, "isolation": "snapshot"}])
def test_of_two_puts_that_race_only_one_adds_a_job(shop, queue, options):
    with contextlib.suppress(ConflictError), shop.db.transaction(**options) as txn:
        txn.get(b"order")
        queue.put(b"quick", key="k")
        queue.put(b"slow", key="k", txn=txn)
    assert (len(queue), queue.claim(0).data) == (1, b"quick")


@pytest.mark.parametrize("isolation", ["serializable", "snapshot"])
def test_a_put_that_adds_nothing_commits_only_while_the_job_exists(shop, queue, isolation):
    queue.put(b"a", key="k")
    early, other, late = transactions = [shop.db.transaction(isolation=isolation) for _ in range(3)]
    for number, txn in enumerate(transactions):
        txn.put(b"order/%d" % number, b"new")
        queue.put(b"b", key="k", txn=txn)
    job = queue.claim(0)
    early.commit()
    other.commit()
    job.done()
    with pytest.raises(ConflictError):
        late.commit()


@pytest.mark.parametrize("is_joined", [False, True])
@pytest.mark.parametrize("own_clock_s", [-3600, 3600])
def test_a_time_counts_by_the_clock_of_the_cluster(shop, queue, monkeypatch, is_joined, own_clock_s):
    monkeypatch.setattr(time, "time", lambda: shop.now_s + own_clock_s)
    with shop.db.transaction() if is_joined else contextlib.nullcontext() as txn:
        queue.put(b"later", at=moment(shop.now_s + 100), txn=txn)
        assert queue.cancel(queue.put(b"never", at=moment(shop.now_s + 50), txn=txn), txn=txn)
        shop.now_s += 30
    shop.now_s += 69.9
    assert queue.claim(0) is None
    shop.now_s += 0.1
    assert queue.claim(0).data == b"later"


def test_a_time_allows_for_timestamps_that_are_ahead_of_the_clock(shop, queue, monkeypatch):
    news = shop.db._operations.core().local.pd_news
    monkeypatch.setattr(type(news), "offset", Offset(3_600_000, int(shop.now_s * 1000)))
    queue.put(b"a", at=moment(shop.now_s + 1))
    shop.now_s += 3600
    assert queue.claim(0) is None
    shop.now_s += 1
    assert queue.claim(0)


def test_a_time_in_the_past_means_now(rig, monkeypatch):
    monkeypatch.setattr(time, "time", lambda: rig.now_s)
    queue = Queue(rig.db, b"q/")
    assert queue.claim(0) is None
    queue.put(b"later", at=moment(rig.now_s + 10))
    for past in (moment(rig.now_s - 500), datetime.min.replace(tzinfo=UTC)):
        queue.put(b"past", at=past)
        assert Queue(rig.db, b"q/").claim(0).data == b"past"
    assert queue.claim(0) is None
    rig.now_s += 11
    assert queue.claim(0).data == b"later"


@pytest.mark.parametrize(
    ("given", "error", "text"),
    [
        ({"at": datetime(2030, 1, 1)}, ValueError, "time zone"),
        ({"at": 1_900_000_000}, TypeError, "must be a datetime"),
        ({"at": moment(0), "delay": 1}, ValueError, "either"),
        ({"at": datetime.max.replace(tzinfo=UTC)}, ValueError, "10 years"),
        ({"key": 7}, TypeError, "key"),
    ],
)
def test_a_doubtful_time_or_key_is_refused(shop, queue, given, error, text):
    with pytest.raises(error, match=text):
        queue.put(b"a", **given)
    assert not shop.db.count(prefix=b"q/")


def test_raw_data_refuses_a_key():
    with MemoryClient() as db, pytest.raises(TypeError, match="has no key: give it a database"):
        Queue(db, b"q/").put(b"a", key="k")


@pytest.mark.parametrize("who", ["producer", "worker"])
def test_an_object_without_a_limit_keeps_that_of_the_queue(rig, who):
    script, named = Queue(rig.db, b"q/"), Queue(rig.db, b"q/", tries_max=12)
    script.put(b"a")
    assert use_up(script) == 5
    if who == "worker":
        named.claim(0)
    (named if who == "producer" else script).put(b"b")
    assert use_up(script) == 12


def test_a_put_in_a_transaction_stores_the_limit(shop):
    shop.db.run_transaction(lambda txn: Queue(shop.db, b"q/", tries_max=7).put(b"a", txn=txn))
    assert use_up(Queue(shop.db, b"q/")) == 7


@KINDS
@pytest.mark.parametrize("call", ["count", "delete_range"])
def test_storing_the_limit_does_not_disturb_a_transaction_that_covers_the_queue(shop, options, call):
    Queue(shop.db, b"tenant/q/", tries_max=2).claim(0)
    with shop.db.transaction(**options) as txn:
        getattr(txn, call)(prefix=b"tenant/")
        Queue(shop.db, b"tenant/q/", tries_max=7).put(b"b", txn=txn)
    assert use_up(Queue(shop.db, b"tenant/q/")) == 7


def test_transactions_do_not_conflict_over_the_limit(shop):
    with shop.db.transaction() as one, shop.db.transaction() as other:
        for txn in one, other:
            txn.get(b"user")
            Queue(shop.db, b"q/", tries_max=7).put(b"a", txn=txn)
    assert len(Queue(shop.db, b"q/")) == 2


def test_the_limit_of_a_new_release_holds_for_the_former_workers_too(rig):
    former = Queue(rig.db, b"q/", tries_max=2)
    former.put(b"a")
    Queue(rig.db, b"q/", tries_max=4).claim(0).retry()
    assert use_up(former) == 3


def test_rows_of_a_later_format_are_refused(shop, queue):
    queue.put(b"a", key="k")
    shop.db.put_many(dict.fromkeys([*shop.db.keys(b"q/key/"), b"q/tries-max"], b"2 new"))
    for call in (lambda: queue.put(b"b", key="k"), Queue(shop.db, b"q/", tries_max=3).claim):
        with pytest.raises(NotSupportedError, match="later release"):
            call()
