"""A busy client leases a key that its commits depend on. That saves requests, and lets no stale commit pass."""

from itertools import count

import pytest

from flaredb.client.core.steps import AskTxnStore
from flaredb.client.core.txn.reads.read_leases import WINDOW_MS
from flaredb.client.core.txn.resolving.old_locks import finish_old_locks
from flaredb.client.core.txn.single_calls import repeated
from flaredb.client.txn.participation import Participation
from flaredb.errors import ConflictError
from flaredb.txn.commands import Prewrite, ResolveLock
from flaredb.txn.read_leases import LEASE_MS, last_ts_of, lease_request
from flaredb.txn.rows import encode_key
from tests.client.driving import region
from tests.client.stepping import Stepped

KEY = b"definition"
ROWS = count()


def insert(client, keys=(b"entry", b"row"), reads=False, value=b"1"):
    """The transaction and the plan of a table's write. The first of the usual keys is in the region of KEY."""
    txn, number = client.transaction(), next(ROWS)
    joined, names = Participation(client.txns, txn.txn, None), [b"%b%d" % (key, number) for key in keys]
    joined.make_one_call()

    def plan():
        if reads:
            assert (yield from txn.get_many([KEY, names[-1]])) == [value, None]
        else:
            joined.require_value(names[-1], None)
        joined.require_value(KEY, value, is_stable=True)
        yield from txn.put_many(dict.fromkeys(names, b"v"))
        yield from txn.commit()

    return txn.txn, plan()


def requests_of(client, plan):
    sent = []

    def note(step):
        sent.append(type(step.command).__name__ if isinstance(step, AskTxnStore) else type(step).__name__)
        return client.apply(step)

    client.result(client.run(plan), note)
    return sent


