"""A commit of many deletes returns when its locks are gone, so that the next scan need not pass them."""

import pytest

from flaredb.client.core.steps import Background
from flaredb.model.outcomes import Rejected
from flaredb.testing import MemoryDatabase
from flaredb.txn.clauses import WRITTEN_ROWS_MAX
from flaredb.txn.commands import Commit, ScanLock
from tests.client.core.txn.test_plans import Interrupted

KEYS = [b"%04d" % number for number in range(WRITTEN_ROWS_MAX + 1)]


@pytest.mark.thorough
@pytest.mark.parametrize("deletes", [False, True])
def test_only_deletes_are_waited_for(monkeypatch, deletes):
    store = Interrupted()
    monkeypatch.setattr("flaredb.client.core.txn.commit.protocol.Background", lambda _plan: Background(_nothing()))
    with MemoryDatabase(store) as db:
        db.delete_many(KEYS) if deletes else db.put_many(dict.fromkeys(KEYS, b""))
        assert bool(store._txns.answer(ScanLock(2**63)).locks) != deletes


def _nothing():
    yield from ()


@pytest.mark.thorough
def test_the_commit_stands_if_the_rest_fails():
    store = Interrupted()
    with MemoryDatabase(store) as db:
        db.put_many(dict.fromkeys(KEYS, b""))
        store.before = lambda each: Rejected("no") if isinstance(each, Commit) and KEYS[0] not in each.keys else None
        db.delete_many(KEYS)
        store.before = lambda _command: None
        assert db.count() == 0
