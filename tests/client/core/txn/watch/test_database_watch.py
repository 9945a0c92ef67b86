"""Watches of a database: every commit, in commit order, none missing and none twice."""

import asyncio
import gc
import random
import time
from contextlib import suppress

import pytest

import flaredb
from flaredb.client.core.txn.events import encode_position
from flaredb.client.core.txn.shared.loop_state import PdNews
from flaredb.client.txn.cores import txn_core
from flaredb.testing import AsyncMemoryClient, AsyncMemoryDatabase, MemoryClient, MemoryDatabase, MemoryStore
from flaredb.txn import feed
from flaredb.txn.commands import Commit, Mutation, Op, Prewrite
from tests.client.core.txn.resolving.test_dead_clients import ASYNC, KEYS, TWO_PHASES, Clock, Dies, run_until
from tests.patience import HANG_S


def take(watch, count):
    events = [watch.next(HANG_S) for _ in range(count)]
    assert watch.next(0.01) is None
    return events


def pairs(events):
    return [(event.key, event.value) for event in events]


def commit(db, changes, **named):
    with db.transaction(**named) as txn:
        for key, value in changes.items():
            txn.delete(key) if value is None else txn.put(key, value)
    return txn.commit_ts


class WatchBehaviour:
    def test_events_come_in_commit_order_with_old_values(self, db):
        db.put(b"A", b"before")
        watch = db.watch(old_values=True)
        first = commit(db, {b"Z": b"1", b"A": bytes(300)})
        second = commit(db, {b"Z": None, b"absent": None}, pessimistic=True)
        db.put(b"B", b"")
        events = take(watch, 4)
        assert pairs(events) == [(b"A", bytes(300)), (b"Z", b"1"), (b"Z", None), (b"B", b"")]
        assert [event.old_value for event in events] == [b"before", None, b"1", None]
        assert [event.commit_ts for event in events[:3]] == [first, first, second]

    def test_only_its_range_and_nothing_that_was_rolled_back(self, db):
        watch = db.watch(prefix=b"order/")
        txn = db.transaction(pessimistic=True)
        txn.put(b"order/0", b"never")
        txn.rollback()
        commit(db, {b"order": b"", b"order/1": b"tea", b"order0": b""})
        assert pairs(take(watch, 1)) == [(b"order/1", b"tea")]

    def test_it_begins_exactly_behind_a_snapshot(self, db):
        db.put(b"A", b"1")
        with db.snapshot() as snapshot:
            db.put(b"A", b"2")
            commit(db, {b"A": None, b"Z": b"3"})
            assert list(snapshot.scan()) == [(b"A", b"1")]
        for after in (snapshot, snapshot.ts):
            assert pairs(take(db.watch(after=after), 3)) == [(b"A", b"2"), (b"A", None), (b"Z", b"3")]

    def test_a_revision_goes_on_in_the_middle_of_a_transaction(self, db):
        watch = db.watch()
        revisions = [watch.revision]
        commit(db, {b"A": b"1", b"M": b"1", b"Z": b"1"})
        db.put(b"B", b"2")
        events = take(watch, 4)
        for done, revision in enumerate([*revisions, *(event.revision for event in events)]):
            assert pairs(take(db.watch(after=revision), 4 - done)) == pairs(events[done:])
        assert db.watch(after=watch.revision).next(0.01) is None

    def test_whole_transactions_however_large(self, db):
        watch = db.watch()
        large = {b"%c%04d" % (letter, n): b"v" for letter in b"AZ" for n in range(700)}
        times = [commit(db, large), commit(db, {b"B": b"", b"Y": b""})]
        assert watch.next(HANG_S).key == b"A0000"
        rest, small = watch.next_transaction(HANG_S), next(watch.transactions())
        assert [event.key for event in rest.events] == list(large)[1:]
        assert [rest.commit_ts, small.commit_ts] == times
        assert pairs(small.events) == [(b"B", b""), (b"Y", b"")]
        assert db.watch(after=small.revision).next_transaction(0.01) is None

    def test_an_open_pessimistic_transaction_does_not_hold_it_up(self, db):
        watch = db.watch()
        with db.transaction(pessimistic=True) as txn:
            txn.put(b"A", b"late")
            db.put(b"B", b"early")
            assert pairs(take(watch, 1)) == [(b"B", b"early")]
        assert pairs(take(watch, 1)) == [(b"A", b"late")]

    def test_values_expire(self, db):
        with db.snapshot() as snapshot:
            db.put(b"kept", b"1", ttl=900)
            db.put(b"A", b"2", ttl=0.5)
        kept, put, gone = take(db.watch(after=snapshot, old_values=True), 3)
        assert kept.expires_at == pytest.approx(time.time() + 900, abs=HANG_S)
        assert (gone.key, gone.value, gone.old_value, gone.expired) == (b"A", None, b"2", True)
        assert (gone.commit_ts >> 18) / 1000 == put.expires_at

    def test_wrong_arguments(self, db):
        raw = MemoryClient().watch().revision
        for after in (raw, "?", "é", 0, -1, db.snapshot(), 1 << 62):
            with pytest.raises(ValueError, match=r"revision|timestamp"):
                db.watch(after=after)
        with pytest.raises(TypeError, match="after must be"):
            db.watch(after=b"revision")
        with pytest.raises(ValueError, match="empty"):
            db.watch(b"b", b"a")


