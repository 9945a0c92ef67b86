"""Calls on a store that behaves as TiKV 8.5 does: they do what they say, or raise NotSupportedError."""

import math

import pytest

from flaredb.client.core.steps import AskStore, Wait
from flaredb.client.core.txn.state.key_errors import error_of
from flaredb.errors import NotSupportedError, TtlNotEnabledError
from flaredb.model.commands import COMPARE_AND_SWAP, MODIFY, PUT_EXPIRING, SWAP_EXPIRING, GetTtl, KeyTtl, Write
from flaredb.model.outcomes import Rejected
from flaredb.testing import MemoryClient
from flaredb.testing.memory import MemoryStore


class LikeTikv(MemoryStore):
    """Has no plugins, and no delete in a swap. Tells ttls in whole seconds, and time passes only by waiting."""

    def __init__(self, enable_ttl):
        self.now_s = 1_000.0
        super().__init__(lambda: self.now_s)
        self.enable_ttl = enable_ttl

    def connect(self):
        db = MemoryClient(self)
        db._core.cluster_id = 1
        db._core.now_ms = lambda: round(self.now_s * 1000)
        return db

    def _drive(self, core, plan, due_ms=None):
        outcome = None
        while True:
            try:
                step = plan.send(outcome)
            except StopIteration as stop:
                return stop.value
            outcome = None if isinstance(step, Wait) else self._outcome(core, step)
            self.now_s += step.duration_ms / 1000 if isinstance(step, Wait) else 0
        yield

    def _outcome(self, core, step):
        command = step.command if isinstance(step, AskStore) else None
        if isinstance(command, GetTtl):
            assert self.enable_ttl, "TiKV's store crashes here"
            found = super()._outcome(core, step)
            return KeyTtl(found.exists, math.ceil(found.left_ms / 1000) * 1000)
        if isinstance(command, Write):
            first = command.operations[0]
            if first[0] == MODIFY:
                return Rejected("Coprocessor plugin is disabled!")
            if first[0] in (PUT_EXPIRING, SWAP_EXPIRING) and first[-1] and not self.enable_ttl:
                return Rejected("ttl is not enabled, but get put request with ttl")
            if first[0] in (COMPARE_AND_SWAP, SWAP_EXPIRING):
                command.operations[0] = (*first[:4], first[4] or b"", *first[5:])
        return super()._outcome(core, step)


@pytest.mark.parametrize("enable_ttl", [False, True])
@pytest.mark.parametrize("call", [lambda db: db.compare_and_swap(b"k", b"v", None), lambda db: db.get_and_delete(b"k")])
def test_no_empty_value_takes_the_place_of_a_delete(call, enable_ttl):
    db = LikeTikv(enable_ttl).connect()
    db.put(b"k", b"v")
    with pytest.raises(NotSupportedError, match="use delete"):
        call(db)
    assert dict(db.scan()) == {b"k": b"v"}


def test_a_store_without_ttls_is_never_asked_for_one():
    db = LikeTikv(enable_ttl=False).connect()
    assert [db.ttl(b"n"), db.increment(b"n"), db.increment(b"n"), db.ttl(b"n")] == [None, 1, 2, math.inf]
    for call in (lambda: db.put(b"k", b"v", ttl=5), lambda: db.expire(b"n", 5), lambda: db.increment(b"m", ttl=5)):
        with pytest.raises(NotSupportedError) as raised:
            call()
        assert isinstance(raised.value, TtlNotEnabledError)
    assert dict(db.scan()) == {b"n": b"2"}


def test_a_busy_counter_expires():
    store = LikeTikv(enable_ttl=True)
    db, counts = store.connect(), []
    for _ in range(40):
        counts.append(db.increment(b"n", ttl=2))
        store.now_s += 0.25
    assert counts == [*range(1, 9)] * 5


def test_a_counter_keeps_a_ttl_that_another_client_has_set():
    store = LikeTikv(enable_ttl=True)
    db, other = store.connect(), store.connect()
    db.increment(b"n", ttl=2)
    other.expire(b"n", 60)
    assert (db.increment(b"n"), db.ttl(b"n")) == (2, 60)
    other.persist(b"n")
    assert (db.increment(b"n"), db.ttl(b"n")) == (3, math.inf)


def test_an_exchange_for_the_same_value_sets_the_ttl():
    db = LikeTikv(enable_ttl=True).connect()
    db.put(b"k", b"v", ttl=5)
    assert (db.get_and_set(b"k", b"v", ttl=60), db.ttl(b"k")) == (b"v", 60)
    assert (db.get_and_set(b"k", b"v"), db.ttl(b"k")) == (b"v", math.inf)


def test_transactions_on_a_cluster_with_ttls():
    class Abort:
        text = "Error(ApiVersionNotMatched { cmd: prewrite, storage_api_version: V1ttl, req_api_version: V1 })"

    error = error_of(Abort(), b"k")
    assert isinstance(error, NotSupportedError)
    assert "enable-ttl" in str(error)
