"""Packed chunks, and where a transfer continues after any cut or damage of its partial file."""

from io import BytesIO
from random import Random

import pytest

from flaredb.wire.peers.frames import FrameError
from flaredb.wire.peers.peer_stream import FrameReader
from flaredb.wire.peers.snapshot_stream import ChunkFrame, SentChunks, encode_end, pack_chunk, unpack_chunk
from flaredb.wire.records import StateCorrupted
from flaredb.wire.snapshot_file import MAGIC, IncomingChunks, read_chunks
from flaredb.wire.snapshots import encode_chunk

CHUNKS = [b"first", b"second " * 50, b"3", b"fourth" * 9]


def send(chunks, kept_bytes=1 << 20):
    sent = SentChunks(kept_bytes)
    return sent, [sent.add(ChunkFrame.of(chunk)) for chunk in chunks]


def receive(file, frames=(), check=lambda chunk: None):
    incoming = IncomingChunks(file, check)
    for kind, body in FrameReader().feed(b"".join(frames)):
        incoming.take(kind, body)
    return incoming


def test_small_rows_shrink_and_noise_does_not_grow():
    rows = encode_chunk(0, [(b"row/%010d" % n, b'{"id":%d,"state":"paid"}' % n) for n in range(5000)])
    noise = Random(1).randbytes(100_000)
    for chunk, size_max in ((rows, len(rows) // 5), (noise, len(noise) + 4), (noise + rows, len(noise + rows) // 2)):
        packed = pack_chunk(chunk)
        assert len(packed) <= size_max
        assert unpack_chunk(packed) == chunk


@pytest.mark.parametrize("claimed", [0, 1, 999, 1001, 1 << 31])
def test_a_packed_chunk_must_hold_what_it_claims(claimed):
    with pytest.raises(StateCorrupted):
        unpack_chunk(claimed.to_bytes(4, "big") + pack_chunk(b"a" * 1000)[4:])


def test_after_any_cut_or_flipped_bit_exactly_the_rest_is_sent():
    sent, frames = send(CHUNKS)
    ends = []
    for count in range(1, len(frames) + 1):
        receive(file := BytesIO(), frames[:count])
        ends.append(file.tell())
    whole = file.getvalue()
    for at in range(len(whole)):
        intact = sum(end <= at for end in ends)
        for data in (whole[:at], whole[:at] + bytes([whole[at] ^ 4]) + whole[at + 1 :], whole[:at] + b"\xff" * 999):
            if data[at : at + 1] == whole[at : at + 1]:
                continue
            file = BytesIO(data)
            held = receive(file).totals
            assert (held.chunks, file.getvalue()) == (intact, whole[: ends[intact - 1]] if intact else MAGIC)
            if intact:
                assert sent.after(held) == frames[intact:]
                assert receive(file, [*sent.after(held), encode_end(sent.totals)]).is_complete
                assert list(read_chunks(file)) == CHUNKS


def test_a_file_that_has_its_end_but_not_its_name_needs_only_the_end_again():
    sent, frames = send(CHUNKS)
    receive(file := BytesIO(), [*frames, encode_end(sent.totals)])
    assert sent.after(receive(file).totals) == []
    receive(file, [encode_end(sent.totals)])
    assert list(read_chunks(file)) == CHUNKS


def test_the_check_of_the_rows_continues_from_the_last_chunk_that_is_kept():
    _, frames = send(CHUNKS)
    receive(file := BytesIO(), frames[:2])
    checked = []
    receive(file, frames[2:], lambda unpack: checked.append(unpack()))
    assert checked == CHUNKS[1:]


@pytest.mark.parametrize("held", [[], [b"fir5t"], [CHUNKS[1], CHUNKS[0]], [*CHUNKS, b"more"]])
def test_chunks_of_another_snapshot_are_not_continued(held):
    with pytest.raises(FrameError, match="cannot be resumed"):
        send(CHUNKS)[0].after(receive(BytesIO(), send(held)[1]).totals)


def test_a_sender_keeps_only_its_last_frames():
    _, frames = send(CHUNKS)
    sent, _ = send(CHUNKS, len(frames[2] + frames[3]))
    assert sent.after(receive(BytesIO(), frames[:2]).totals) == frames[2:]
    with pytest.raises(FrameError, match="has 1 of the 4 chunks"):
        sent.after(receive(BytesIO(), frames[:1]).totals)
