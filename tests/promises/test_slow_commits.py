"""A commit that is slow is not taken for dead, and sends its values once."""

import asyncio

import pytest

from flaredb.client.core.txn.shared.server_features import ServerFeatures
from flaredb.errors import ConflictError
from flaredb.model.limits import KIB, MIB
from flaredb.recipes.aio.lease import Lease
from flaredb.sim.world import MS, SECOND
from flaredb.txn.commands import Commit, Op, Prewrite, TxnHeartBeat
from tests.promises.rig import Rig, outcome
from tests.promises.slow_link import SlowLink

pytestmark = pytest.mark.thorough


async def read_beside(rig, write, keys):
    """The result of ``write``, and the longest time that a read has taken meanwhile."""
    task, longest_s = asyncio.ensure_future(write), 0
    while not task.done():
        began_s = rig.now_s
        await rig.other.get_many(keys)
        longest_s = max(longest_s, rig.now_s - began_s)
        await asyncio.sleep(0.2)
    return await task, longest_s


def delay_of(key, delay_s):
    return lambda command: delay_s * (isinstance(command, Prewrite) and command.mutations[0].key == key)


@pytest.mark.parametrize(("sizes", "ttl"), [((300, 0), None), ((0, 300), 100), ((1_100, 0), 100), ((900,), None)])
def test_an_upload_outlasts_the_lifetime_of_its_locks(sizes, ttl):
    async def test(rig):
        db, pairs = await rig.open(), {key: bytes(size * KIB) for key, size in zip((b"a", b"z"), sizes, strict=False)}
        link = SlowLink(rig, db, bytes_per_s=40_000)
        await read_beside(rig, db.put_many(pairs, ttl=ttl, timeout=50), [b"a", b"z"])
        assert sum(link.sizes["up"]) == sum(sizes) * KIB
        assert await rig.other.get_dict(pairs) == pairs
        assert not ttl or await rig.other.ttl(b"a") > ttl - 5

    Rig().run(test)


def test_readers_pass_a_large_commit_and_its_requests_form_no_long_queue():
    async def test(rig):
        db = await rig.open()
        link, pairs = SlowLink(rig, db), {b"a": b"", **{b"z%02d" % n: bytes(MIB) for n in range(12)}}
        _, longest_s = await read_beside(rig, db.put_many(pairs, timeout=14), [b"a"])
        assert longest_s < 1
        assert link.longest_queue_s < 4

    Rig().run(test)


@pytest.mark.parametrize("late", [b"a", b"z"])
def test_a_late_async_commit_needs_no_second_phase(late):
    async def test(rig):
        db = await rig.open()
        SlowLink(rig, db).extra_s = delay_of(late, 4.4)

        async def write():
            await db.put_many({b"a": b"1", b"z": b"1"})
            assert Commit not in map(type, db.link.sent)

        db.link.sent.clear()
        await read_beside(rig, write(), [b"a", b"z"])

    Rig().run(test)


@pytest.mark.parametrize("late", [b"a", b"z"])
def test_the_locks_of_a_client_that_dies_in_its_upload_expire(late):
    async def test(rig):
        db = await rig.open()
        link = SlowLink(rig, db)
        link.extra_s = delay_of(late, 30)
        write = asyncio.create_task(db.put_many({b"a": b"1", b"z": b"1"}, timeout=50))
        await asyncio.sleep(10)
        link.is_cut = True
        assert await rig.other.get_many([b"a", b"z"], timeout=3.5) == [None, None]
        write.cancel()

    Rig().run(test)


@pytest.mark.parametrize("kind", ["put", "a new client's put", "with a counter"])
def test_a_dead_clients_locks_end_as_soon_after_a_large_commit(kind, monkeypatch):
    async def test(rig):
        async def write():
            async with db.transaction() as txn:
                await txn.put(b"a", bytes(3 * MIB))
                if kind == "with a counter":
                    await txn.add(b"z")

        with monkeypatch.context() as patch:
            patch.setattr("flaredb.client.core.txn.commit.protocol.LOCK_TTL_MS", 20_000)  # the rig shortens it
            db = await rig.open(timeout=50)
            if kind == "a new client's put":
                db.link.core.features = ServerFeatures()
            db.link.prewrite_delay_s = 50
            async with rig.locked([b"z"]):
                task = asyncio.create_task(write())
                await asyncio.sleep(1.2)
            db.link.steps_left = 0
            assert rig.locks()
            await rig.other.put(b"a", b"1", timeout=3.5)
            task.cancel()

    Rig().run(test)


