"""Snapshots between stores over real sockets: whole or not at all, bounded, and always one answer to the core."""

import asyncio
import logging
import multiprocessing
import os
import threading
import zlib
from collections.abc import AsyncIterator, Callable
from multiprocessing.connection import Connection
from pathlib import Path
from typing import Any

import pytest
import uvloop

from flaredb.engine.base import EngineCorrupted
from flaredb.model.ids import PeerId, RegionId, StoreId
from flaredb.model.limits import MIB
from flaredb.model.region import INITIAL_EPOCH, Peer, PeerRole, Region
from flaredb.server.peers.frame_stream import FrameStream
from flaredb.server.peers.snapshot_limits import Pace, SnapshotLimits
from flaredb.server.peers.snapshot_receiver import check_rows
from flaredb.store.messages import ReadFailed, SnapshotArriving, SnapshotReceived, SnapshotSent
from flaredb.wire.peers.frames import FrameError
from flaredb.wire.peers.peer_stream import FrameKind, Hello, encode_frame
from flaredb.wire.peers.snapshot_stream import (
    PROGRESS_FRAME,
    SNAPSHOT_WELCOME,
    SnapshotHead,
    SnapshotTotals,
    encode_chunk_head,
    encode_end,
    pack_chunk,
)
from flaredb.wire.records import StateCorrupted
from flaredb.wire.snapshots import encode_chunk
from flaredb.wire.states import encode_region
from tests.server import fake_pd
from tests.server.snapshot_rig import CLUSTER, ONE, TWO, SnapshotRig, Source, snapshot_envelope, snapshot_rig

NOISE = os.urandom(MIB)
CHUNKS = [bytes([number]) * (1000 + 7 * number) for number in range(200)]
DEADLINE_S = 30.0
"""Snapshots are synced to a disk that others use, too."""


async def eventually(condition: Callable[[], object]) -> None:
    await fake_pd.eventually(condition, DEADLINE_S)


@pytest.fixture
async def rig(tmp_path: Path) -> AsyncIterator[SnapshotRig]:
    async with snapshot_rig(tmp_path) as made:
        yield made


async def exchange(rig: SnapshotRig) -> None:
    big = [b"x" * 16 * MIB, NOISE * 16, *CHUNKS]
    source = rig.send(Source(big))
    await eventually(lambda: rig.outcomes)
    assert rig.told_one == [SnapshotSent(RegionId(10), PeerId(12), True)]
    (received,) = rig.received
    assert received.envelope == snapshot_envelope()
    assert list(received.file.chunks()) == big
    assert rig.on_disk() == [received.file.name]
    assert source.closed == 1
    assert len(source.threads) == 1
    assert threading.current_thread().name not in source.threads
    assert (rig.sent.sent, rig.got.received) == (1, 1)
    await eventually(lambda: (rig.sender.count, rig.receiver.count) == (0, 0))
    assert 16 * MIB < rig.sent.bytes_sent < 17 * MIB


@pytest.mark.thorough
async def test_a_snapshot_arrives_whole_and_is_told_to_both_cores_once(rig: SnapshotRig) -> None:
    await exchange(rig)


@pytest.mark.thorough
def test_the_same_under_uvloop(tmp_path: Path) -> None:
    async def run() -> None:
        async with snapshot_rig(tmp_path) as made:
            await exchange(made)

    with asyncio.Runner(loop_factory=uvloop.new_event_loop) as runner:
        runner.run(run())


@pytest.mark.parametrize("breaks", [False, True])
async def test_the_core_can_read_what_has_arrived_and_is_told_of_the_end(rig: SnapshotRig, breaks: bool) -> None:
    gate, chunks = threading.Event(), [NOISE, NOISE[::-1], *CHUNKS]
    rig.send(Source(chunks, {2: gate.wait}))
    try:
        await eventually(lambda: rig.told_two and rig.told_two[-1].chunks == 2)
        file = rig.told_two[-1].file
        assert rig.told_two[-1] == SnapshotArriving(snapshot_envelope(), file, 2, 2 * MIB)
        reader = file.chunks()
        assert [next(reader), next(reader)] == chunks[:2]
        if breaks:
            rig.receiver._receiving[10].stream.abort()
            await eventually(lambda: rig.got.receive_failed)
    finally:
        gate.set()
    await eventually(lambda: rig.outcomes and not rig.receiver.count)
    end = SnapshotArriving(snapshot_envelope(), file)
    if breaks:  # a transfer that is resumed is not told of again
        assert rig.told_two[-2:] == [end, *rig.received]
        assert rig.received[0].file is not file
        reader.close()
    else:
        assert rig.told_two[-2:] == [SnapshotReceived(snapshot_envelope(), file), end]
        assert list(reader) == CHUNKS


