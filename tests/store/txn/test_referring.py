"""The deletion of a range keeps what decides transactions, also while they go on."""

from random import Random

import pytest

from flaredb.client.core.limits import ClientOptions
from flaredb.client.core.retry import Core
from flaredb.client.core.txn.resolving import store_resolver
from flaredb.client.core.txn.shared.txn_core import TxnCore
from flaredb.model.commands import TxnDelete, TxnRead
from flaredb.model.errors import StaleCommand
from flaredb.model.orders import TransferLeader
from flaredb.store.messages import RequestsReceived
from flaredb.store.txn import referring
from flaredb.txn import evidence_keys
from flaredb.txn.commands import BatchRollback, CheckSecondaryLocks, CheckTxnStatus, CollectGarbage, ScanLock
from flaredb.txn.doubts import InDoubt
from flaredb.txn.rows import encode_key
from tests.store.txn.rig import KEY, OTHER, Rig, commit, prewrite, write


def deletion():
    return TxnDelete(encode_key(b"a"), encode_key(b"l"), is_guarded=True)


@pytest.fixture
def large(monkeypatch):
    """A rig, and the deletion of a large range that is with the lock resolver."""
    monkeypatch.setattr(evidence_keys, "SMALL_ROWS_MAX", 1)
    rig, command = Rig(), deletion()
    rig.put(b"b", b"c")
    assert isinstance(rig.do(command), InDoubt)
    return rig, command


def test_records_outlive_their_values_until_garbage_collection():
    rig = Rig()
    failed, ts = rig.take_ts(), rig.take_ts()
    rig.do(write(BatchRollback([b"b"], failed)))
    rig.do(prewrite(ts, KEY, value=b"secret" * 100))
    commit_ts = rig.do(commit(ts, rig.take_ts(), KEY)).commit_version
    for _ in range(2):
        assert rig.do(deletion()) is None
    assert rig.read() is None
    assert "secret" not in str(rig.rows(1, "txn-history"))
    assert rig.do(write(CheckTxnStatus(KEY, ts, 0, 0))).commit_version == commit_ts
    assert rig.do(prewrite(failed, b"b")).errors
    rig.do(write(CollectGarbage(rig.take_ts(), [b"b", KEY])))
    rig.run_until(lambda: not rig.rows(1, "txn-history") and not rig.rows(1, "txn-latest"))


def test_a_range_of_a_few_long_values_is_large_too(monkeypatch):
    monkeypatch.setattr(evidence_keys, "SMALL_VALUES_BYTES_MAX", 1_000)
    rig, command = Rig(), deletion()
    rig.put(b"b", b"c", value=bytes(600))
    assert isinstance(rig.do(command), InDoubt)
    assert rig.do(command) is None
    assert (rig.read(b"b"), rig.read(b"c")) == (None, None)


def test_a_commit_during_the_search_keeps_its_record(large):
    rig, command = large
    ts = rig.take_ts()
    rig.do(prewrite(ts, KEY, OTHER))
    commit_ts = rig.do(commit(ts, rig.take_ts(), KEY)).commit_version
    assert rig.do(command) is None
    assert rig.do(write(CheckTxnStatus(KEY, ts, 0, 0))).commit_version == commit_ts
    assert (rig.read(), rig.read(b"b")) == (None, None)


def test_a_lock_from_during_the_search_can_commit_without_its_value(large):
    rig, command = large
    ts = rig.take_ts()
    rig.do(prewrite(ts, KEY, OTHER))
    assert rig.do(command) is None
    assert rig.do(commit(ts, rig.take_ts(), KEY, OTHER)).error is None
    assert (rig.read(), rig.read(OTHER)) == (None, b"v")


def test_a_search_that_took_too_long_is_repeated(large):
    rig, command = large
    store = rig.leader.store
    store.peers[1].txns.expire_searches(store.now_ms + referring.SEARCH_MS)
    assert isinstance(rig.do(command), InDoubt)
    assert rig.read(b"b") == b"v"


@pytest.mark.parametrize("order", [1, -1])
def test_the_store_is_idle_while_a_deletion_and_a_command_wait_for_each_other(order):
    rig = Rig()
    rig.put(KEY)
    txns = rig.leader.store.peers[1].txns
    first, second = [deletion(), prewrite(rig.take_ts(), OTHER)][::order]
    rig.drop = lambda _envelope: True
    rig.ask(first)
    rig.run_until(lambda: txns.in_log)
    waiting = rig.ask(second)
    rig.run_until(lambda: txns.deletions or txns.ready)
    assert not txns.has_work()
    rig.drop = lambda _envelope: False
    assert not isinstance(rig.answered(waiting), Exception)


def test_an_async_commit_survives_if_its_primary_is_locked_after_the_search(large, monkeypatch):
    rig, command = large
    ts = rig.take_ts()
    secondary = prewrite(ts, KEY, use_async_commit=True)
    secondary.command.primary = OTHER
    assert not rig.do(secondary).errors
    store = rig.leader.store
    store.peers[1].txns.expire_searches(store.now_ms + referring.SEARCH_MS)
    doubt = rig.do(command)
    locks = rig.do(TxnRead(ScanLock(rig.take_ts(), b"", b"", 10))).locks
    monkeypatch.setattr(TxnCore, "timestamp", lambda *_: ())
    monkeypatch.setattr(store_resolver, "walk_locks", lambda _core, _ts, _ms, take: take(locks, 0) or ())
    assert not list(store_resolver.LockResolver(TxnCore(Core(ClientOptions(), lambda: 0, Random(1)))).resolve(doubt))
    assert rig.do(prewrite(ts, OTHER, use_async_commit=True, secondaries=[KEY])).min_commit_ts
    assert rig.do(command) is None
    assert [lock.key for lock in rig.do(write(CheckSecondaryLocks([KEY], ts))).locks] == [KEY]


@pytest.mark.parametrize("is_large", [False, True])
@pytest.mark.parametrize("elsewhere", [False, True])
def test_an_attempt_that_its_retry_has_overtaken_deletes_nothing(is_large, elsewhere, monkeypatch):
    monkeypatch.setattr(evidence_keys, "SMALL_ROWS_MAX", 1 if is_large else 100)
    rig, retry = Rig(), deletion()
    first = rig.leader

    def lead(node):
        if node is not rig.leader:
            rig.order(1, TransferLeader((node.store.peers[1].meta,)))
            rig.run_until(lambda: rig.leader_of(1) is node)
            rig.leader = node

    rig.put(b"b", b"c")
    rig.do(prewrite(rig.take_ts(), KEY))
    late = rig.do(deletion()).request
    lead(next(node for node in rig.live() if (node is not first) == elsewhere))
    assert isinstance(rig.do(retry), InDoubt)
    assert rig.do(retry) is None
    rig.put(b"b", value=b"new")
    lead(first)
    first.answers.pop(late.token, None)
    first.inbox.append(RequestsReceived([late]))
    answer = rig.answered(late.token)
    assert rig.read(b"b") == b"new"
    assert type(answer) is StaleCommand