def keep_busy(client, duration_ms, pause_ms=20, **how):
    sent = []
    for _ in range(duration_ms // pause_ms):
        sent += requests_of(client, insert(client, **how)[1])
        client.pass_time(pause_ms)
    return sent


@pytest.fixture
def client():
    client = Stepped()
    client.write({KEY: b"1"})
    return client


@pytest.fixture
def holder(client):
    keep_busy(client, LEASE_MS + 100)
    assert [lock.key for lock in client.locks()] == [KEY]
    return client


@pytest.mark.thorough
@pytest.mark.parametrize(
    ("how", "expected"),
    [
        ({}, "AskTimestamp Prewrite Prewrite Commit Commit"),
        ({"keys": [b"row"]}, "AskTimestamp ConditionalWrite"),
        ({"keys": [b"row"], "reads": True}, "AskTimestamp KvGet ConditionalWrite"),
    ],
)
def test_a_commit_under_a_lease_does_not_read_the_key(holder, how, expected):
    assert requests_of(holder, insert(holder, **how)[1]) == expected.split()


@pytest.mark.thorough
def test_the_region_of_the_key_gets_requests_by_time_and_not_by_commits(holder):
    sent = keep_busy(holder, 4 * LEASE_MS, pause_ms=5, keys=[b"row"])
    assert sent.count("ConditionalWrite") == 4 * LEASE_MS // 5
    assert 4 <= sent.count("LockRange") == sent.count("KvGet") / 2 <= 6
    assert len(holder.locks()) <= 2


@pytest.mark.parametrize("how", [{"pause_ms": 900}, {"keys": [b"entry"]}], ids=["rare commits", "one region"])
def test_a_lease_is_taken_only_where_it_pays(client, how):
    assert "LockRange" not in keep_busy(client, 3 * LEASE_MS, **how)


def test_an_idle_client_leaves_no_lock(holder):
    holder.serve_for(3 * LEASE_MS)
    assert not holder.locks()


@pytest.mark.parametrize("is_forced", [False, True])
def test_a_change_commits_after_the_lease_even_if_its_lock_is_rolled_back(holder, is_forced):
    other, last_ts = Stepped(holder), holder.txns.local.leases.by_key[KEY].known.last_ts
    if is_forced:
        other.do(finish_old_locks(other.txns, holder.rows.timestamp(), 1_000))
    txn = other.transaction()
    other.do(txn.put(KEY, b"2"))
    other.do(txn.commit())
    assert txn.txn.commit_ts > last_ts
    with pytest.raises(ConflictError, match="has changed"):
        holder.do(insert(holder)[1])


@pytest.mark.thorough
@pytest.mark.parametrize("keys", [[b"row"], [b"entry", b"row"]])
@pytest.mark.parametrize("has_changed", [False, True])
def test_a_commit_that_comes_after_the_lease_checks_the_key(holder, keys, has_changed):
    (txn, plan), other, delayed = insert(holder, keys), Stepped(holder), []

    def delay(step):
        if isinstance(getattr(step, "command", None), Prewrite) and not delayed:
            delayed.append(step)
            other.pass_time(LEASE_MS + 1)
            other.write({KEY if has_changed else b"other": b"2"})
        return holder.apply(step)

    answer = holder.run(plan)
    if has_changed:
        with pytest.raises(ConflictError, match="has changed"):
            holder.result(answer, delay)
    else:
        holder.result(answer, delay)
    assert txn.attempt.leased == (KEY,)
    assert bool(txn.commit_ts) != has_changed


def test_a_snapshot_from_before_the_lease_reads_the_store(client):
    old = client.transaction()
    client.do(old.open_snapshot())
    client.write({KEY: b"2"})
    keep_busy(client, LEASE_MS, value=b"2")
    assert client.txns.local.leases.by_key[KEY].known.value == b"2"
    assert client.do(old.get(KEY)) == b"1"


def test_no_lease_is_granted_beside_a_lock_on_the_key(client):
    changer = Stepped(client)
    changer.do(changer.transaction(pessimistic=True).lock([KEY]))
    assert "LockRange" in keep_busy(client, LEASE_MS)
    assert client.txns.local.leases.by_key[KEY].known is None
    assert len(client.locks()) == 1


def test_the_end_of_one_lease_removes_those_of_all_dead_clients(client):
    for _ in range(20):
        assert not client.rows.answer(lease_request(KEY, ts := client.rows.timestamp())).errors
    sent = requests_of(client, client.calls.put(KEY, b"2", None, None, None, None))
    assert client.rows.timestamp() > last_ts_of(ts)
    assert sent.count("PessimisticRollback") == 1
    assert not client.locks()


def test_resolving_a_whole_region_ends_beside_a_lease(holder):
    (lock,) = holder.locks()
    holder.rows.answer(ResolveLock({lock.start_ts: 0}, []))
    assert holder.locks() == [lock]


def test_an_insert_across_regions_finds_an_existing_row_without_a_read(holder):
    txn = holder.transaction()
    holder.write({b"row": b"old"})
    Participation(holder.txns, txn.txn, None).require_value(b"row", None)
    holder.do(txn.put_many({b"entry": b"", b"row": b"new"}))
    with pytest.raises(ConflictError, match="has changed"):
        holder.do(txn.commit())
    assert holder.stored()[b"row"] == b"old"
    assert b"entry" not in holder.stored()


@pytest.mark.parametrize("lost_on", [[b"row1", b"row2", b"row3"], [KEY, b"row1"]], ids=["three rows", "key and row"])
def test_a_writer_that_takes_retry_locks_does_not_wait_for_leases(holder, lost_on):
    writer, losses = Stepped(holder), list(lost_on)

    def work(txn):
        yield from txn.get_many([KEY, b"row1", b"row2", b"row3"])
        Participation(writer.txns, txn.txn, None).require_value(KEY, b"1", is_stable=True)
        yield from txn.put(b"row9", b"v")
        if losses:
            raise ConflictError("lost", key=losses.pop(0))

    began_ms = writer.script.now_ms
    writer.do(repeated(writer.txns, work, 0.5, then_locks=False))
    assert writer.script.now_ms - began_ms < LEASE_MS / 10


def test_a_key_at_the_very_end_of_its_region_gets_no_lease(monkeypatch, caplog):
    bound = encode_key(KEY + b"\x00")
    monkeypatch.setattr("tests.client.stepping.HALVES", (region(1, b"", bound), region(2, bound, b"")))
    client = Stepped()
    client.write({KEY: b"1"})
    assert "LockRange" not in keep_busy(client, WINDOW_MS)
    assert not caplog.records
