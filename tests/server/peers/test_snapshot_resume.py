"""Transfers that break, over real sockets and files."""

import asyncio
import threading
from random import Random

import pytest

from flaredb.model.limits import MIB
from flaredb.server.peers.snapshot_limits import SnapshotLimits
from flaredb.wire.peers.peer_stream import FrameKind, Hello
from flaredb.wire.peers.snapshot_stream import PROGRESS_FRAME, ChunkFrame, SnapshotHead, SnapshotTotals
from tests.server.peers.test_snapshots import dial, eventually
from tests.server.snapshot_rig import CLUSTER, ONE, TWO, Source, snapshot_envelope, snapshot_rig

CHUNKS = [Random(number).randbytes(MIB) for number in range(6)]
QUICK = SnapshotLimits(resume_pause_ms=10, bytes_per_second=0)


@pytest.fixture
def gate():
    made = threading.Event()
    yield made
    made.set()


async def interrupt(rig, gate):
    """Break a transfer of which the receiver has four chunks. The sender goes on once the gate is open."""
    source = rig.send(Source(CHUNKS, {4: gate.wait}))
    await eventually(lambda: any(path.stat().st_size > 4 * MIB for path in rig.files.directory.iterdir()))
    rig.receiver._receiving[10].stream.abort()
    await eventually(lambda: rig.got.receive_failed == 1)
    (partial,) = rig.files.directory.iterdir()
    return source, partial


@pytest.mark.thorough
@pytest.mark.parametrize(("damaged_at", "received_mib"), [(None, 6), (5 * MIB // 2, 8)])
async def test_only_what_is_missing_or_damaged_is_sent_again(tmp_path, gate, damaged_at, received_mib):
    async with snapshot_rig(tmp_path, QUICK) as rig:
        source, partial = await interrupt(rig, gate)
        if damaged_at:
            with partial.open("r+b") as file:
                file.seek(damaged_at)
                file.write(b"damage")
        gate.set()
        await eventually(lambda: rig.outcomes)
        assert (rig.outcomes, source.made, source.closed) == ([True], 6, 1)
        assert list(rig.received[0].file.chunks()) == CHUNKS
        assert rig.got.bytes_received // MIB == received_mib
        assert rig.on_disk() == [rig.received[0].file.name]


@pytest.mark.thorough
@pytest.mark.parametrize("cause", ["lost file", "refusal", "full disk"])
async def test_a_transfer_that_cannot_be_resumed_fails_and_the_next_leaves_nothing_of_it(
    tmp_path, gate, monkeypatch, cause
):
    async with snapshot_rig(tmp_path, QUICK) as rig:
        source, partial = await interrupt(rig, gate)
        with monkeypatch.context() as patched:
            if cause == "lost file":
                partial.unlink()
            elif cause == "refusal":
                patched.setattr(rig, "refusal", lambda envelope: "the peer was removed")
            else:
                patched.setattr(rig, "lack_of_room", "the disk is too full")
            gate.set()
            await eventually(lambda: rig.outcomes and not rig.receiver.count)
        assert (rig.outcomes, source.closed) == ([False], 1)
        assert rig.receiver._coming_bytes == 0, "the room that it has reserved is free again"
        assert cause != "full disk" or rig.on_disk() == []
        rig.send(Source(CHUNKS[::-1]))
        await eventually(lambda: len(rig.outcomes) == 2)
        assert list(rig.received[0].file.chunks()) == CHUNKS[::-1]
        assert rig.on_disk() == [rig.received[0].file.name]


async def test_a_sender_does_not_wait_for_its_receiver_for_ever(tmp_path, gate):
    async with snapshot_rig(tmp_path, SnapshotLimits(resume_pause_ms=10, resume_timeout_ms=50)) as rig:
        source, _ = await interrupt(rig, gate)
        await rig.server.stop()
        gate.set()
        await eventually(lambda: rig.outcomes)
        assert (rig.outcomes, source.closed) == ([False], 1)


async def test_a_new_connection_replaces_one_that_the_receiver_takes_for_alive(tmp_path):
    async with snapshot_rig(tmp_path, QUICK) as rig:
        streams = [await dial(rig), await dial(rig)]
        for count, stream in enumerate(streams):
            await stream.write([Hello(CLUSTER, ONE, TWO).encode(FrameKind.SNAPSHOT_HELLO)])
            await stream.expect(FrameKind.WELCOME)
            await stream.write([PROGRESS_FRAME + SnapshotHead(snapshot_envelope(), MIB, b"a" * 16).encode()])
            assert SnapshotTotals.decode(await stream.expect(FrameKind.SNAPSHOT_GO_AHEAD)).chunks == count
            await stream.write([ChunkFrame.of(CHUNKS[0]).data])
            await eventually(lambda: any(path.stat().st_size > MIB for path in rig.files.directory.iterdir()))
        await asyncio.gather(*(stream.close(0) for stream in streams))
