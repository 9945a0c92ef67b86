"""The client's side of HTTP/2, with frames that the servers at hand do not send."""

from contextlib import suppress
from random import Random

import pytest

from flaredb.rpc.connection import Connection, Stream
from flaredb.server.grpc import frames as f
from flaredb.wire import client_frames, raw_calls
from flaredb.wire.http2 import ConnectionFault, ErrorCode, Status


class Peer:
    def __init__(self, settings=None):
        self.written, self.messages, self.ends = bytearray(), [], []
        self.connection = Connection(self.written.extend, lambda: None)
        self.connection.receive(f.settings(settings or {}))

    def call(self, request=b"?"):
        stream = Stream(b"\x83", self.messages.append, self.ends.append)
        stream.send(request, is_last=True)
        self.connection.open(stream)
        return stream


def message(data):
    return len(data).to_bytes(5) + data


BODY = message(b"one") + message(b"") + message(b"three")
RESPONSE = b"".join(
    (
        f.frame(f.HEADERS, f.PADDED | f.HAS_PRIORITY, 1, b"\x02" + bytes(5) + f.RESPONSE_BLOCK[:4] + bytes(2)),
        f.frame(f.CONTINUATION, f.END_HEADERS, 1, f.RESPONSE_BLOCK[4:]),
        f.frame(99, 0, 0, b"unknown"),
        f.frame(f.DATA, f.PADDED, 1, b"\x01" + BODY[:2] + b"\0"),
        f.frame(f.PING, 0, 0, b"12345678"),
        f.frame(f.DATA, 0, 1, BODY[2:]),
        f.frame(f.HEADERS, f.END_HEADERS | f.END_STREAM, 1, f.OK_TRAILERS),
    )
)


@pytest.mark.parametrize("step", [1, 7, 1000])
def test_a_response_may_be_cut_anywhere(step):
    peer = Peer()
    peer.call()
    for at in range(0, len(RESPONSE), step):
        peer.connection.receive(RESPONSE[at : at + step])
    assert (peer.messages, peer.ends) == ([b"one", b"", b"three"], [None])
    assert peer.written.endswith(f.frame(f.PING, f.ACK, 0, b"12345678"))


def test_only_what_has_not_left_or_lies_beyond_goaway_counts_as_unsent():
    peer = Peer({f.MAX_CONCURRENT_STREAMS: 4})
    for _ in range(7):
        peer.call()
    peer.connection.receive(f.reset(1, ErrorCode.REFUSED_STREAM) + f.reset(3, ErrorCode.INTERNAL_ERROR))
    peer.connection.receive(f.goaway(7, ErrorCode.NO_ERROR))
    peer.connection.end(Status.UNAVAILABLE, "closed")
    assert [error.is_unsent for error in peer.ends] == [False, False, True, True, True, False, False]


def test_a_window_that_shrinks_is_kept():
    peer = Peer({f.INITIAL_WINDOW_SIZE: 10})
    stream = peer.call(b"x" * 20)
    peer.connection.receive(f.settings({f.INITIAL_WINDOW_SIZE: 4}) + f.window_update(1, 8))
    assert peer.written.count(b"x") == 7
    peer.connection.receive(f.settings({f.INITIAL_WINDOW_SIZE: 100}))
    assert (peer.written.count(b"x"), stream.is_half_closed) == (20, True)


def test_damaged_responses_end_the_connection_or_the_call_once():
    rng = Random(1)
    for _ in range(1_000):
        peer, data = Peer(), bytearray(RESPONSE)
        peer.call()
        for _ in range(rng.randint(1, 4)):
            data[rng.randrange(len(data))] = rng.choice((0, 1, 4, 7, 8, rng.randrange(256)))
        with suppress(ConnectionFault):
            peer.connection.receive(bytes(data))
        peer.connection.end(Status.UNAVAILABLE, "closed")
        assert len(peer.ends) == 1


@pytest.mark.parametrize("size", [0, 1, 120, 121, 127, 128, 300, 16_383, 16_384])
def test_frames_of_one_call_are_like_others(size):
    data = (b"\x12\x01\x05" * size)[:size]
    for number in (0, 127):
        usual = client_frames.frame([client_frames.entry(b"\xfa\x0f", data)], [number])
        assert client_frames.frame_of_one(b"\xfa\x0f", data, number) == usual
    entry = b"\x0a" + raw_calls.varint(size) + data
    for ids in ([5], [128], [2**64 - 1], [5, 6]):
        response = b"".join(raw_calls.frame([entry] * len(ids), ids))
        assert list(client_frames.read_frame(response)) == [(data, number) for number in ids]


def test_the_first_call_after_each_lowering_confirms_the_table_size():
    peer = Peer()
    for first_id, size, update in ((1, 4096, b""), (5, 100, f.NO_TABLE), (9, 0, f.NO_TABLE)):
        peer.connection.receive(f.settings({f.HEADER_TABLE_SIZE: size}))
        peer.call()
        peer.call()
        assert f.SETTINGS_ACK + f.frame(f.HEADERS, f.END_HEADERS, first_id, update + b"\x83") in peer.written
        assert f.frame(f.HEADERS, f.END_HEADERS, first_id + 2, b"\x83") in peer.written