class TestMemory(WatchBehaviour):
    @pytest.fixture
    def db(self):
        with MemoryDatabase() as db:
            yield db


@pytest.mark.process
class TestCluster(WatchBehaviour):
    @pytest.fixture
    def db(self, shared_cluster):
        with flaredb.open(shared_cluster.url, timeout=HANG_S) as db:
            db.delete_range(everything=True)
            yield db
            db.delete_range(everything=True)

    def test_resuming_can_be_the_first_call_of_a_client(self, db, shared_cluster):
        with db.watch() as watch:
            db.put_many({b"a": b"1", b"b": b"2"})
            event = watch.next(HANG_S)
        with flaredb.open(shared_cluster.url, timeout=HANG_S) as new:
            assert new.watch(after=event.revision).next(HANG_S).key == b"b"
        foreign = encode_position(event.cluster_id + 1, event.position)
        with (
            flaredb.open(shared_cluster.url, timeout=HANG_S) as new,
            pytest.raises(ValueError, match=f"not of {event.cluster_id}"),
        ):
            new.watch(after=foreign)


async def test_with_asyncio():
    async with AsyncMemoryDatabase() as db, await db.watch() as watch:
        await db.put_many({b"a": b"1", b"b": b"2"})
        await db.put(b"c", b"3")
        assert pairs((await anext(watch.transactions())).events) == [(b"a", b"1"), (b"b", b"2")]
        assert (await anext(watch)).key == b"c"


@pytest.mark.parametrize("kind", [AsyncMemoryDatabase, AsyncMemoryClient])
async def test_a_cancelled_wait_loses_nothing(kind):
    db = kind()
    watch = await db.watch()
    with pytest.raises(TimeoutError):
        await asyncio.wait_for(anext(watch), 0.01)
    assert await watch.next(0.01) is None
    await db.put(b"k", b"v")
    assert (await watch.next(HANG_S)).key == b"k"


@pytest.mark.thorough
@pytest.mark.parametrize("options", [TWO_PHASES, ASYNC], ids=["two phases", "async"])
def test_the_locks_of_a_client_that_died_are_resolved(options):
    outcomes = set()
    for steps in range(3, 12):
        clock = Clock()
        db = MemoryDatabase(MemoryStore(clock))
        watch, dying = db.watch(start=b"m"), MemoryDatabase(db.store, options=options)
        txn = dying.transaction()
        txn.put_many(dict.fromkeys(KEYS, b"new"))
        with suppress(Dies):
            run_until(dying, txn._operations.commit(), steps)
        clock.ahead_s += 60
        db.put(b"zz", b"last")
        seen = []
        while (event := watch.next(HANG_S)).key != b"zz":
            seen.append((event.key, event.value))
        assert seen == list(db.scan(b"m", b"zz"))
        outcomes.add(len(seen))
    assert outcomes == {0, 2}


