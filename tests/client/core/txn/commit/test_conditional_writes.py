"""Common writes take one request to a store, do what a transaction would, and apply once whatever is lost."""

from copy import deepcopy
from dataclasses import dataclass
from random import Random

import pytest

import flaredb
from flaredb.errors import ConflictError, KeyExistsError, RequestRefusedError, UniqueError
from flaredb.model.outcomes import Cause, Refusal, ResponseLost
from flaredb.recipes import Queue
from flaredb.testing import MemoryDatabase
from flaredb.testing.memory_txn import MemoryTransactions
from flaredb.txn.answers import Abort, PrewriteAnswer
from flaredb.txn.clauses import WRITTEN_ROWS_MAX
from flaredb.txn.commands import ConditionalWrite
from tests.client.core.txn.cluster.test_expiry import Clock
from tests.client.core.txn.test_plans import Interrupted

LOST = ResponseLost("the test says so")
ONE_WRITE = ["timestamp", "ConditionalWrite"]
ONE_READ = ["KvGet", "timestamp"]
"""The store takes this timestamp."""


@dataclass
class Order:
    id: int
    slug: str
    customer: int = 0


def open_database(clock):
    """Its time stands still, and it knows the features of its store."""
    store = Interrupted()
    store._txns = MemoryTransactions(clock)
    db = MemoryDatabase(store)
    db._client._core.now_ms = lambda: int(clock.now * 1000)
    db.put_many({b"a": b"1", b"b": b"1"})
    return db


@pytest.fixture
def db():
    with open_database(Clock()) as opened:
        yield opened


def requests_of(db, call):
    sent, timestamp = [], db.store._txns.timestamp
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(db.store, "before", lambda command: sent.append(type(command).__name__))
        patch.setattr(db.store._txns, "timestamp", lambda: sent.append("timestamp") or timestamp())
        call()
    return sent


def at_next_write(db, happen):
    def before(command):
        if isinstance(command, ConditionalWrite):
            db.store.before = lambda _command: None
            return happen(deepcopy(command))
        return None

    db.store.before = before


CALLS = {
    "put": lambda db: db.put(b"a", b"7"),
    "put with ttl": lambda db: db.put(b"a", b"3", ttl=2),
    "long put": lambda db: db.put(b"a", b"x" * 300),
    "put_many": lambda db: db.put_many({b"a": b"1", b"b": b"2"}, ttl=3),
    "delete": lambda db: db.delete(b"a"),
    "increment": lambda db: db.increment(b"a", ttl=2),
    "add": lambda db: db.add(b"a", 2, ttl=4),
    "maximum": lambda db: db.maximum(b"a", 2),
    "append": lambda db: db.append(b"a", b"0"),
    "swap": lambda db: db.compare_and_swap(b"a", b"1", b"2", ttl=5),
    "swap to none": lambda db: db.compare_and_swap(b"a", b"1", None),
    "swap from none": lambda db: db.compare_and_swap(b"a", None, b""),
    "get_and_delete": lambda db: db.get_and_delete(b"a"),
    "expire": lambda db: db.expire(b"a", 3),
    "persist": lambda db: db.persist(b"a"),
}


@pytest.mark.parametrize("name", CALLS)
def test_a_single_call_is_one_request(db, name):
    assert requests_of(db, lambda: CALLS[name](db)) == ONE_WRITE


@pytest.mark.thorough
def test_the_leader_does_what_a_transaction_does():
    clock, rng = Clock(), Random(1)
    calls = [*CALLS.values(), lambda db: db.delete_range(b"a", b"c")]

    def outcome(db, call):
        try:
            result = call(db)
        except RequestRefusedError as error:
            result = str(error)
        return result, db.get(b"a"), db.ttl(b"a")

    with open_database(clock) as short, open_database(clock) as general:
        general._operations.core().has_conditional_writes = False
        short._operations.core().small_range_keys = 0
        for call in rng.choices(calls, k=600):
            clock.now += rng.choice((0, 0, 1, 2))
            assert outcome(short, call) == outcome(general, call)


