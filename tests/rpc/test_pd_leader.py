"""Callers follow PD's leader and members. Calls here have no timeout to speak of, so none may wait for one."""

import asyncio
from contextlib import AsyncExitStack

import grpc
import pytest

from flaredb.rpc.pd import PdClient, PdClientTimes, PdUnavailable
from tests.server.fake_pd import FakePd, eventually
from tests.silent_relay import SilentRelay


class Group:
    """Two members; the first leads, behind a relay."""

    def __init__(self, stack, first, second, relay):
        self.stack, self.first, self.second, self.relay = stack, first, second, relay
        first.advertised = second.advertised = [relay.address]
        first.others = second.others = [second.address]
        second.next_id = 200
        second.abort["IsBootstrapped"] = grpc.StatusCode.UNAVAILABLE, "no leader"  # it forwards nothing

    def elect_second(self):
        self.second.advertised, self.second.others = [self.second.address], [self.relay.address]

    def client(self, *endpoints, call_timeout_ms=3_600_000):
        client = PdClient(endpoints, PdClientTimes(call_timeout_ms, retry_window_ms=60_000, refresh_ms=20))
        self.stack.push_async_callback(client.close)
        return client


@pytest.fixture
async def group():
    async with AsyncExitStack() as stack:
        members = [await FakePd().start(), await FakePd().start()]
        for member in members:
            stack.push_async_callback(member.stop)
        yield Group(stack, *members, await stack.enter_async_context(SilentRelay(members[0].address)))


@pytest.mark.thorough
async def test_a_new_client_passes_a_frozen_leader_that_the_followers_still_name(group):
    group.relay.freeze()
    call = asyncio.create_task(group.client(group.relay.address, group.second.address).alloc_id())
    await eventually(lambda: group.second.calls["GetMembers"])
    group.elect_second()
    await eventually(call.done, 8)
    assert call.result() == 201


@pytest.mark.thorough
async def test_calls_and_heartbeats_leave_a_frozen_leader_once_another_leads(group):
    client = group.client(group.relay.address)
    await client.connect()
    client.heartbeats.start(lambda: None)
    await eventually(lambda: group.first.calls["RegionHeartbeat"])
    group.relay.freeze()
    call = asyncio.create_task(client.alloc_id())
    group.elect_second()
    await eventually(lambda: call.done() and group.second.calls["RegionHeartbeat"], 8)
    assert call.result() == 201


@pytest.mark.thorough
async def test_a_slow_leader_keeps_its_calls_and_its_connection(group):
    client = group.client(group.relay.address)
    await client.connect()
    group.relay.freeze()
    call = asyncio.create_task(client.alloc_id())
    await eventually(lambda: group.second.calls["GetMembers"] >= 2)
    group.relay.heal()
    assert (await call, group.relay.connections) == (101, 1)


@pytest.mark.thorough
async def test_a_silent_heartbeat_stream_is_replaced(group):
    client = group.client(group.relay.address, call_timeout_ms=500)
    await client.connect()
    client.heartbeats.start(lambda: None)
    await eventually(lambda: group.first.calls["RegionHeartbeat"])
    group.relay.silence()
    await eventually(lambda: group.first.calls["RegionHeartbeat"] >= 2, 8)


@pytest.mark.parametrize("is_address_reused", [False, True])
async def test_an_idle_client_learns_of_a_new_member_and_outlives_the_old_one(group, is_address_reused):
    group.first.others = []
    client = group.client(group.relay.address)
    await client.connect()
    group.first.others = [group.second.address]
    await eventually(lambda: group.second.address in client.tracker.members)
    group.elect_second()
    if is_address_reused:
        group.first.cluster_id += 1
    else:
        await group.first.stop()
    assert await client.alloc_id() == 201


@pytest.mark.thorough
async def test_a_pd_that_is_slow_to_accept_gets_more_time_and_no_second_connection(group):
    times = PdClientTimes(call_timeout_ms=100, retry_window_ms=0, refresh_ms=3_600_000, slow_timeout_ms=3_600_000)
    client = PdClient([group.relay.address], times)
    group.stack.push_async_callback(client.close)
    group.relay.freeze()
    for longer_s in (0.4, 1.6):
        with pytest.raises(PdUnavailable):
            await client.alloc_id()
        assert client.timeout_s == pytest.approx(longer_s)
    group.relay.heal()
    assert (await client.alloc_id(), group.relay.connections) == (101, 1)
    for _ in range(10):
        client.note_response(group.relay.address, asyncio.get_running_loop().time())
    assert client.timeout_s == 0.1


async def test_a_silent_connection_is_replaced_also_if_it_takes_no_more_bytes(group):
    client = PdClient([group.relay.address], PdClientTimes(retry_window_ms=0, refresh_ms=3_600_000, slow_timeout_ms=1))
    group.stack.push_async_callback(client.close)
    await client.connect()
    silent = client.channel(group.relay.address)
    group.relay.silence()
    await asyncio.sleep(0.01)  # the loop's clock must have passed the last response
    with pytest.raises(PdUnavailable):
        await client.split_regions([bytes(16 << 20)], 50)
    assert client.channel(group.relay.address) is not silent


async def test_a_long_pause_of_the_caller_is_soon_forgotten():
    client, now_s = PdClient([], PdClientTimes(1_500, slow_timeout_ms=6_000)), asyncio.get_running_loop().time
    for took_s in (3_600, 0, 0, 0, 0):
        client.note_response("", now_s() - took_s)
    assert client.timeout_s == 1.5


async def test_refreshes_resume_when_quick_responses_follow_a_slow_one():
    client, now_s = PdClient([], PdClientTimes(150_000, slow_timeout_ms=600_000)), asyncio.get_running_loop().time
    for took_s in (100, 0):
        client.note_response("", now_s() - took_s)
    assert client.tracker.spared_until_s > now_s() + 100
    for _ in range(4):
        client.note_response("", now_s())
    assert client.tracker.spared_until_s < now_s() + 20