def test_a_prewritten_lock_of_a_live_client_is_pushed():
    db = MemoryDatabase(MemoryStore(lambda: 1e9))  # no lock expires
    watch, txns = db.watch(), db.store._txns
    start_ts = txns.timestamp()
    txns.answer(
        Prewrite([Mutation(Op.PUT, key, b"slow") for key in (b"a", b"b")], b"a", start_ts, 3000, 2, start_ts + 1)
    )
    early_ts = txns.timestamp()
    db.put(b"c", b"quick")
    assert pairs(take(watch, 1)) == [(b"c", b"quick")]
    assert txns.answer(Commit([b"a"], start_ts, early_ts)).error is not None
    assert txns.answer(Commit([b"a"], start_ts, txns.timestamp())).error is None
    assert pairs(take(watch, 2)) == [(b"a", b"slow"), (b"b", b"slow")]


@pytest.mark.thorough
@pytest.mark.parametrize("seed", range(6))
def test_a_snapshot_and_its_watch_equal_every_later_snapshot(seed, monkeypatch):
    for name, small in (
        ("ENTRIES_MAX", 8),
        ("FILL_ENTRIES", 2),
        ("PAGE_ROWS", 4),
        ("NARROW_ROWS", 99 * (seed % 2)),
        ("READ_ENTRIES", 3),
    ):
        monkeypatch.setattr(feed, name, small)
    rng, now = random.Random(seed), [1e9]
    db = MemoryDatabase(MemoryStore(lambda: now[0]))
    keys = [b"k%d" % n for n in range(9)]

    def write():
        for _ in range(rng.randrange(40)):
            now[0] += rng.choice((0, 0, 0.5, 1))
            with db.transaction() as txn:
                for key in rng.sample(keys, rng.randint(1, 3)):
                    value, ttl = rng.randbytes(rng.choice((2, 300))), rng.choice((None, 0.5, 3))
                    txn.put(key, value, ttl=ttl) if rng.random() < 0.8 else txn.delete(key)

    write()
    with db.snapshot() as snapshot:
        copy = dict(snapshot.scan())
    write()
    watch = db.watch(after=snapshot, old_values=True)
    for _ in range(4):
        write()
        db.put(b"end", rng.randbytes(8))
        while done := watch.next_transaction(HANG_S):
            for event in done.events:
                assert event.old_value == copy.pop(event.key, None)
                copy |= {} if event.value is None else {event.key: event.value}
            if done.events[0].key == b"end":
                break
            if rng.random() < 0.1:
                watch = db.watch(after=watch.revision, old_values=True)
        assert copy == dict(db.scan())


def test_a_watch_keeps_versions_until_it_is_closed_or_collected():
    db = MemoryDatabase()
    kept = txn_core(db._client._core).kept
    with db.watch():
        dropped = db.watch()
        assert sum(not reader.is_abandoned for reader in kept.values()) == 2
    del dropped
    gc.collect()
    assert all(reader.is_abandoned for reader in kept.values())


@pytest.mark.parametrize("per_second", [1, 10**3, 10**6, 10**9])
def test_a_watch_does_not_begin_after_a_unix_time(per_second):
    with MemoryDatabase() as db, pytest.raises(ValueError, match="is a Unix time in"):
        db.watch(prefix=b"k", after=1_800_000_000 * per_second)


def test_a_watch_is_lost_once_at_a_fork(monkeypatch):
    with MemoryDatabase() as db, db.watch() as running:
        saved, forked_ts = running.revision, commit(db, {b"a": b"1"})
        monkeypatch.setattr(PdNews, "forked_ts", forked_ts)
        with pytest.raises(flaredb.errors.WatchLostError, match="forked"):
            running.next(HANG_S)
        with pytest.raises(flaredb.errors.WatchLostError, match="forked") as lost:
            db.watch(after=saved)
        with db.watch(after=lost.value.revision) as resumed, db.watch() as new:
            db.put(b"b", b"2")
            assert [pairs(take(each, 1)) for each in (running, resumed, new)] == [[(b"b", b"2")]] * 3