async def test_an_empty_region_is_a_snapshot_too(rig: SnapshotRig) -> None:
    rig.send(Source([]))
    await eventually(lambda: rig.outcomes)
    assert rig.outcomes == [True]
    assert list(rig.received[0].file.chunks()) == []


async def test_a_file_is_found_again_by_name_and_discarded(rig: SnapshotRig) -> None:
    rig.send(Source(CHUNKS))
    await eventually(lambda: rig.outcomes)
    name = rig.received[0].file.name
    again = rig.files.open(name)
    assert again is not None
    assert list(again.chunks()) == CHUNKS
    rig.files.discard(name)
    rig.files.discard(name)
    assert rig.files.open(name) is None
    assert rig.on_disk() == []


# ------------------------------------------------ refused


async def test_the_cores_refusal_reaches_the_senders_log(rig: SnapshotRig, caplog: pytest.LogCaptureFixture) -> None:
    rig.refusal = lambda envelope: f"region {envelope.region_id} overlaps region 9"
    source = rig.send(Source(CHUNKS))
    await eventually(lambda: rig.outcomes)
    assert rig.outcomes == [False]
    assert (source.closed, source.made) == (1, 0)
    assert rig.on_disk() == []
    assert rig.got.refused == 1
    assert "refused: region 10 overlaps region 9" in str([record.__dict__ for record in caplog.records])


async def test_a_snapshot_of_an_unreadable_region_is_refused_not_fatal(rig: SnapshotRig) -> None:
    def refusal(_envelope: Any) -> str:
        raise StateCorrupted("Region record has version b'?'")

    rig.refusal = refusal
    rig.send(Source(CHUNKS))
    await eventually(lambda: rig.outcomes)
    assert (rig.outcomes, rig.got.refused) == ([False], 1)


async def test_a_full_disk_is_refused_before_anything_is_sent(tmp_path: Path) -> None:
    async with snapshot_rig(tmp_path) as rig:
        rig.lack_of_room = "the disk is too full"
        source = rig.send(Source(CHUNKS))
        await eventually(lambda: rig.outcomes)
        assert (rig.outcomes, source.made, rig.on_disk()) == ([False], 0, [])


async def test_a_region_is_received_once_at_a_time_and_further_regions_wait_for_their_turn(tmp_path: Path) -> None:
    gate = threading.Event()
    async with snapshot_rig(tmp_path, SnapshotLimits(receiving_max=2, sending_max=5)) as rig:
        slow = [rig.send(Source(CHUNKS, {0: gate.wait}), snapshot_envelope(region)) for region in (10, 11)]
        await eventually(lambda: rig.receiver.count == 2)
        for region in (10, 12):
            rig.send(Source(CHUNKS), snapshot_envelope(region))
        try:
            await eventually(lambda: rig.outcomes == [False] and rig.receiver._queue.locked())
            assert (rig.got.refused, rig.receiver.count) == (1, 2)
        finally:
            gate.set()
        await eventually(lambda: len(rig.outcomes) == 4)
        assert rig.outcomes == [False, True, True, True]
        assert all(source.closed == 1 for source in slow)


async def test_a_snapshot_waits_for_installations_but_not_for_ever(tmp_path: Path) -> None:
    async with snapshot_rig(tmp_path, SnapshotLimits(receiving_max=2, queue_timeout_ms=50)) as rig:
        rig.receiver._installing = lambda: 2
        source = rig.send(Source(CHUNKS))
        await eventually(lambda: rig.outcomes)
        assert (rig.outcomes, rig.got.refused, source.made) == ([False], 1, 0)


@pytest.mark.parametrize(
    ("cluster", "store", "told"),
    [(CLUSTER + 1, TWO, "belongs to cluster"), (CLUSTER, StoreId(3), "this is store 2, the connection is for store 3")],
    ids=["another cluster", "another store"],
)
async def test_a_stranger_is_refused_as_on_the_other_streams(
    rig: SnapshotRig, cluster: Any, store: StoreId, told: str
) -> None:
    stream = await dial(rig)
    await stream.write([Hello(cluster, ONE, store).encode(FrameKind.SNAPSHOT_HELLO)])
    [(kind, body)] = await stream.read()
    assert kind == FrameKind.REFUSAL
    assert told in bytes(body).decode()
    stream.abort()