@pytest.mark.parametrize("has_counter", [False, True])
@pytest.mark.parametrize("has_many_keys", [False, True])
def test_only_a_commit_of_very_many_keys_outlasts_a_gap_in_its_heartbeats(has_many_keys, has_counter, monkeypatch):
    async def test(rig):
        db = await rig.open(timeout=30)
        link, late = SlowLink(rig, db), delay_of(b"a" if has_counter else b"z", 5)
        link.extra_s = lambda command: 30 if isinstance(command, TxnHeartBeat) else late(command)
        txn = db.transaction()
        await txn.get(b"b")
        await txn.put_many({b"a": b"1", b"c": b"1", b"z": b"1"})
        if has_counter:
            await txn.add(b"d")
        error, _ = await read_beside(rig, outcome(txn.commit()), [b"a", b"z"])
        assert error is None if has_many_keys else isinstance(error, ConflictError)

    monkeypatch.setattr("flaredb.client.core.txn.state.transaction.TTL_KEYS", 1 if has_many_keys else 4)
    Rig().run(test)


def test_two_slow_commits_do_not_wait_for_each_other():
    async def test(rig):
        async def write(late):
            db = await rig.open(timeout=40)
            SlowLink(rig, db).extra_s = delay_of(late, 5)
            async with db.transaction() as txn:
                await txn.get(b"a")
                await txn.put_many({b"a": late, b"z": late})

        ends = await asyncio.gather(outcome(write(b"a")), outcome(write(b"z")))
        assert set(map(type, ends)) == {type(None), ConflictError}

    Rig().run(test)


@pytest.mark.parametrize("size_bytes", [500 * KIB, MIB])
def test_a_large_write_is_not_repeated_while_it_waits_for_a_lock(size_bytes):
    async def test(rig):
        db = await rig.open(timeout=20)
        link = SlowLink(rig, db)
        async with rig.locked([b"a"]):
            write = asyncio.create_task(db.put(b"a", bytes(size_bytes)))
            await asyncio.sleep(8)
            assert sum(link.sizes["up"]) == size_bytes
        await write

    Rig().run(test)


@pytest.mark.parametrize("key", [b"old", b"new"])
def test_new_times_of_expiry_never_lock_a_key(key):
    async def test(rig):
        def misdirect(command):
            if isinstance(command, Prewrite) and (mutation := command.mutations[0]).op == Op.INSERT:
                mutation.key = key if mutation.key == b"z" else mutation.key
            return 1

        db = await rig.open(timeout=30)
        await db.put(b"old", b"1")
        SlowLink(rig, db).extra_s = misdirect
        txn = db.transaction()
        await txn.get(b"b")
        await txn.put_many({b"a": b"1", b"z": b"1"}, ttl=20)
        assert isinstance(await outcome(txn.commit()), ConflictError)
        await asyncio.sleep(2)
        assert not rig.locks()

    Rig().run(test)


def test_a_short_lease_is_renewed_although_that_takes_more_than_a_third_of_it():
    async def test(rig):
        db = await rig.open()
        SlowLink(rig, db, round_trip_s=0).extra_s = lambda _command: 0.75
        lease = Lease(db, b"lease", ttl=2)
        assert await lease.take()
        lease.keep()
        await asyncio.sleep(6)
        assert lease.is_held
        await lease.release()

    Rig().run(test)


def test_readers_get_the_old_value_while_a_large_one_is_in_the_log():
    async def test(rig):
        db, value = await rig.open(), bytes(2 * MIB)
        rig.cluster.stores[0].server._syncer._distrusted_until_s = 1e9  # so its thread syncs
        await db.put(b"a", b"old")
        await asyncio.sleep(1)
        syncs_us = iter([1.2 * SECOND])
        rig.cluster.stores[0].disk._latency_us = lambda: int(next(syncs_us, MS))
        write = asyncio.create_task(rig.other.put(b"a", value))
        await asyncio.sleep(0.2)
        async with db.snapshot(timeout=0.5) as before:
            assert await db.get(b"a", timeout=0.5) == await before.get(b"a") == b"old"
            await write
        async with db.snapshot(at=before.ts) as again:
            assert await again.get(b"a") == b"old"
        assert await db.get(b"a") == value

    Rig().run(test)
