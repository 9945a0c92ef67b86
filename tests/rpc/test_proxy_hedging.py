"""When clients keep or leave their proxy for timestamps. All times are virtual."""

import asyncio
from functools import wraps
from random import Random

import pytest

from flaredb.model.outcomes import NotSent
from flaredb.rpc import timestamp_proxy
from tests.rpc.proxy_rig import Rig, VirtualLoop


@pytest.fixture
def rig(monkeypatch):
    async def make():
        return Rig(asyncio.get_running_loop(), monkeypatch)

    with asyncio.Runner(loop_factory=VirtualLoop) as runner:
        made = runner.run(make())
        yield made
        made.close()


def in_virtual_time(test):
    return wraps(test)(lambda rig, **others: rig.loop.run_until_complete(test(rig, **others)))


@pytest.mark.parametrize("pause_s", [0.3, 1.5, 5])
@in_virtual_time
async def test_clients_keep_their_proxy_through_a_pause_of_a_pd_that_could_not_serve_them_all(rig, pause_s):
    rig.pd_cost_s = 0.02
    clients = await rig.clients(16)
    rig.pd_busy_until_s = rig.loop.time() + pause_s
    await rig.work(clients, 5)
    rig.direct_requests = 0
    assert max(await rig.work(clients, 5)) < 0.05
    assert (rig.direct_requests, len(rig.connections)) == (0, 16)


@in_virtual_time
async def test_hedges_of_impatient_callers_do_not_keep_pd_crowded_after_a_pause(rig):
    async def call(client):
        while rig.loop.time() < ends_s:
            client.ask(lambda outcome: outcomes.append((rig.loop.time(), outcome)), 500)
            await asyncio.sleep(rng.uniform(0.05, 0.2))

    clients, rig.pd_cost_s = await rig.clients(48), 0.008
    ends_s, outcomes, rng = rig.loop.time() + 8, [], Random(1)
    rig.pd_busy_until_s = rig.loop.time() + 2
    await asyncio.gather(*map(call, clients))
    assert {type(outcome) for at_s, outcome in outcomes if at_s > ends_s - 2} == {int}


@pytest.mark.parametrize(("client_s", "proxy_s"), [(2, 2), (1, 3), (3, 1), (25, 25)])
@in_virtual_time
async def test_clients_keep_their_proxy_through_an_election_whoever_finds_the_leader_first(rig, client_s, proxy_s):
    clients = await rig.clients(4)
    rig.cut("client", "a")
    rig.loop.call_later(client_s, rig.cut_off.remove, "client")
    rig.loop.call_later(proxy_s, rig.cut_off.remove, "a")
    assert max(await rig.work(clients, 1, timeout_s=30)) < min(client_s, proxy_s) + 0.5
    await rig.work(clients, 25 if client_s < proxy_s else 1)
    assert len(rig.proxies["a"].clients) == len(rig.connections) == 4
    assert {client._proxy.state for client in clients} == {"idle"}


@in_virtual_time
async def test_clients_of_a_slow_pd_leave_the_search_for_its_leader_to_their_proxy(rig):
    rig.pd_delay_s = lambda: 0.2
    clients = await rig.clients(8)
    calls = asyncio.create_task(rig.work(clients, 1))
    rig.loop.call_later(0.85, rig.cut, "client")
    rig.in_touch.add("a")
    rig.cut("a")
    await asyncio.sleep(1.2)
    assert all(client._pd.tracker.spared_until_s > rig.loop.time() for client in clients)
    rig.cut_off.clear()
    await calls
    assert rig.searches == 0


@in_virtual_time
async def test_clients_leave_a_long_search_to_a_proxy_that_says_that_it_is_in_touch_with_pd(rig):
    rig.pd_delay_s = lambda: 0.2
    clients = await rig.clients(8)
    rig.in_touch.add("a")
    rig.cut("client", "a")
    rig.loop.call_later(8, rig.cut_off.clear)
    assert max(await rig.work(clients, 1)) < 8.5
    assert not rig.searches


@in_virtual_time
async def test_a_late_response_after_an_election_sets_off_no_search(rig):
    rig.pd_delay_s = lambda: 0.2
    clients = await rig.clients(8)
    rig.cut("client")
    await asyncio.sleep(2)
    rig.pd_delay_s = lambda: 0.45
    await rig.work(clients, 5)
    assert rig.searches == 0


@pytest.mark.parametrize("is_frozen", [False, True])
@in_virtual_time
async def test_impatient_clients_of_a_slow_pd_search_only_if_their_proxy_is_silent(rig, monkeypatch, is_frozen):
    monkeypatch.setattr(timestamp_proxy, "USE_S_MIN", 30)
    monkeypatch.setattr(timestamp_proxy, "USE_S_MAX", 30)
    rig.pd_delay_s = lambda: 0.2
    clients = await rig.clients(8)
    for client in clients:
        client._proxy.note_pd_time(0.2)  # one slow response alone counts as a pause
    rig.cut("client")
    rig.cut_off.clear()
    await asyncio.sleep(8)
    rig.proxy_delay_s["a"] = lambda: 500 if is_frozen else 0.03
    for _ in range(4):
        for client in clients:
            client.ask(lambda _outcome: None, 500)
        await asyncio.sleep(0.5)
    assert rig.searches == (8 if is_frozen else 0)


