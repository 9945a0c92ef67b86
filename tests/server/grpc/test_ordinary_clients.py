"""What gRPC's libraries do at full speed meets no guard; gzip; texts for unknown methods."""

import asyncio
import gzip

import pytest

from flaredb.model.limits import KIB, MIB
from flaredb.server.grpc import frames as f
from flaredb.server.grpc.call import Status
from tests.patience import HANG_S
from tests.server.grpc.peer import HOLD, TALK, Peer, check_sums, goaway_code, message
from tests.server.grpc.test_front import serve
from tests.server.kv_rig import open_channel, until

PING = f.frame(f.PING, 0, 0, bytes(8))
CANCEL = f.ErrorCode.CANCEL


def test_every_response_may_be_answered_with_a_ping_and_new_settings_but_not_with_a_flood():
    peer = Peer(quick_frames_max=5)
    peer.give(peer.open(1, TALK))
    for _ in range(100):
        assert goaway_code(peer.give(f.frame(f.DATA, 0, 1, message(b"x")) + PING + f.settings({}))) is None
    assert goaway_code(peer.give(PING * 10)) == f.ErrorCode.ENHANCE_YOUR_CALM


def test_pings_may_come_long_after_the_responses():
    peer = Peer(quick_frames_max=5)
    peer.give(b"".join(peer.call(stream, b"x") for stream in range(1, 200, 2)))
    assert goaway_code(peer.give(PING * 100)) is None


def test_any_number_of_calls_may_time_out():
    peer = Peer(resets_max=5)
    for stream in range(1, 200, 2):
        peer.give(peer.call(stream, b"x", HOLD))
        assert goaway_code(peer.give(f.reset(stream, CANCEL))) is None


def test_calls_may_be_cancelled_at_once_while_others_are_served():
    peer = Peer(resets_max=5)
    for stream in range(1, 400, 4):
        assert goaway_code(peer.give(peer.open(stream) + f.reset(stream, CANCEL) + peer.call(stream + 2, b""))) is None


def test_a_call_that_ends_in_a_frame_of_its_own_is_not_partly_received_any_more():
    peer = Peer(message_bytes_max=100)
    for stream in range(1, 20, 2):
        data = f.frame(f.DATA, 0, stream, message(bytes(60))) + f.frame(f.DATA, f.END_STREAM, stream)
        peer.give(peer.open(stream, HOLD) + data)
    assert len(peer.held) == 10
    check_sums(peer)


def upload_in_turns(peer, windows, streams, size):
    """As grpc-go: a frame of each call in turn, within ``windows``, where 0 has that of new streams."""
    left = {stream: message(bytes(size)) for stream in streams}
    windows |= dict.fromkeys(streams, windows[0])
    peer.give(b"".join(peer.open(stream, HOLD) for stream in streams))
    while any(left.values()):
        data = b""
        for stream in streams:
            if piece := left[stream][: max(0, min(4 * KIB, windows[stream]))]:
                left[stream] = left[stream][len(piece) :]
                windows[stream] -= len(piece)
                data += f.frame(f.DATA, 0 if left[stream] else f.END_STREAM, stream, piece)
        assert data, "all calls wait for a window"
        for frame in peer.give(data):
            assert frame.kind in (f.SETTINGS, f.WINDOW_UPDATE)
            if frame.kind == f.SETTINGS:
                change = int.from_bytes(frame.body[2:]) - windows[0]
                windows |= {stream: window + change for stream, window in windows.items()}
            elif frame.stream:
                windows[frame.stream] += int.from_bytes(frame.body)
        assert 128 * KIB <= windows[1] <= 256 * KIB, "a stream neither waits nor gathers window"


@pytest.mark.thorough
def test_large_requests_take_turns_instead_of_being_refused():
    peer = Peer(message_bytes_max=2 * MIB, crowded_bytes=256 * KIB, stream_window_bytes=128 * KIB)
    peer.give(peer.open(1, TALK))
    windows = dict.fromkeys((0, 1), 128 * KIB)
    for first in (101, 201, 301):
        upload_in_turns(peer, windows, range(first, first + 60, 2), 300 * KIB)
        assert windows[0] == 128 * KIB
    assert len(peer.held) == 90


async def test_grpcio_follows_the_turns():
    async with (
        serve(crowded_bytes=1, stream_window_bytes=128 * KIB) as rig,
        open_channel(rig.port) as channel,
    ):
        calls = [channel.unary_unary("/s/Hold")(bytes(MIB), timeout=HANG_S) for _ in range(20)]
        await until(lambda: len(rig.held) == 20, "all requests")
        for stream in rig.held:
            stream.answer(b"done")
        assert await asyncio.gather(*calls) == [b"done"] * 20


def test_a_long_status_text_fits_the_limit_of_clients():
    assert len(f.trailers(Status.INTERNAL, "键" * 5_000)) < 7 * KIB


def packed(data):
    return message(gzip.compress(data), compressed=1)


@pytest.mark.parametrize(
    ("sent", "status"),
    [
        (packed(bytes(1_000)), Status.OK),
        (message(bytes(1_000)), Status.OK),
        (packed(bytes(1_001)), Status.RESOURCE_EXHAUSTED),
        (packed(bytes(100_000))[:-4] + bytes(4), Status.INTERNAL),
        (message(gzip.compress(b"x") * 2, compressed=1), Status.INTERNAL),
        (message(bytes(30), compressed=1), Status.INTERNAL),
        (message(gzip.compress(b"x"), compressed=2), Status.INTERNAL),
    ],
    ids=["gzip", "not compressed", "too large", "understated size", "more behind it", "no gzip", "unknown flag"],
)
@pytest.mark.parametrize("path", [b"/s/Echo", TALK])
def test_gzip(path, sent, status):
    peer = Peer(message_bytes_max=1_000)
    frames = peer.give(peer.open(1, path, grpc_encoding="gzip") + f.frame(f.DATA, f.END_STREAM, 1, sent))
    assert peer.outcome(frames, 1)[:2] == (b"" if status else message(bytes(1_000)), status)
    assert (("cancel", 1) in peer.log) == (path == TALK and status != Status.OK)


def test_messages_stay_compressed_while_their_handler_has_no_room():
    peer = Peer()
    peer.give(peer.open(1, TALK, grpc_encoding="gzip"))
    stream = peer.connection.streams[1]
    peer.connection.pause_reading(stream)
    peer.give(f.frame(f.DATA, f.END_STREAM, 1, packed(b"a") + message(b"b") + packed(b"")))
    assert peer.log == [("open", 1)]
    peer.connection.resume_reading(stream)
    assert peer.log[1:] == [("message", 1, b"a"), ("message", 1, b"b"), ("message", 1, b""), ("end", 1)]


@pytest.mark.parametrize(
    ("path", "instead"),
    [
        ("/import_sstpb.ImportSST/Upload", "flaredb kv import"),
        ("/cdcpb.ChangeData/EventFeed", "flaredb kv watch"),
        ("/backup.Backup/backup", "flaredb backup"),
        ("/etcdserverpb.Lease/LeaseGrant", "contains no etcd"),
        ("/other.Service/Call", "tikvpb.Tikv"),
    ],
)
def test_an_unknown_service_is_told_what_works_instead(path, instead):
    peer = Peer()
    _, status, text = peer.outcome(peer.give(peer.call(1, b"", path.encode())), 1)
    assert status == Status.UNIMPLEMENTED
    assert path in text
    assert instead in text
