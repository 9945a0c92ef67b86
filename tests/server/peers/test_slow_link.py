"""The two connections to a store, through a relay that lets a counted number of bytes pass."""

import asyncio
import socket
from contextlib import suppress

import pytest

from flaredb.model.limits import KIB, MIB
from flaredb.raft.types import MessageType
from flaredb.wire.peers.peer_stream import FrameKind
from tests.patience import HANG_S
from tests.server.peers.test_link import TWO, Net, eventually
from tests.wire.peers.test_send_queue import message

LARGE = bytes(8 * MIB)
NO_LIMIT = 1 << 60


class Rig(Net):
    """``allowed``: how many more bytes the newest connection of each kind may carry. The test takes the polls."""

    async def start(self):
        self.port, self.tasks, self.hellos, self.allowed = (await self.server()).port, [], [], {}
        self.new_data_bytes, self.measured = NO_LIMIT, []
        listener = socket.create_server(("127.0.0.1", 0))
        listener.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 64 * KIB)
        listener.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.relay = await asyncio.start_server(self._accept, sock=listener)
        self.address = f"127.0.0.1:{listener.getsockname()[1]}"
        self.out = self.dialler(stop_flush_ms=10)
        await self.deliver(message(1, b"first"))

    async def stop(self):
        await self.out.stop()
        self.relay.close()
        for task in self.tasks:
            task.cancel()
        await asyncio.gather(*self.tasks, return_exceptions=True)
        await self.servers[0].stop()

    def _accept(self, reader, writer):
        self.tasks.append(asyncio.create_task(self._relay(reader, writer)))

    async def _relay(self, reader, writer):
        try:
            hello = await reader.read(KIB)
            self.hellos.append(hello[4])
            allowed = self.allowed[hello[4]] = [self.new_data_bytes if hello[4] == FrameKind.DATA_HELLO else NO_LIMIT]
            await eventually(lambda: allowed[0] >= 0)
            far_reader, far_writer = await asyncio.open_connection("127.0.0.1", self.port)
            far_writer.write(hello)
            await asyncio.gather(self._pass(reader, far_writer, allowed), self._pass(far_reader, writer, [NO_LIMIT]))
        finally:
            writer.close()

    async def _pass(self, reader, writer, allowed):
        try:
            with suppress(OSError):
                while data := await reader.read(16 * KIB):
                    await eventually(lambda: allowed[0] > 0)
                    allowed[0] -= len(data)
                    writer.write(data)
        finally:
            writer.close()

    def allow(self, size_bytes, kind=FrameKind.DATA_HELLO):
        self.allowed[kind][0] = size_bytes

    def has(self, region_id):
        return any(each.region_id == region_id for each in self.received)

    async def deliver(self, envelope):
        self.received.clear()
        self.out.send(TWO, [envelope])
        await eventually(lambda: self.has(envelope.region_id))

    async def poll(self, echo=0):
        """One look. The timer of the next one is hours away, so round trips add nothing to the patience."""
        self.out.watch(lambda _store_id: echo, 100_000_000, self.measured.append)
        for _ in range(5):
            await asyncio.sleep(0.001)


@pytest.fixture
async def rig(monkeypatch):
    monkeypatch.setattr("flaredb.server.peers.server.RECEIPT_SECONDS", 0)
    rig = Rig()
    yield rig
    await rig.stop()


async def test_heartbeats_and_small_writes_overtake_a_large_one(rig):
    await rig.start()
    rig.allow(0)
    rig.out.send(TWO, [message(2, LARGE)])
    await rig.deliver(message(3, kind=MessageType.MsgHeartbeat))
    rig.allow(MIB)
    await rig.deliver(message(4, b"small"))
    assert not rig.has(2)
    rig.allow(NO_LIMIT)
    await eventually(lambda: rig.has(2))
    assert rig.received[-1].message.entries[0].data == LARGE
    assert rig.out.counters.bytes_sent < 1.01 * len(LARGE)


