"""A store that is told to stop: leaders first, for a bounded time, and at once when told again."""

import asyncio
import os
import signal
from types import SimpleNamespace
from typing import Any

import pytest

from flaredb.server.process import serve
from flaredb.server.settings.settings import load_store_settings
from flaredb.server.store.node import StoreNode
from flaredb.store.messages import Input, LeadersHandedOver
from tests.patience import HANG_S
from tests.server.fake_pd import eventually


class FakeParts:
    """What hand_over needs of a node's loop, store and link."""

    def __init__(self, led_count: int) -> None:
        self.store = self
        self.led_count = led_count
        self.awake: dict[int, Any] = {}
        self.outgoing_snapshots = SimpleNamespace(count=0)
        self.inputs: list[Input] = []
        self.beats = 0

    def submit(self, item: Input) -> None:
        self.inputs.append(item)

    def beat_soon(self) -> None:
        self.beats += 1


def node_with(parts: FakeParts, timeout: str = "10s") -> StoreNode:
    node = StoreNode(load_store_settings(None, {"server": {"graceful-shutdown-timeout": timeout}}))
    fake: Any = parts
    node.loop, node.pd_link = fake, fake
    node._snapshots = SimpleNamespace(sender=SimpleNamespace(reports_bytes=0))
    return node


async def test_the_store_serves_until_it_leads_nothing() -> None:
    parts = FakeParts(2)
    handing = asyncio.ensure_future(node_with(parts, "10m").hand_over())
    await eventually(lambda: parts.inputs)
    assert parts.inputs == [LeadersHandedOver()]
    assert parts.beats == 1, "PD is told that it stops"
    assert not handing.done()
    parts.led_count = 0
    await asyncio.wait_for(handing, HANG_S)


@pytest.mark.parametrize("led", [0, 1])
async def test_the_store_serves_until_it_knows_the_results_of_its_writes(
    led: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("flaredb.server.store.node.HAND_OVER_POLL_SECONDS", 0)
    parts = FakeParts(led)
    parts.awake[1] = SimpleNamespace(is_leader=False, proposals=SimpleNamespace(has_requests=lambda: True))
    handing = asyncio.ensure_future(node_with(parts, "10m").hand_over())
    await asyncio.sleep(0)
    parts.led_count = 0
    for _ in range(10):
        await asyncio.sleep(0)
    assert not handing.done()
    parts.awake.clear()
    await asyncio.wait_for(handing, HANG_S)


@pytest.mark.parametrize("stalls", [False, True])
async def test_the_store_sends_its_snapshots_while_they_progress(stalls: bool, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("flaredb.server.store.node.HAND_OVER_POLL_SECONDS", 0)
    monkeypatch.setattr("flaredb.server.store.node.SNAPSHOT_STALL_SECONDS", 0)
    parts = FakeParts(0)
    parts.outgoing_snapshots.count = 1
    node = node_with(parts, "10m")
    handing = asyncio.ensure_future(node.hand_over())
    for _ in range(10):
        node.counters.snapshots.bytes_sent += 1
        await asyncio.sleep(0)
    assert not handing.done()
    parts.outgoing_snapshots.count = int(stalls)
    await asyncio.wait_for(handing, HANG_S)


async def test_it_does_not_wait_longer_than_it_may(caplog: pytest.LogCaptureFixture) -> None:
    await asyncio.wait_for(node_with(FakeParts(2), "100ms").hand_over(), HANG_S)
    assert "some leaders could not be handed over in time" in caplog.text


@pytest.mark.parametrize(("led", "timeout"), [(0, "10m"), (2, "0s")], ids=["nobody to hand to", "switched off"])
async def test_it_does_not_wait_at_all(led: int, timeout: str) -> None:
    parts = FakeParts(led)
    await asyncio.wait_for(node_with(parts, timeout).hand_over(), HANG_S)
    assert parts.inputs == []


class FakeNode:
    """Hands over for ever."""

    exit_status = 0

    def __init__(self, events: list[str]) -> None:
        self.events = events

    async def start(self) -> None:
        self.events.append("start")

    async def hand_over(self) -> None:
        self.events.append("hand over")
        await asyncio.Event().wait()

    async def stop(self) -> None:
        self.events.append("stop")


@pytest.mark.parametrize(
    ("signals", "events"),
    [
        ([signal.SIGTERM, signal.SIGTERM], ["start", "hand over", "stop"]),
        ([signal.SIGTERM, signal.SIGINT], ["start", "hand over", "stop"]),
        ([signal.SIGINT], ["start", "stop"]),
    ],
    ids=["told twice", "interrupted while handing over", "interrupted"],
)
async def test_signals(signals: list[signal.Signals], events: list[str], monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("flaredb.server.process.REPEAT_SECONDS", 0)
    happened: list[str] = []
    serving = asyncio.ensure_future(serve(lambda: FakeNode(happened)))
    await eventually(lambda: happened == ["start"])
    for number, name in zip(signals, events[1:], strict=False):
        os.kill(os.getpid(), number)
        await eventually(lambda name=name: name in happened)
    assert await asyncio.wait_for(serving, HANG_S) == 0
    assert happened == events
    for number in (signal.SIGTERM, signal.SIGINT):
        asyncio.get_running_loop().remove_signal_handler(number)


async def test_a_signal_that_arrives_twice_is_one_request(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("flaredb.server.process.REPEAT_SECONDS", HANG_S)
    happened: list[str] = []
    serving = asyncio.ensure_future(serve(lambda: FakeNode(happened)))
    await eventually(lambda: happened == ["start"])
    for _ in range(3):
        signal.raise_signal(signal.SIGTERM)
        for _ in range(50):
            await asyncio.sleep(0)
        assert happened == ["start", "hand over"]
    signal.raise_signal(signal.SIGINT)
    assert await asyncio.wait_for(serving, HANG_S) == 0
    for number in (signal.SIGTERM, signal.SIGINT):
        asyncio.get_running_loop().remove_signal_handler(number)