@pytest.mark.parametrize("name", ["increment", "append", "swap", "swap to none", "get_and_delete", "put", "add"])
def test_a_repeated_request_applies_once_and_has_the_same_result(db, name):
    def lose_response(command):
        db.store._txns.answer(command)
        MemoryDatabase(db.store).put(b"a", b"100")
        return LOST

    at_next_write(db, lose_response)
    assert CALLS[name](db) == CALLS[name](open_database(Clock()))
    assert db.get(b"a") == b"100"


def test_a_swap_that_was_reported_as_failed_cannot_arrive_late(db):
    delayed = []
    at_next_write(db, lambda command: delayed.append(command) or LOST)
    assert not db.compare_and_swap(b"a", b"2", b"late")
    db.put(b"a", b"2")
    assert db.store._txns.answer(*delayed).is_cancelled
    assert db.get(b"a") == b"2"


def test_a_call_that_meets_a_lock_takes_none_itself(db):
    sent = []
    with MemoryDatabase(db.store) as other, other.transaction(pessimistic=True) as holder:
        holder.put(b"a", b"10")
        assert not db.compare_and_swap(b"a", None, b"needs no lock")

        def before(command):
            sent.append(type(command).__name__)
            if sent[-1] == "ConditionalWrite" and len(sent) > 1:
                holder.commit()

        db.store.before = before
        assert db.increment(b"a") == 11
    assert "PessimisticLock" not in sent


def test_a_store_that_refuses_it_gets_the_general_commit(db):
    at_next_write(db, lambda _: PrewriteAnswer([Abort("assertion level 100 does not exist here")]))
    assert db.increment(b"a") == 2


@pytest.mark.parametrize("changed", [None, b"b", b"r/new"])
def test_checked_reads_are_conditions_of_the_same_request(db, changed):
    with db.transaction() as txn:
        assert (txn.get(b"b"), list(txn.scan(prefix=b"r/"))) == (b"1", [])
        txn.put(b"a", b"2")
        if changed:
            db.put(changed, b"2")
            with pytest.raises(ConflictError, match=r"changed since this transaction (read|scanned)"):
                txn.commit()
        else:
            assert requests_of(db, txn.commit) == ONE_WRITE
    assert db.get(b"a") == (b"1" if changed else b"2")


def orders_in(db, **indexes):
    table = db.table("orders", Order, key=("id",), indexes=indexes)
    table.build_indexes()
    table.put(Order(0, "zero"))
    table.put(Order(1, "one"))
    return table


def test_an_insert_reads_nothing_and_still_refuses_duplicates(db):
    table = orders_in(db, slug=flaredb.Unique("slug"), by=("customer",))
    assert requests_of(db, lambda: table.insert(Order(2, "two"))) == ONE_WRITE
    with pytest.raises(UniqueError):
        table.insert(Order(3, "two"))
    with pytest.raises(KeyExistsError, match="already has a row"):
        table.insert(Order(2, "other"))
    assert [order.slug for order in table.index("slug").scan()] == ["one", "two", "zero"]


@pytest.mark.parametrize("is_conditional", [False, True])
def test_a_wrong_assumption_leaves_no_index_wrong(db, is_conditional):
    db._operations.core().has_conditional_writes = is_conditional
    table = orders_in(db)
    newer = orders_in(db, slug=flaredb.Unique("slug"))
    for number in range(2, 9):
        table.insert(Order(number, f"s{number}"))
    table.put(Order(8, "replaced"))
    assert sorted(order.id for order in newer.index("slug").scan()) == list(range(9))
    table.insert(Order(9, "s8"))


@pytest.mark.parametrize("is_own", [False, True])
def test_a_job_takes_three_writes(db, monkeypatch, is_own):
    monkeypatch.setattr("flaredb._sync.recipes.database_claims.SWEEP_S", 3_600)
    jobs = Queue(db, b"jobs/")
    producer = jobs if is_own else Queue(db, b"jobs/")

    def work():
        producer.put(b"data")
        jobs.claim(0).done()

    work()
    assert requests_of(db, work) == 3 * ONE_WRITE


def load_of(count):
    return {b"load/%d" % number: b"v" for number in range(count)}


@pytest.mark.thorough
@pytest.mark.parametrize(("chosen", "keys_max"), [({}, WRITTEN_ROWS_MAX), ({"batch_keys_max": 512}, 512)])
def test_a_load_is_one_request_up_to_a_limit(db, chosen, keys_max):
    db._operations.core().options = deepcopy(flaredb.ClientOptions(**chosen))
    assert requests_of(db, lambda: db.put_many(load_of(keys_max))) == ONE_WRITE
    assert db.count(prefix=b"load/") == keys_max
    assert requests_of(db, lambda: db.put_many(load_of(keys_max + 1))).count("Prewrite") == keys_max // 512 + 1