@pytest.mark.thorough
async def test_a_connection_that_trickles_is_kept_and_its_regions_are_reported(rig):
    await rig.start()
    rig.allow(0)
    rig.out.send(TWO, [message(2, LARGE)])
    for _ in range(30):
        rig.allow(1)
        await eventually(lambda: rig.allowed[FrameKind.DATA_HELLO][0] <= 0)
        await rig.poll()
    assert (len(rig.hellos), rig.unreached) == (2, [])
    assert ((TWO, 2),) in [each.sending for each in rig.measured]
    assert list(rig.out.round_trips_ms()) == [TWO]


async def test_a_dead_data_connection_is_replaced_within_an_election_timeout_and_a_half(rig):
    await rig.start()
    rig.allow(0)
    for _ in range(6):
        await rig.poll()
    assert rig.unreached == [TWO]
    await rig.deliver(message(2, b"again"))
    assert rig.hellos == [FrameKind.HELLO, FrameKind.DATA_HELLO, FrameKind.DATA_HELLO]


@pytest.mark.thorough
async def test_a_link_to_a_quiet_store_is_pinged_only_after_it_was_used(rig):
    await rig.start()
    async with asyncio.timeout(HANG_S):
        while rig.out.in_use:
            await rig.poll(None)
    before = [left for (left,) in rig.allowed.values()]
    for _ in range(10):
        await rig.poll(None)
    assert [left for (left,) in rig.allowed.values()] == before
    assert list(rig.measured[-1].round_trips_ms) == [TWO]
    rig.allow(0)
    rig.out.send(TWO, [message(2, b"lost")])
    for _ in range(6):
        await rig.poll(None)
    assert rig.unreached == [TWO]


async def test_a_dead_control_connection_is_replaced_without_a_loss_of_appends(rig):
    await rig.start()
    rig.allow(0, FrameKind.HELLO)
    for _ in range(10):
        await rig.poll()
    assert not rig.out.connected()
    await rig.deliver(message(2, b"meanwhile"))
    await rig.deliver(message(3, kind=MessageType.MsgHeartbeat))
    assert (rig.hellos, rig.unreached) == ([FrameKind.HELLO, FrameKind.DATA_HELLO, FrameKind.HELLO], [])


@pytest.mark.thorough
@pytest.mark.parametrize("new_data_bytes", [0, -1], ids=["silent", "no welcome"])
async def test_appends_take_the_control_connection_only_while_no_data_connection_works(rig, new_data_bytes):
    await rig.start()
    rig.allow(0)
    rig.new_data_bytes, polls = new_data_bytes, 0
    while not rig.has(2):
        assert (polls := polls + 1) < 1_000
        rig.out.send(TWO, [message(2, bytes(100 * KIB))])
        await rig.poll()
    rig.new_data_bytes = NO_LIMIT
    rig.allow(NO_LIMIT)
    while NO_LIMIT - rig.allowed[FrameKind.DATA_HELLO][0] < 100 * KIB:
        await rig.deliver(message(3, bytes(100 * KIB)))
        await rig.poll()
    assert rig.hellos.count(FrameKind.HELLO) == 1


@pytest.mark.thorough
async def test_data_connections_that_carry_only_a_few_bytes_get_neither_the_appends_nor_more_patience(rig):
    await rig.start()
    rig.allow(0)
    rig.new_data_bytes, polls = KIB, 0
    while not rig.has(2):
        assert (polls := polls + 1) < 1_000
        rig.out.send(TWO, [message(2, bytes(100 * KIB))])
        await rig.poll()
    for reconnects in (2, 3):
        while rig.out.counters.reconnects < reconnects:
            await rig.deliver(message(3, kind=MessageType.MsgHeartbeat))
            assert (polls := polls + 1) < 1_000
            await asyncio.sleep(0.005)
        for _ in range(20):
            await rig.poll()
        await rig.deliver(message(4, bytes(100 * KIB)))


async def test_appends_follow_the_control_connection_to_another_address(rig):
    await rig.start()
    rig.allow(0)
    rig.address = f"127.0.0.1:{rig.port}"
    rig.tasks[0].cancel()
    await eventually(lambda: not rig.out.connected())
    await rig.deliver(message(2, kind=MessageType.MsgHeartbeat))
    await rig.deliver(message(3, b"to the new address"))
