"""Extra messages on real connections: new kinds beside stores that do not know them, and what the metrics count."""

from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from flaredb.server.store.node import StoreNode
from flaredb.wire.peers import tagged
from flaredb.wire.peers.frames import FrameError
from flaredb.wire.peers.messages import ExtraMessage
from tests.server.peers.test_link import ONE, TWO, envelope, eventually
from tests.server.peers.test_link import net as net
from tests.wire.peers.test_messages import MEANINGS


class Greeting(ExtraMessage):
    text: str


GREETING = Greeting(ONE, TWO, "hi")


@pytest.fixture(autouse=True)
def greetings_have_a_tag(monkeypatch):
    monkeypatch.setitem(tagged.TAGS, Greeting, 0xFFFF)


@pytest.mark.parametrize("receiver", ["knows the tag", "knows other tags"])
async def test_a_new_message_arrives_or_is_skipped_and_the_connection_goes_on(net, monkeypatch, receiver):
    if receiver == "knows other tags":
        monkeypatch.setattr("flaredb.wire.peers.peer_stream.encode_tagged", lambda _: b"\xff\xfeanything")
    await net.server()
    links, first, last = net.dialler(), MEANINGS["begun"], MEANINGS["ended"]
    links.send(TWO, [first, GREETING])
    await eventually(lambda: net.received)
    links.send(TWO, [last])
    await eventually(lambda: last in net.received)
    assert net.received == ([first, GREETING, last] if receiver == "knows the tag" else [first, last])
    assert links.counters.reconnects == 0


def test_a_tagged_message_may_get_more_fields():
    assert tagged.encode_tagged(GREETING) == b"\xff\xff\x93\x01\x02\xa2hi"
    assert tagged.decode_tagged(b"\xff\xff\x94\x01\x02\xa2hi\x07") == GREETING


@pytest.mark.parametrize("body", [b"", b"\xff\xff", b"\xff\xff\x92\x01\x02", b"\xff\xff\x93\x01\x02\xa1\xff"])
def test_a_damaged_tagged_message_is_refused(body):
    with pytest.raises(FrameError):
        tagged.decode_tagged(body)


async def test_the_metrics_of_raft_count_only_raft(net):
    batch = [*MEANINGS.values(), GREETING, envelope(1)]
    node = SimpleNamespace(counters=SimpleNamespace(raft_sent={}), links=Mock())
    StoreNode.send_raft(node, TWO, batch)
    assert node.counters.raft_sent == {"append": 1}

    server = await net.server()
    net.dialler().send(TWO, batch)
    await eventually(lambda: len(net.received) == len(batch))
    assert server.counters.messages_received == 1

    full = net.dialler(pending_envelopes_max=0)
    full.send(TWO, batch)
    assert full.counters.messages_dropped == 1