@pytest.mark.parametrize("proxy_s", [0.15, 0.7])
@in_virtual_time
async def test_impatient_clients_of_a_slow_pd_hedge_only_if_their_proxy_fails_them(rig, monkeypatch, proxy_s):
    monkeypatch.setattr(timestamp_proxy, "USE_S_MIN", 30)
    monkeypatch.setattr(timestamp_proxy, "USE_S_MAX", 30)
    (client,) = await rig.clients(1)
    for _ in range(2):
        client._proxy.note_pd_time(0.2)
    await asyncio.sleep(15)
    rig.proxy_delay_s["a"], outcomes = lambda: proxy_s, []
    for _ in range(5):
        client.ask(outcomes.append, 500)
        await asyncio.sleep(1)
    assert bool(rig.direct_requests) == (proxy_s > 0.5)
    assert {type(outcome) for outcome in outcomes[1:]} == {int}


@pytest.mark.parametrize("stops_s", [0, 4])
@pytest.mark.parametrize("fault", ["frozen", "cut off"])
@in_virtual_time
async def test_clients_search_for_the_leader_soon_after_the_keepalives_stop(rig, fault, stops_s):
    rig.pd_delay_s = lambda: 0.3
    clients = await rig.clients(8)
    rig.in_touch.add("a")
    rig.cut("client", "a")
    rig.cut_off.remove("client")
    if fault == "frozen":
        rig.loop.call_later(stops_s, rig.proxy_delay_s.update, {"a": lambda: 500})
    else:
        rig.loop.call_later(stops_s, rig.in_touch.clear)
    assert max(await rig.work(clients, 1)) < stops_s + (1.9 if fault == "frozen" else 3.4)


@pytest.mark.parametrize("timeout_s", [0.5, 30])
@pytest.mark.parametrize("election_s", [0, 1.6, 12])
@pytest.mark.parametrize("pd_s", [0, 0.3])
@in_virtual_time
async def test_clients_soon_find_a_new_leader_from_which_their_proxy_is_cut_off(rig, pd_s, election_s, timeout_s):
    async def retry(client):
        while True:
            client.ask((outcome := rig.loop.create_future()).set_result, timeout_s * 1000)
            if not isinstance(await outcome, NotSent):
                return

    rig.pd_delay_s = lambda: pd_s
    clients = await rig.clients(8)
    rig.pd_delay_s, elected_s = lambda: 0, rig.loop.time() + election_s
    rig.cut("client", "a")
    rig.loop.call_at(elected_s, rig.cut_off.remove, "client")
    await asyncio.gather(*map(retry, clients))
    assert rig.loop.time() - elected_s < min(1.6 if pd_s else 0.3, timeout_s / 2 + 0.1)


@pytest.mark.parametrize("freezes_s", [0, 1.5])
@in_virtual_time
async def test_clients_of_a_slow_pd_soon_leave_a_proxy_that_freezes_during_an_election(rig, freezes_s):
    rig.pd_delay_s = lambda: 0.3
    clients = await rig.clients(8)
    frozen_s = rig.loop.time() + freezes_s
    rig.proxy_delay_s["a"] = lambda: 500 * (rig.loop.time() >= frozen_s)
    rig.cut("client", "a")
    rig.loop.call_later(1.6, rig.cut_off.clear)
    assert max(await rig.work(clients, 1)) < freezes_s + 3.1


@pytest.mark.parametrize(("pd_s", "longest_s"), [(0, 2.1), (0.3, 3.1)])
@in_virtual_time
async def test_clients_find_the_new_leader_if_their_proxy_freezes_with_the_old_one(rig, pd_s, longest_s):
    rig.pd_delay_s = lambda: pd_s
    clients = await rig.clients(8)
    elected_s = rig.loop.time() + 1.4
    rig.proxy_delay_s["a"], rig.pd_delay_s = lambda: 500, lambda: 500 * (rig.loop.time() < elected_s)
    began_s, attempts = rig.loop.time(), [rig.loop.create_future() for _ in clients]
    for client, attempt in zip(clients, attempts, strict=True):
        client.ask(attempt.set_result, 20_000)
    await asyncio.gather(*attempts)  # as without a proxy, the attempt at a frozen leader fails, and the call retries
    await rig.work(clients, 1, 0)
    assert rig.loop.time() - began_s < longest_s


