"""One sync at a time, in line or in a thread; who asks meanwhile is served by the next; a failure is final."""

import asyncio
import os
import socket
import threading
from collections.abc import AsyncIterator
from contextlib import closing
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest.mock import patch

import pytest

from flaredb.engine.base import CF_META, EngineCorrupted, EngineError
from flaredb.engine.memory import MemoryDisk, MemoryEngine
from flaredb.engine.rocks import open_rocks
from flaredb.engine.rocks_mark import SyncMark
from flaredb.engine.rocks_options import RocksOptions
from flaredb.server import syncer
from flaredb.server.grpc.server import Http2Server
from flaredb.server.observe.histogram import Timeline
from flaredb.server.syncer import ALONE_SYNC_SECONDS_MAX, SMALL_BYTES, Syncer, measure_sync_seconds
from tests.engine.killed import copy_live
from tests.patience import HANG_S
from tests.server.fake_pd import eventually


class SlowEngine:
    """An engine whose syncs wait for the test, and fail where it says so."""

    def __init__(self) -> None:
        self.syncs = 0
        self.error: Exception | None = None
        self.threads: set[str] = set()
        self.sync_seconds = 0.0
        """How long each takes by the clock below."""

        self.now_s = 0.0
        self._may_end = threading.Semaphore(0)

    def sync(self) -> None:
        self.syncs += 1
        self.threads.add(threading.current_thread().name)
        assert self._may_end.acquire(timeout=HANG_S)
        self.now_s += self.sync_seconds
        if self.error is not None:
            raise self.error

    def make_room(self) -> bool:
        return True

    def let_one_end(self) -> None:
        self._may_end.release()


class Rig:
    """A syncer, its engine, and what it said."""

    def __init__(self, inline: bool) -> None:
        self.engine = SlowEngine()
        self.durations = Timeline()
        self.done: list[int] = []
        self.failed: list[str] = []
        engine: Any = self.engine
        self.syncer = Syncer(engine, inline, self.durations)

    def sync(self, sequence: int, is_alone: bool = False) -> None:
        self.syncer.sync(sequence, self.done.append, lambda error: self.failed.append(str(error)), is_alone=is_alone)

    async def sync_nine(self, seconds: float = 0.0) -> None:
        """As many as it takes to know the disk, each as long as this."""
        self.engine.sync_seconds = seconds
        for sequence in range(1, 10):
            self.sync(sequence)
            self.engine.let_one_end()
            await eventually(lambda wanted=sequence: self.done[-1:] == [wanted])  # type: ignore[misc]