# ------------------------------------------------ broken off


async def test_rows_that_cannot_be_read_end_the_snapshot(rig: SnapshotRig) -> None:
    def fail() -> None:
        raise OSError("input/output error")

    source = rig.send(Source(CHUNKS, {150: fail}))
    await eventually(lambda: rig.outcomes)
    assert (rig.outcomes, source.closed) == ([False], 1)
    await eventually(lambda: rig.got.receive_failed == 1)
    assert (rig.received, rig.on_disk()) == ([], [])


async def test_damaged_rows_are_reported_to_the_sending_store(rig: SnapshotRig) -> None:
    """A snapshot reads tables that nobody may have looked at for months."""
    damage = EngineCorrupted("000015.sst: block checksum mismatch")

    def fail() -> None:
        raise damage

    rig.send(Source(CHUNKS, {150: fail}))
    await eventually(lambda: rig.outcomes)
    sent = next(each for each in rig.told_one if isinstance(each, SnapshotSent))
    assert ReadFailed(damage, sent.region_id) in rig.told_one


async def test_a_receiver_that_stops_leaves_nothing_and_the_sender_is_told(rig: SnapshotRig) -> None:
    gate = threading.Event()
    source = rig.send(Source(CHUNKS, {100: gate.wait}))
    await eventually(lambda: source.made == 100)
    await eventually(lambda: rig.receiver.count == 1)
    await rig.receiver.stop()
    gate.set()
    await eventually(lambda: rig.outcomes)
    assert (rig.outcomes, source.closed, rig.on_disk()) == ([False], 1, [])


async def test_a_sender_that_stops_closes_its_sources(rig: SnapshotRig) -> None:
    gate = threading.Event()
    sources = [rig.send(Source([b"x" * MIB] * 9, {7: gate.wait}), snapshot_envelope(10 + n)) for n in range(5)]
    await eventually(lambda: rig.receiver.count == 3)
    stopping = asyncio.ensure_future(rig.sender.stop())
    await asyncio.sleep(0)
    gate.set()
    await stopping
    assert [source.closed for source in sources] == [1] * 5
    assert rig.outcomes == [False] * 5
    await eventually(lambda: rig.receiver.count == 0)
    rig.files.trim_partial(0)
    assert rig.on_disk() == []
    late = rig.send(Source(CHUNKS))
    assert (late.closed, len(rig.outcomes)) == (1, 6)


@pytest.mark.thorough
async def test_a_sender_that_hangs_does_not_hold_its_place(tmp_path: Path) -> None:
    gate = threading.Event()
    async with snapshot_rig(tmp_path, SnapshotLimits(stall_timeout_ms=200)) as rig:
        rig.send(Source(CHUNKS, {0: gate.wait}))
        await eventually(lambda: rig.got.receive_failed == 1)
        assert rig.receiver.count == 0
        gate.set()
        await eventually(lambda: rig.outcomes == [False])


