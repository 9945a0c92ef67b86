"""While reads go to the disk, threads look keys up first, and the store gets every request once."""

import asyncio
import os
import threading

import pytest

from flaredb.engine.base import EngineCorrupted
from flaredb.engine.memory import MemoryEngine
from flaredb.engine.rocks import open_rocks
from flaredb.model.commands import PUT, BatchGet, Get, Request, Scan, TxnRead, TxnWrite, Write
from flaredb.server.observe.counters import Counters
from flaredb.server.store import disk_waits, prefetch
from flaredb.server.store.disk_waits import pages_read
from flaredb.server.store.prefetch import Prefetcher
from flaredb.store.messages import RequestsReceived, ShutdownStarted
from flaredb.txn.commands import Commit, KvGet, Mutation, Op, PessimisticLock, PessimisticRollback, Prewrite
from flaredb.txn.rows import PUT_LONG, encode_key, encode_version, value_key
from tests.patience import HANG_S


class Disk(MemoryEngine):
    """Each key costs its thread a page while ``is_cold``. Lookups wait until they are let."""

    def __init__(self):
        super().__init__()
        self.let = threading.Event()
        self.is_cold = True
        self.error = None
        self.asked = []
        self._pages = {}

    def pages(self):
        return self._pages.get(threading.get_ident(), 0)

    def miss(self, pages):
        self._pages[threading.get_ident()] = self.pages() + pages

    def multi_get(self, cf, keys):
        self.asked.append((cf, list(keys)))
        assert self.let.wait(HANG_S)
        self.miss(len(keys) * self.is_cold)
        if self.error:
            raise self.error
        return super().multi_get(cf, keys)


class Rig:
    def __init__(self):
        self.disk, self.counters, self.passed = Disk(), Counters(), []
        self.prefetcher = Prefetcher(self.disk, self._take, self.counters, self.disk.pages)

    def _take(self, item):
        self.passed += [request.command for request in item.requests] if type(item) is RequestsReceived else [item]

    def send(self, *commands):
        self.prefetcher.submit(RequestsReceived([Request(None, command, 1, 1, 1, 1) for command in commands]))
        return list(commands)

    async def until(self, holds):
        async with asyncio.timeout(HANG_S):
            while not holds():
                await asyncio.sleep(0.001)


@pytest.fixture
async def rig(monkeypatch):
    monkeypatch.setattr(prefetch, "POLL_SECONDS", 0)
    monkeypatch.setattr(disk_waits, "WAIT_SECONDS_MIN", 0)
    made = Rig()
    yield made
    made.disk.let.set()
    made.prefetcher.close()


def gets(count):
    return [Get(0, b"%d" % number) for number in range(count)]


def lock(key):
    return TxnWrite(PessimisticLock([Mutation(Op.PESSIMISTIC_LOCK, key)], key, 5, 1000, 5), 10)


async def test_nothing_is_held_while_reads_find_their_rows_in_memory(rig):
    assert rig.send(*gets(50), lock(b"k")) == rig.passed
    assert not any(thread.name == "flaredb-prefetch" for thread in threading.enumerate())


async def test_the_disk_gets_many_reads_at_once_and_others_do_not_wait(rig):
    rig.disk.miss(10)
    others = [Write([(PUT, 0, b"k", b"v")], 2), Scan(0, b"", b"", 10), BatchGet(0, [])]
    rig.send(*gets(40), *others)
    rig.prefetcher.submit(stop := ShutdownStarted())
    await rig.until(lambda: len(rig.disk.asked) == prefetch.THREADS)
    assert rig.passed == [*others, stop]
    rig.disk.let.set()
    await rig.until(lambda: len(rig.passed) > 4)
    assert rig.passed[4:] == gets(40)
    assert rig.counters.keys_prefetched == 40


async def test_a_lone_get_is_not_worth_a_thread(rig):
    rig.disk.miss(10)
    assert rig.send(*gets(1)) == rig.passed


async def test_threads_are_used_until_the_data_is_in_memory(rig):
    rig.disk.miss(10)
    rig.disk.let.set()
    for is_cold in (True, True, False):
        rig.disk.is_cold = is_cold
        rig.send(*gets(20))
        assert not rig.passed
        await rig.until(lambda: rig.passed)
        rig.passed.clear()
    assert rig.send(*gets(20)) == rig.passed


async def test_a_rollback_does_not_overtake_its_lock(rig):
    rig.disk.miss(10)
    sent = rig.send(lock(b"a"), lock(b"b"))
    sent += rig.send(TxnWrite(PessimisticRollback(5, 5, [b"a"]), 10))
    rig.prefetcher._waits.are_long = False
    sent += rig.send(TxnWrite(Commit([b"c"], 3, 4), 10))
    assert not rig.passed
    rig.disk.let.set()
    await rig.until(lambda: len(rig.passed) == 4)
    assert rig.passed == sent


