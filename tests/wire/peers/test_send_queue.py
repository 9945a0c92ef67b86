"""Which message takes which connection, and how regions share a busy one."""

from random import Random

import pytest

from flaredb.model.limits import KIB, MIB
from flaredb.raft.types import Entry, Message, MessageType
from flaredb.wire.peers.envelopes import RaftEnvelope
from flaredb.wire.peers.frames import FrameError, decode_envelopes
from flaredb.wire.peers.peer_stream import FRAME_SIZE_BYTES_MAX, FrameKind, FrameReader, PieceJoiner, encode_piece_head
from flaredb.wire.peers.send_queue import PIECE_BYTES, SendQueue


def message(region_id, data=b"", kind=MessageType.MsgAppend):
    entries = [Entry(index=2, data=data)] if data else []
    return RaftEnvelope(region_id, 11, 1, 12, 2, 1, 1, Message(kind, to=12, from_=11, term=1, index=1, entries=entries))


class Receiver:
    def __init__(self):
        self.pieces, self.data, self.size_bytes = PieceJoiner(), {}, 0

    def feed(self, frames):
        self.size_bytes += len(frames)
        for kind, body in FrameReader(FRAME_SIZE_BYTES_MAX).feed(frames):
            batch = self.pieces.add(body) if kind == FrameKind.PIECE else body
            for each in decode_envelopes(batch) if batch else ():
                self.data.setdefault(each.region_id, []).append(each.message.entries[0].data)


def test_only_appends_ever_wait():
    queue, append = SendQueue(), message(1, b"x")
    beat, ack = message(1, kind=MessageType.MsgHeartbeat), message(2, kind=MessageType.MsgAppendResponse)
    assert queue.route([append, beat, ack], is_writable=True) == ([beat], [append, ack], 0)
    assert queue.route([append, beat, ack], is_writable=False) == ([beat, ack], [], 0)
    assert queue.route([append], is_writable=True) == ([], [], 0), "it must not overtake the one that waits"
    assert len(queue) == 2


@pytest.mark.parametrize("seed", range(5))
def test_each_region_arrives_whole_and_in_order(seed):
    rng, queue, receiver, sent = Random(seed), SendQueue(), Receiver(), {}
    for _ in range(200):
        region_id, data = rng.randrange(1, 6), rng.randbytes(rng.choice((1, rng.randrange(1, 3_000))))
        sent.setdefault(region_id, []).append(data)
        queue.route([message(region_id, data)], is_writable=False)
        receiver.feed(queue.take(rng.randrange(1, 500)))
    while queue.size_bytes:
        receiver.feed(queue.take())
    assert receiver.data == sent
    assert not queue.region_ids()


def test_a_small_write_waits_for_one_turn_however_many_regions_have_a_backlog():
    queue, receiver = SendQueue(), Receiver()
    queue.route([message(region_id, bytes(MIB)) for region_id in range(1, 31)], is_writable=True)
    for _ in range(30):
        receiver.feed(queue.take())
    queue.route([message(99, b"small")], is_writable=True)
    before = receiver.size_bytes
    receiver.feed(queue.take())
    assert receiver.data == {99: [b"small"]}
    assert receiver.size_bytes - before < 2 * PIECE_BYTES


def test_a_full_queue_refuses_a_region_until_there_is_room_but_takes_small_writes():
    queue, large = SendQueue(100 * KIB), bytes(100 * KIB)

    def dropped(*messages):
        return [queue.route([each], is_writable=False)[2] for each in messages]

    assert dropped(message(1, large), message(2, large), message(3, large), message(4, b"x")) == [0, 1, 1, 0]
    queue.readmit()
    assert dropped(message(2), message(1, large)) == [1, 0]
    while queue.size_bytes:
        queue.take()
    queue.readmit()
    assert dropped(message(2), message(3)) == [0, 1]


@pytest.mark.parametrize(("offset", "size_bytes", "batch_bytes"), [(5, 1, 10), (0, 11, 10), (0, 0, 0)])
def test_a_piece_that_does_not_fit_ends_the_connection(offset, size_bytes, batch_bytes):
    with pytest.raises(FrameError, match="piece"):
        Receiver().feed(encode_piece_head(1, offset, size_bytes, batch_bytes) + bytes(size_bytes))