@pytest.mark.thorough
async def test_a_receiver_that_hangs_does_not_hold_the_senders_place(rig: SnapshotRig, tmp_path: Path) -> None:
    async def welcome_then_nothing(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        writer.write(encode_frame(FrameKind.WELCOME, SNAPSHOT_WELCOME))
        await reader.readuntil(b"the region")
        writer.write(encode_frame(FrameKind.SNAPSHOT_GO_AHEAD))
        await hung.wait()
        writer.close()

    hung = asyncio.Event()
    server = await asyncio.start_server(welcome_then_nothing, "127.0.0.1", 0, limit=1024)
    async with snapshot_rig(tmp_path / "other", SnapshotLimits(stall_timeout_ms=200)) as sending:
        sending.address = f"127.0.0.1:{server.sockets[0].getsockname()[1]}"
        source = sending.send(Source([NOISE] * 60))
        await eventually(lambda: sending.outcomes == [False])
        assert source.closed == 1
        await eventually(lambda: sending.sender.count == 0)
    hung.set()
    server.close()
    await server.wait_closed()


@pytest.mark.thorough
@pytest.mark.parametrize(("timeout_ms", "taken_term"), [(0, 7), (3_600_000, 6)], ids=["hangs", "goes on"])
async def test_a_new_leaders_snapshot_replaces_only_one_that_hangs(
    tmp_path: Path, timeout_ms: int, taken_term: int
) -> None:
    gate = threading.Event()
    async with snapshot_rig(tmp_path, SnapshotLimits(former_leader_timeout_ms=timeout_ms)) as rig:
        rig.send(Source(CHUNKS, {100: gate.wait}))
        await eventually(lambda: rig.receiver.count == 1)
        rig.send(Source(CHUNKS), snapshot_envelope(term=6))
        await eventually(lambda: rig.outcomes == [False])
        rig.send(Source(CHUNKS), snapshot_envelope(term=7))
        await eventually(lambda: len(rig.outcomes) >= 2)
        gate.set()
        await eventually(lambda: len(rig.outcomes) == 3)
        assert sorted(rig.outcomes) == [False, False, True]
        assert [received.envelope.message.term for received in rig.received] == [taken_term]
        await eventually(lambda: rig.on_disk() == [rig.received[0].file.name])


async def test_a_store_that_is_not_there_is_an_answer_too(rig: SnapshotRig) -> None:
    await rig.server.stop()
    source = rig.send(Source(CHUNKS))
    await eventually(lambda: rig.outcomes)
    assert (rig.outcomes, source.closed) == ([False], 1)


async def test_snapshots_wait_for_a_place_and_the_queue_is_bounded(tmp_path: Path) -> None:
    gate = threading.Event()
    async with snapshot_rig(tmp_path, SnapshotLimits(sending_max=1, waiting_max=2)) as rig:
        sources = [rig.send(Source(CHUNKS, {0: gate.wait}), snapshot_envelope(10 + n)) for n in range(4)]
        assert (rig.outcomes, sources[3].closed, rig.sender.count) == ([False], 1, 3)
        gate.set()
        await eventually(lambda: len(rig.outcomes) == 4)
        assert rig.outcomes == [False, True, True, True]


@pytest.mark.thorough
async def test_the_source_is_read_only_a_little_ahead_of_the_network(rig: SnapshotRig) -> None:
    """The receiver's disk is slow: the sender holds a few MiB, not the snapshot."""
    gate = threading.Event()
    create = rig.files.create

    def slow(head: SnapshotHead) -> Any:
        writer = create(head)
        write = writer.write
        writer.write = lambda frames: gate.wait() and write(frames)  # type: ignore[assignment]
        return writer

    rig.files.create = slow  # type: ignore[method-assign]
    source = rig.send(Source([NOISE[: 256 * 1024]] * 400))
    await eventually(lambda: source.made > 8)
    made, unchanged = -1, 0
    while unchanged < 4:
        unchanged = unchanged + 1 if made == source.made else 0
        made = source.made
        await asyncio.sleep(0.05)
    assert source.made * 256 * 1024 < 40 * MIB
    gate.set()
    await eventually(lambda: rig.outcomes)
    assert rig.outcomes == [True]


def _receive_until_killed(directory: Path, pipe: Connection) -> None:
    async def run() -> None:
        async with snapshot_rig(directory) as rig:
            pipe.send(rig.server.port)
            await asyncio.Event().wait()

    asyncio.run(run())


@pytest.mark.thorough
async def test_a_transfer_is_resumed_after_its_receiver_was_killed(tmp_path: Path) -> None:
    context = multiprocessing.get_context("spawn")
    ours, theirs = context.Pipe()
    process = context.Process(target=_receive_until_killed, args=(tmp_path / "two", theirs), daemon=True)
    process.start()
    gate = threading.Event()
    try:
        async with snapshot_rig(tmp_path / "one") as rig:
            port = await asyncio.get_running_loop().run_in_executor(None, ours.recv)
            rig.address = f"127.0.0.1:{port}"
            source = rig.send(Source([NOISE] * 9, {5: gate.wait}))
            snapshots = tmp_path / "two" / "snap"
            await eventually(lambda: [path for path in snapshots.iterdir() if path.stat().st_size > 2 * MIB])
            process.kill()
            await asyncio.to_thread(process.join)
            async with snapshot_rig(tmp_path / "two") as restarted:
                assert restarted.files.sweep(set()) == []
                rig.address = restarted.address
                gate.set()
                await eventually(lambda: rig.outcomes)
                assert (rig.outcomes, source.made, source.closed) == ([True], 9, 1)
                assert list(restarted.received[0].file.chunks()) == [NOISE] * 9
                assert restarted.got.bytes_received < 8 * MIB
                assert len(restarted.on_disk()) == 1
    finally:
        gate.set()
        process.kill()
        process.join()
        ours.close()
        theirs.close()
        process.close()


def test_the_pace_lets_a_burst_through_and_then_keeps_the_rate() -> None:
    now_s = 50.0
    pace = Pace(1000, lambda: now_s)
    now_s = 60.0
    assert pace.reserve(100) == 0.0
    assert pace.reserve(500) == pytest.approx(0.5)
    assert pace.reserve(1000) == pytest.approx(1.5)
    now_s = 61.5
    assert pace.reserve(0) == 0.0
    assert Pace(0, lambda: now_s).reserve(1 << 40) == 0.0


# ------------------------------------------------ bytes that are not a snapshot


async def dial(rig: SnapshotRig) -> FrameStream:
    stream = FrameStream()
    await asyncio.get_running_loop().create_connection(lambda: stream, "127.0.0.1", rig.server.port)
    return stream


async def kinds_until_closed(stream: FrameStream) -> list[int]:
    """Of the frames that come until the other end closes the connection, however they come together."""
    kinds: list[int] = []

    async def read_on() -> None:
        while True:
            kinds.extend(kind for kind, _ in await stream.read())

    with pytest.raises(FrameError, match="closed"):
        await read_on()
    return kinds


def chunk_frame(chunk: bytes, crc: int | None = None) -> bytes:
    body = pack_chunk(chunk)
    return encode_chunk_head(body, zlib.crc32(body) if crc is None else crc) + body


def totals_of(*chunks: bytes) -> SnapshotTotals:
    totals = SnapshotTotals()
    for chunk in chunks:
        totals.add(len(chunk), zlib.crc32(pack_chunk(chunk)))
    return totals


@pytest.mark.parametrize(
    ("case", "sent", "told"),
    [
        ("a damaged chunk", [chunk_frame(b"abc", 1)], "chunk 0 of the snapshot was damaged on its way"),
        ("a chunk is missing", [chunk_frame(b"abc"), encode_end(totals_of(b"abc", b"d"))], "not whole: 1 chunks"),
        ("chunks in another order", [chunk_frame(b"b"), chunk_frame(b"a"), encode_end(totals_of(b"a", b"b"))], "whole"),
        ("an empty frame", [encode_chunk_head(b"", 0)], "a snapshot chunk of 0 bytes"),
        ("an empty chunk", [chunk_frame(b"")], "claims to hold 0"),
        ("Raft messages", [encode_frame(FrameKind.ENVELOPES)], "a frame of kind 4 within a snapshot"),
        ("more behind the end", [encode_end(totals_of()) + chunk_frame(b"a")], "after the end"),
        ("a frame too long", [b"\xff\xff\xff\xff\x07"], "not a frame of the peer protocol"),
        ("an end too short", [encode_frame(FrameKind.SNAPSHOT_END, b"abc")], "the end of a snapshot has 3 bytes"),
    ],
)
async def test_what_is_not_a_snapshot_is_refused_with_the_reason(
    rig: SnapshotRig, case: str, sent: list[bytes], told: str
) -> None:
    stream = await dial(rig)
    await stream.write([Hello(CLUSTER, ONE, TWO).encode(FrameKind.SNAPSHOT_HELLO)])
    assert (await stream.read())[0][0] == FrameKind.WELCOME
    await stream.write([PROGRESS_FRAME + SnapshotHead(snapshot_envelope(), 3, bytes(16)).encode()])
    assert (await stream.read())[0][0] == FrameKind.SNAPSHOT_GO_AHEAD
    await stream.write([b"".join(sent)])
    [(kind, body)] = await stream.read()
    assert kind == FrameKind.REFUSAL
    assert told in bytes(body).decode()
    await eventually(lambda: rig.got.receive_failed == 1)
    stream.abort()
    assert rig.received == []
    assert all(rig.files.open(name) for name in rig.on_disk())


@pytest.mark.thorough
@pytest.mark.parametrize(
    ("chunks", "told"),
    [
        ([b"\xff\xff"], "does not decode"),
        ([encode_chunk(0, [(b"d", b""), (b"n", b"")])], "outside of its range"),
        ([encode_chunk(0, [(b"a", b"")])], "outside of its range"),
        ([encode_chunk(0, [(b"e", b""), (b"d", b"")])], "out of order"),
        ([encode_chunk(0, [(b"e", b"")]), encode_chunk(0, [(b"e", b"")])], "out of order"),
        ([encode_chunk(1, [(b"e", b"")]), encode_chunk(0, [(b"f", b"")])], "out of order"),
    ],
)
async def test_rows_that_the_region_cannot_hold_are_refused_before_the_core_hears_of_them(
    rig: SnapshotRig, caplog: pytest.LogCaptureFixture, chunks: list[bytes], told: str
) -> None:
    """Every checksum is right: the sender itself is mistaken, or lies."""
    caplog.set_level(logging.INFO)
    rig.rows_check = check_rows
    envelope = snapshot_envelope()
    region = Region(RegionId(10), b"c", b"m", INITIAL_EPOCH, (Peer(PeerId(11), ONE), Peer(PeerId(12), TWO)))
    assert envelope.message.snapshot is not None
    envelope.message.snapshot.data = encode_region(region)
    good = [encode_chunk(0, [(b"c", b""), (b"d", b"")]), encode_chunk(0, []), encode_chunk(1, [(b"c", b"")])]
    rig.send(Source(good), envelope)
    await eventually(lambda: rig.outcomes)  # which the sender hears after the receiver's core
    rig.send(Source(chunks), envelope)
    await eventually(lambda: len(rig.outcomes) == 2)
    assert rig.outcomes == [True, False]
    assert len(rig.received) == 1
    await eventually(lambda: told in str([record.__dict__ for record in caplog.records]))


def test_the_chunks_for_a_learner_are_unpacked_only_when_they_are_installed():
    envelope, unpacked = snapshot_envelope(), []
    for role in (PeerRole.LEARNER, PeerRole.VOTER):
        members = (Peer(envelope.to_peer, TWO, role),)
        envelope.message.snapshot.data = encode_region(Region(RegionId(10), b"", b"", INITIAL_EPOCH, members))
        check_rows(envelope)(lambda role=role: unpacked.append(role) or encode_chunk(0, []))
    assert unpacked == [PeerRole.VOTER]


async def test_a_head_must_be_a_snapshot(rig: SnapshotRig, caplog: pytest.LogCaptureFixture) -> None:
    caplog.set_level(logging.INFO)
    wrong_store = SnapshotHead(snapshot_envelope(to_store=StoreId(9)), 3, bytes(16)).encode()
    for sent, told in (
        (
            PROGRESS_FRAME + encode_frame(FrameKind.SNAPSHOT_TRANSFER_HEAD, b"abc"),
            "the head of a snapshot has only 3 bytes",
        ),
        (PROGRESS_FRAME + chunk_frame(b"abc"), "where only the head of a snapshot may come"),
        (PROGRESS_FRAME + wrong_store, "this is store 2, the snapshot is for store 9"),
        (wrong_store, "its sender runs an earlier release"),
    ):
        stream = await dial(rig)
        await stream.write([Hello(CLUSTER, ONE, TWO).encode(FrameKind.SNAPSHOT_HELLO)])
        await stream.read()
        await stream.write([sent])
        [(kind, body)] = await stream.read()
        assert (kind, told in bytes(body).decode()) == (FrameKind.REFUSAL, True), bytes(body)
        with pytest.raises(FrameError):
            await stream.read()
    assert rig.on_disk() == []


async def test_a_receiver_with_a_lower_version_of_the_stream_is_sent_nothing(
    rig: SnapshotRig, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    caplog.set_level(logging.INFO)
    monkeypatch.setattr("flaredb.server.peers.server.SNAPSHOT_WELCOME", b"\2")
    rig.send(Source([b"rows"]))
    await eventually(lambda: rig.outcomes)
    assert (rig.outcomes, rig.on_disk()) == ([False], [])
    assert "its receiver runs an earlier release" in str([record.__dict__ for record in caplog.records])


async def test_silence_after_the_welcome_ends_the_connection(tmp_path: Path) -> None:
    async with snapshot_rig(tmp_path, SnapshotLimits(answer_timeout_ms=50)) as rig:
        stream = await dial(rig)
        await stream.write([Hello(CLUSTER, ONE, TWO).encode(FrameKind.SNAPSHOT_HELLO)])
        assert await kinds_until_closed(stream) == [FrameKind.WELCOME, FrameKind.REFUSAL]