@in_virtual_time
async def test_clients_do_not_wait_for_a_proxy_that_freezes_after_a_pause_of_a_slow_pd(rig):
    rig.pd_delay_s = lambda: 0.1
    clients = await rig.clients(8)
    rig.pd_busy_until_s = rig.loop.time() + 1.5
    await rig.work(clients, 1, 0.3)
    rig.proxy_delay_s["a"] = lambda: 500
    assert max(await rig.work(clients, 1)) < 1.2
    assert rig.searches == 0


@pytest.mark.parametrize(("calls", "pause_s"), [(40, 0.1), (4, 2)])
@pytest.mark.parametrize("fault", [0.04, 0.5, 500, "cut off", "dead"])
@in_virtual_time
async def test_a_client_leaves_a_bad_proxy_for_another_and_hardly_waits(rig, fault, calls, pause_s):
    clients, rig.named = await rig.clients(1), "b"
    if fault == "cut off":
        rig.cut("a")
    elif fault == "dead":
        rig.loop.call_later(0.001, rig.proxies["a"].send_away)
    else:
        rig.proxy_delay_s["a"] = lambda: fault
    took = sorted(await rig.work(clients, calls, pause_s))
    assert took[-1] < 0.03
    assert took[-4] < 0.003
    assert [len(proxy.clients) for proxy in rig.proxies.values()] == [0, 1]
    assert rig.proxies["b"].counters.timestamps_proxied


@pytest.mark.parametrize(("timeout_s", "longest_s"), [(20, 0.51), (0.2, 0.11)])
@in_virtual_time
async def test_a_slow_response_of_pd_excuses_a_slow_proxy_only_briefly(rig, timeout_s, longest_s):
    rig.pd_busy_until_s = 1.4
    clients = await rig.clients(1)
    rig.proxy_delay_s["a"] = lambda: 0.5
    assert max(await rig.work(clients, 8, 0.5, timeout_s)) < longest_s
    assert not rig.proxies["a"].clients
    assert rig.connections == ["a"]


@in_virtual_time
async def test_a_distant_client_keeps_its_proxy_and_seldom_asks_pd(rig):
    rig.pd_delay_s = lambda: 0.08
    await rig.work(await rig.clients(1), 100, 0)
    assert rig.direct_requests <= 2
    assert len(rig.proxies["a"].clients) == len(rig.connections) == 1


@in_virtual_time
async def test_clients_of_a_pd_that_stays_slow_do_not_ask_it_in_waves(rig, monkeypatch):
    monkeypatch.setattr(timestamp_proxy, "USE_S_MIN", 30)
    monkeypatch.setattr(timestamp_proxy, "USE_S_MAX", 30)
    rig.pd_delay_s = lambda: 0.08
    clients = await rig.clients(8)
    for client in clients:
        client._proxy.note_pd_time(0.08)  # one slow response alone counts as a pause
    await rig.work(clients, 90)
    assert not rig.direct_requests


@in_virtual_time
async def test_a_client_leaves_a_slow_proxy_after_a_slow_pd_has_become_quick(rig, monkeypatch):
    monkeypatch.setattr(timestamp_proxy, "USE_S_MIN", 30)
    monkeypatch.setattr(timestamp_proxy, "USE_S_MAX", 30)
    (client,) = await rig.clients(1)
    for _ in range(2):
        client._proxy.note_pd_time(0.25)
    await rig.work([client], 100)
    rig.proxy_delay_s["a"] = lambda: 0.8
    assert max(await rig.work([client], 10)) < 0.15


@in_virtual_time
async def test_a_client_keeps_a_proxy_that_is_late_now_and_then(rig):
    clients = await rig.clients(1)
    rig.proxy_delay_s["a"] = iter([0.05, 0.05, 0.001] * 10).__next__
    await rig.work(clients, 30)
    assert len(rig.proxies["a"].clients) == len(rig.connections) == 1


@in_virtual_time
async def test_a_caller_learns_why_pd_stays_away(rig):
    (client,), outcome = await rig.clients(1), rig.loop.create_future()
    rig.cut("client", "a")
    client.ask(outcome.set_result, 60_000)
    assert isinstance(await outcome, NotSent)
    assert outcome.result().reason == "no leader"
    assert not rig.proxies["a"].clients


@pytest.mark.parametrize("seed", range(3))
@in_virtual_time
async def test_timestamps_stay_new_and_unique_whichever_response_comes_first(rig, monkeypatch, seed):
    monkeypatch.setattr(timestamp_proxy, "HEDGE_TRIPS", 0)
    monkeypatch.setattr(timestamp_proxy, "LOSSES_MAX", 6)
    clients, rng = await rig.clients(3), Random(seed)
    rig.pd_delay_s = rig.proxy_delay_s["a"] = lambda: rng.choice([0, 0.01, 0.03, 0.1])
    await asyncio.gather(rig.work(clients, 80, 0), rig.work(clients, 20, 0.17))
    assert min(rig.direct_requests, rig.proxies["a"].counters.timestamps_proxied) > 50
