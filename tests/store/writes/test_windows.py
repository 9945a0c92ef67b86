"""Large writes wait in front of the log while the links are congested, and for no other reason."""

from types import SimpleNamespace

import pytest

from flaredb.model.commands import DELETE_RANGE, TxnWrite, Write
from flaredb.model.errors import ServerIsBusy
from flaredb.model.limits import MIB
from flaredb.raft import MessageType
from flaredb.store.messages import LinksMeasured
from flaredb.store.parked import Awaited
from flaredb.wire.peers.messages import ProbeHop
from flaredb.wire.peers.untagged import from_envelope
from tests.store.harness import TICK_MS, put
from tests.store.txn.rig import Rig, prewrite

VALUE = bytes(MIB)


def stalled(congested_links):
    """No entry leaves the leader."""
    rig = Rig()
    rig.put(b"first")
    rig.drop = lambda each: each.from_store == rig.leader.id and each.message.msg_type is MessageType.MsgAppend
    others = sorted(rig.nodes.keys() - {rig.leader.id})[:congested_links]
    rig.leader.inbox.append(LinksMeasured({}, (), tuple((other, 0) for other in others)))
    return rig


def raw(_rig, key):
    return put(key, VALUE)


def transactional(rig, key):
    return TxnWrite(prewrite(rig.take_ts(), key, value=VALUE).command, MIB)


@pytest.mark.thorough
@pytest.mark.parametrize("write", [raw, transactional])
@pytest.mark.parametrize(("congested_links", "in_log"), [(0, 5), (1, 5), (2, 2)])
def test_only_links_that_a_majority_needs_hold_writes_back(write, congested_links, in_log):
    rig = stalled(congested_links)
    tokens = [rig.ask(write(rig, b"%d" % number)) for number in range(5)]
    rig.run_for(400)
    assert rig.leader.store.peers[1].proposals.size_bytes // MIB == in_log
    rig.drop = lambda _: False
    assert not any(isinstance(rig.answered(token), Exception) for token in tokens)


def test_a_held_write_of_a_closed_connection_does_not_replace_a_later_one():
    rig, client = stalled(2), SimpleNamespace(is_closed=False, unsent_bytes=0)
    tokens = [rig.ask(raw(rig, b"k"), client=client) for _ in range(3)]
    rig.run_for(20)
    client.is_closed, rig.drop = True, lambda _: False
    assert rig.do(put(b"k", b"later")) is None
    assert isinstance(rig.answered(tokens[-1]), ServerIsBusy)
    assert rig.get(rig.region, b"k") == b"later"


@pytest.mark.parametrize(
    ("congested_links", "step_ms", "leaves"), [(2, 10, True), (1, 10, False), (2, 3 * TICK_MS, False)]
)
def test_one_bad_link_or_a_lack_of_cpu_time_costs_no_leader(congested_links, step_ms, leaves):
    rig = stalled(congested_links)
    rig.ask(put(b"k", b"v"))
    for _ in range(2_500 // step_ms):
        rig.round(step_ms)
    assert any(type(from_envelope(each)) is ProbeHop for each in rig.sent) == leaves
    assert rig.leader.store.peers[1].is_leader != leaves


def holding(client):
    """A large write of key k is held back. Its caller may time out, and go on."""
    rig = stalled(2)
    tokens = [rig.ask(raw(rig, key), client=client) for key in (b"a", b"b", b"k")]
    rig.run_for(20)
    return rig, tokens


@pytest.mark.thorough
@pytest.mark.parametrize(
    ("later", "value"),
    [
        ([put(b"k", b"later")], b"later"),
        ([Write([(DELETE_RANGE, 0, b"j", b"")], 1)], None),
        ([Write([(DELETE_RANGE, 0, b"k", b"l")], 2), put(b"k", b"1"), put(b"k", b"2")], b"2"),
    ],
)
def test_a_held_write_does_not_replace_later_ones_of_its_connection(later, value):
    client = SimpleNamespace(is_closed=False, unsent_bytes=0)
    rig, tokens = holding(client)
    tokens += [rig.ask(write, client=client) for write in later]
    rig.run_for(200)
    rig.drop = lambda _: False
    assert not any(map(rig.answered, tokens))
    stored = rig.get(rig.region, b"k")
    assert (stored and stored[:10]) == value


def test_other_keys_and_other_connections_pass_a_held_write():
    client, other = (SimpleNamespace(is_closed=False, unsent_bytes=0) for _ in range(2))
    rig, _ = holding(client)
    rig.ask(put(b"k", b"v"), client=other)
    rig.ask(Write([*put(b"j", b"v").operations, *put(b"l", b"v").operations], 4), client=client)
    rig.ask(Write([(DELETE_RANGE, 0, b"j", b"k")], 2), client=client)
    rig.run_for(20)
    assert len(rig.leader.store.parked.queues[Awaited.LINKS]) == 1