async def test_a_value_that_is_stored_apart_is_read_for_gets_only(rig):
    batch = rig.disk.batch()
    for key in (b"read", b"written"):
        batch.put("txn-latest", encode_key(key), encode_version(PUT_LONG, 9, 7, 9))
    rig.disk.write(batch)
    rig.disk.miss(10)
    rig.disk.let.set()
    rig.send(TxnRead(KvGet(b"read", 10)), TxnWrite(Prewrite([Mutation(Op.PUT, b"written")], b"written", 10, 1000), 10))
    await rig.until(lambda: len(rig.passed) == 2)
    assert ("txn-latest", [encode_key(b"written")]) in rig.disk.asked
    assert [keys for cf, keys in rig.disk.asked if cf == "txn-history"] == [[value_key(encode_key(b"read"), 7)]]


@pytest.mark.parametrize("error", [EngineCorrupted("bad block"), IndexError("a damaged row")])
async def test_errors_are_left_to_the_store(rig, error):
    rig.disk.miss(10)
    rig.disk.error = error
    rig.disk.let.set()
    sent = rig.send(*gets(40))
    await rig.until(lambda: rig.passed == sent)


async def test_too_many_requests_go_on_at_once_and_only_once(rig, monkeypatch):
    monkeypatch.setattr(prefetch, "HELD_KEYS_MAX", 30)
    rig.disk.miss(10)
    sent = rig.send(lock(b"a"), lock(b"b")) + rig.send(*gets(20)) + rig.send(*gets(20))
    assert rig.passed == sent
    rig.disk.let.set()
    rig.prefetcher.close()
    await asyncio.sleep(0)
    assert rig.passed == sent


async def test_large_values_are_read_one_by_one(rig):
    batch = rig.disk.batch()
    for get in gets(4):
        batch.put("default", get.key, bytes(prefetch.JOB_BYTES))
    rig.disk.write(batch)
    rig.disk.miss(10)
    rig.disk.let.set()
    for done in (4, 8):
        rig.send(*gets(4))
        await rig.until(lambda done=done: len(rig.passed) == done)
    assert {len(keys) for _, keys in rig.disk.asked} == {1}


async def test_a_batch_of_large_values_is_read_one_by_one_also_after_small_ones(rig):
    large = [b"large %d" % number for number in range(40)]
    batch = rig.disk.batch()
    for key in large:
        batch.put("default", key, bytes(prefetch.JOB_BYTES))
    rig.disk.write(batch)
    rig.disk.miss(10)
    rig.disk.let.set()
    rig.send(*gets(20))
    await rig.until(lambda: len(rig.passed) == 20)
    rig.disk.asked.clear()
    rig.send(BatchGet(0, large))
    await rig.until(lambda: len(rig.passed) == 21)
    assert sorted(keys for _, keys in rig.disk.asked) == sorted([key] for key in large)


@pytest.mark.parametrize("allowed", [0, 2])
async def test_requests_go_on_if_the_system_refuses_threads(rig, monkeypatch, allowed):
    left, start = iter(range(allowed)), threading.Thread.start

    def start_some(thread):
        if next(left, None) is None:
            raise RuntimeError("can't start new thread")
        start(thread)

    monkeypatch.setattr(threading.Thread, "start", start_some)
    rig.disk.miss(10)
    rig.disk.let.set()
    sent = rig.send(*gets(20), lock(b"a")) + rig.send(lock(b"b"), lock(b"c"))
    await rig.until(lambda: len(rig.passed) == len(sent))
    assert rig.counters.keys_prefetched == (len(sent) if allowed else 0)


async def test_after_the_threads_the_store_finds_its_rows_without_the_disk(tmp_path):
    engine = open_rocks(tmp_path)
    passed = asyncio.Queue()
    prefetcher = Prefetcher(engine, passed.put_nowait, Counters())
    try:
        batch = engine.batch()
        for number in range(2000):
            batch.put("default", b"%05d" % number, os.urandom(1000))
        engine.write(batch)
        engine.flush()
        forget_pages(tmp_path)
        before = pages_read()
        engine.get("default", b"01999")
        if pages_read() == before:
            pytest.skip("the system does not count this thread's reads from this file system")
        keys = [b"%05d" % number for number in range(0, 1900, 50)]
        prefetcher.submit(RequestsReceived([Request(None, BatchGet(0, keys), 1, 1, 1, 1)]))
        await asyncio.wait_for(passed.get(), HANG_S)
        forget_pages(tmp_path)
        before = pages_read()
        assert all(engine.get("default", key) for key in keys)
        assert pages_read() - before < len(keys)
    finally:
        prefetcher.close()
        engine.close()


def forget_pages(directory):
    for path in directory.glob("*.sst") if hasattr(os, "posix_fadvise") else ():
        with open(path, "rb") as file:
            os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)