@pytest.fixture
async def threaded(monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[Rig]:
    """Whose syncs take the time that the test says, not what the machine makes of it."""
    rig = Rig(inline=False)
    monkeypatch.setattr(syncer, "time", SimpleNamespace(perf_counter=lambda: rig.engine.now_s))
    yield rig
    for _ in range(10):
        rig.engine.let_one_end()
    rig.syncer.close()


@pytest.fixture
async def errors() -> AsyncIterator[list[Any]]:
    """What callbacks of the event loop raised."""
    seen: list[Any] = []
    asyncio.get_running_loop().set_exception_handler(lambda _, context: seen.append(context))
    yield seen
    assert seen == []


async def test_inline_sync_is_done_when_asked() -> None:
    rig = Rig(inline=True)
    rig.engine.let_one_end()
    rig.sync(3)
    assert rig.done == [3]
    assert rig.durations.count == 1
    assert rig.engine.threads == {threading.current_thread().name}
    rig.syncer.close()


async def test_much_data_is_synced_in_the_thread_on_the_fastest_disk_too(errors: list[Any]) -> None:
    """It held up everybody for ten milliseconds and more."""
    rig = Rig(inline=True)
    rig.syncer.sync(3, rig.done.append, pytest.fail, size_bytes=SMALL_BYTES + 1, is_alone=True)
    assert rig.done == []
    rig.sync(4)
    for _ in range(2):
        rig.engine.let_one_end()
    await eventually(lambda: rig.done == [3, 4])
    assert threading.current_thread().name not in rig.engine.threads
    rig.syncer.close()


async def test_sync_in_a_thread_does_not_hold_up_the_loop(threaded: Rig, errors: list[Any]) -> None:
    threaded.sync(1)
    await eventually(lambda: threaded.engine.syncs == 1)
    assert threaded.done == []
    threaded.engine.let_one_end()
    await eventually(lambda: threaded.done == [1])
    assert threading.current_thread().name not in threaded.engine.threads
    assert threaded.durations.count == 1


async def test_requests_during_a_sync_share_the_next(threaded: Rig, errors: list[Any]) -> None:
    threaded.sync(1)
    for sequence in (2, 3, 4):
        threaded.sync(sequence)
    threaded.engine.let_one_end()
    await eventually(lambda: threaded.done == [1])
    threaded.engine.let_one_end()
    await eventually(lambda: threaded.done == [1, 4])
    assert threaded.engine.syncs == 2


async def test_sync_under_way_does_not_count_for_what_was_written_after_it_began(
    threaded: Rig, errors: list[Any]
) -> None:
    threaded.sync(1)
    await eventually(lambda: threaded.engine.syncs == 1)
    threaded.sync(2)
    threaded.engine.let_one_end()
    await eventually(lambda: threaded.engine.syncs == 2)
    assert threaded.done == [1]


async def test_sync_alone_is_made_in_line_once_the_disk_has_been_fast(threaded: Rig, errors: list[Any]) -> None:
    """The hop to the thread and back costs more than it is worth where nothing else is to be done meanwhile."""
    await threaded.sync_nine()
    assert threading.current_thread().name not in threaded.engine.threads
    threaded.engine.let_one_end()
    threaded.sync(10, is_alone=True)
    assert threaded.done[-1] == 10
    assert threading.current_thread().name in threaded.engine.threads
    assert threaded.durations.count == 10


async def test_sync_alone_goes_to_the_thread_where_the_disk_is_slow(threaded: Rig, errors: list[Any]) -> None:
    await threaded.sync_nine(2 * ALONE_SYNC_SECONDS_MAX)
    threaded.sync(10, is_alone=True)
    assert threaded.done[-1] == 9
    threaded.engine.let_one_end()
    await eventually(lambda: threaded.done[-1] == 10)
    assert threading.current_thread().name not in threaded.engine.threads


async def test_sync_alone_waits_for_the_one_under_way(threaded: Rig, errors: list[Any]) -> None:
    await threaded.sync_nine()
    threaded.sync(10)
    threaded.sync(11, is_alone=True)
    assert threaded.done[-1] == 9
    for _ in range(2):
        threaded.engine.let_one_end()
    await eventually(lambda: threaded.done[-2:] == [10, 11])
    assert threaded.engine.syncs == 11


async def test_failure_of_a_sync_alone_is_final(threaded: Rig, errors: list[Any]) -> None:
    await threaded.sync_nine()
    threaded.engine.error = EngineError("input/output error")
    threaded.engine.let_one_end()
    threaded.sync(10, is_alone=True)
    threaded.sync(11)
    assert threaded.failed == ["input/output error"] * 2
    assert threaded.engine.syncs == 10


@pytest.mark.parametrize("inline", [True, False])
async def test_failure_is_final(inline: bool, errors: list[Any]) -> None:
    """After a failed sync the disk's state is unknown: a later one that succeeds would prove nothing."""
    rig = Rig(inline)
    rig.engine.error = EngineError("input/output error")
    rig.engine.let_one_end()
    rig.sync(1)
    await eventually(lambda: rig.failed)
    rig.engine.error = None
    rig.engine.let_one_end()
    rig.sync(2)
    rig.syncer.close()
    assert rig.engine.syncs == 1
    assert rig.done == []
    assert rig.failed == ["input/output error"] * 2


async def test_close_waits_for_the_sync_under_way_and_begins_no_other(errors: list[Any]) -> None:
    rig = Rig(inline=False)
    rig.sync(1)
    rig.sync(2)
    rig.engine.let_one_end()
    rig.syncer.close()
    assert rig.engine.syncs == 1
    for _ in range(10):
        await asyncio.sleep(0)
    assert rig.engine.syncs == 1


async def test_the_last_writes_before_a_pause_are_marked_as_synced(tmp_path: Path) -> None:
    """A log that loses its end is told from an interrupted write by the mark only, and that is as old as a sync."""
    engine = open_rocks(tmp_path / "live")
    rig = Syncer(engine, inline=True, durations=Timeline())
    for number in range(20):
        batch = engine.batch()
        batch.put(CF_META, b"%d" % number, b"v" * 100)
        engine.write(batch)
        rig.sync(number, lambda _: None, pytest.fail)

    def is_marked() -> bool:
        copy_live(tmp_path / "live", tmp_path / "copy")
        (log,) = [file for file in (tmp_path / "copy").glob("*.log") if file.stat().st_size]
        os.truncate(log, log.stat().st_size - 100)
        try:
            open_rocks(tmp_path / "copy").close()
        except EngineCorrupted as error:
            return "were synced" in str(error)
        return False

    await eventually(is_marked)
    rig.close()
    engine.close()


async def test_a_request_during_the_sync_after_a_pause_is_served_by_the_next(
    errors: list[Any], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(syncer, "PAUSE_SECONDS", 0.01)
    rig = Rig(inline=False)
    rig.engine.let_one_end()
    rig.sync(1)
    await eventually(lambda: rig.engine.syncs == 2)
    assert rig.done == [1]
    rig.sync(2)
    for _ in range(10):
        rig.engine.let_one_end()
    await eventually(lambda: rig.done == [1, 2])
    rig.syncer.close()


async def test_measured_time_is_that_of_real_syncs(tmp_path: Path) -> None:
    memory = MemoryEngine()
    assert measure_sync_seconds(memory) < 0.01
    rocks = open_rocks(str(tmp_path / "data"), RocksOptions())
    try:
        assert 0 < measure_sync_seconds(rocks) < HANG_S
    finally:
        rocks.close()


async def test_after_a_stall_the_thread_syncs_until_the_disk_has_been_fast_for_long(threaded):
    engine = threaded.engine
    threaded.syncer.is_inline = True
    on_the_loop = []
    for sequence, (pause_s, took_s) in enumerate([(0, 2), (0, 2), (0, 0), (syncer.DISTRUST_SECONDS, 0), (0, 0)], 1):
        engine.now_s += pause_s
        engine.sync_seconds = took_s
        engine.let_one_end()
        threaded.sync(sequence)
        on_the_loop.append(sequence in threaded.done)
        await eventually(lambda wanted=sequence: wanted in threaded.done)
    assert on_the_loop == [True, False, False, False, True]


@pytest.mark.thorough
async def test_clients_can_be_cut_off_while_a_sync_blocks_the_event_loop(threaded):
    server = Http2Server({})
    address = ("127.0.0.1", server.start("127.0.0.1", 0))

    def on_blocked(_seconds):
        server.cut_off_clients()
        threaded.engine.let_one_end()

    threaded.syncer.is_inline, threaded.syncer.on_blocked = True, on_blocked
    with socket.create_connection(address, HANG_S) as served:
        await eventually(lambda: server.protocols)
        with socket.create_connection(address, HANG_S) as not_accepted:
            threaded.sync(1)
            assert not_accepted.recv(1) == b""
        while served.recv(4096):
            pass
        await eventually(lambda: not server.protocols)
    await server.stop(0)


@pytest.mark.parametrize("slow_s", [[0.03], [0.004], [0.05, 0.05, 0.0001]])
async def test_the_thread_syncs_while_a_disk_that_was_fast_is_slow(threaded, slow_s):
    threaded.syncer.is_inline = True

    async def last_is_on_the_loop(durations_s):
        for took_s in (durations_s * 10)[:10]:
            threaded.engine.sync_seconds, sequence = took_s, len(threaded.done) + 1
            threaded.engine.let_one_end()
            threaded.sync(sequence)
            is_on_the_loop = sequence in threaded.done
            await eventually(lambda wanted=sequence: wanted in threaded.done)
        return is_on_the_loop

    assert await last_is_on_the_loop([0.0001, 0.005, 0.005])
    assert not await last_is_on_the_loop(slow_s)
    assert await last_is_on_the_loop([0.0001, 0.005, 0.005])


@pytest.mark.thorough
@pytest.mark.parametrize("inline", [False, True])
async def test_a_sync_without_room_is_not_begun_and_waits(inline):
    engine, outcomes, asked = MemoryEngine(), [], []
    engine.disk = MemoryDisk(capacity_bytes=100, foreign_bytes=100)
    batch = engine.batch()
    batch.put("default", b"k", b"v")
    engine.write(batch)
    syncer, make_room = Syncer(engine, inline, Timeline()), MemoryEngine.make_room
    try:
        with patch.object(MemoryEngine, "make_room", lambda self: asked.append(1) or make_room(self)):
            syncer.sync(1, outcomes.append, outcomes.append)
            await eventually(lambda: len(asked) > 2)
        assert (outcomes, engine.synced_sequence) == ([], 0)
        engine.disk.foreign_bytes = 0
        await eventually(lambda: outcomes == [1])
    finally:
        syncer.close()


@pytest.mark.parametrize("inline", [True, False])
async def test_every_sync_is_marked(tmp_path, inline):
    with closing(open_rocks(tmp_path)) as engine, closing(SyncMark(str(tmp_path))) as mark:
        with closing(Syncer(engine, inline, Timeline())) as syncer:
            for sequence in (1, 2, 3):
                (batch := engine.batch()).put("default", b"k", b"v")
                engine.write(batch)
                done = asyncio.get_running_loop().create_future()
                syncer.sync(sequence, done.set_result, done.set_exception)
                await done
        assert mark.sequence == 3