def test_a_higher_limit_of_the_program_causes_no_write_that_the_leader_must_decline(db):
    db._operations.core().options = flaredb.ClientOptions(batch_keys_max=2 * WRITTEN_ROWS_MAX)
    assert "ConditionalWrite" not in requests_of(db, lambda: db.put_many(load_of(WRITTEN_ROWS_MAX + 1)))
    assert db.count(prefix=b"load/") == WRITTEN_ROWS_MAX + 1


@pytest.mark.parametrize("more", [0, 1])
def test_a_key_that_a_load_overwrites_counts_twice(db, more):
    db.put_many(load_of(WRITTEN_ROWS_MAX // 2))
    rows = dict.fromkeys(load_of(WRITTEN_ROWS_MAX // 2 + more), b"new")
    sent = requests_of(db, lambda: db.put_many(rows))
    assert (sent.count("ConditionalWrite"), sent.count("Prewrite")) == (1, 4 * more)
    assert dict(db.scan(prefix=b"load/")) == rows


@pytest.mark.thorough
def test_a_repeated_load_is_not_declined_for_its_own_versions(db):
    answers = []

    def lose_response(command):
        answers.extend(db.store._txns.answer(deepcopy(command)) for _ in range(2))
        return LOST

    at_next_write(db, lose_response)
    db.put_many(load_of(WRITTEN_ROWS_MAX))
    assert answers[0].one_pc_commit_ts == answers[1].one_pc_commit_ts > 0
    assert db.count(prefix=b"load/") == WRITTEN_ROWS_MAX


def test_the_load_of_a_table_is_one_write(db):
    table = orders_in(db, slug=flaredb.Unique("slug"))
    sent = requests_of(db, lambda: table.put_many(Order(number, f"s{number}") for number in range(10, 400)))
    assert (sent[-1], sent.count("Prewrite")) == ("ConditionalWrite", 0)
    assert table.index("slug").count() == table.count() >= 390


def test_a_load_that_meets_a_lock_goes_on_in_batches(db):
    holder, sent = db.transaction(pessimistic=True), []
    holder.lock(b"load/7")

    def release_after_the_first_request(command):
        sent.append(type(command).__name__)
        if len(sent) == 2:
            holder.rollback()

    db.store.before = release_after_the_first_request
    db.put_many(load_of(600))
    assert (sent.count("ConditionalWrite"), sent.count("Prewrite"), db.count(prefix=b"load/")) == (1, 2, 600)


def test_a_load_that_no_log_entry_holds_is_sent_in_batches(db):
    at_next_write(db, lambda _command: Refusal(Cause.RAFT_ENTRY_TOO_LARGE, "too large"))
    db.put_many(load_of(600))
    assert db.count(prefix=b"load/") == 600


def test_a_view_of_bytes_exchanges_by_one_write(db):
    view, found = db.view(b"", flaredb.codecs.binary()), []
    assert requests_of(db, lambda: found.append(view.get_and_set(b"a", b"2", ttl=5))) == ONE_WRITE
    assert db.ttl(b"a") == pytest.approx(5)
    assert requests_of(db, lambda: found.append(view.get_and_delete(b"a"))) == ONE_WRITE
    assert (found, db.get(b"a")) == ([b"1", b"2"], None)


def test_a_view_creates_a_list_without_reading_twice(db):
    view = db.view("v/", "json")
    view.get("list")
    assert requests_of(db, lambda: view.append("list", [1], ttl=5)) == [*ONE_READ, *ONE_WRITE]
    view.append("list", [2], ttl=50)
    assert (view.get("list"), view.ttl("list")) == ([1, 2], pytest.approx(5))


@pytest.mark.parametrize("ttl", [None, 60])
def test_a_views_update_reads_once_and_writes_once(db, ttl):
    view = db.view("v/", "json")
    view.put("k", 0, ttl=ttl)
    assert requests_of(db, lambda: view.update("k", lambda old: old + 1)) == ONE_READ + ONE_WRITE
