"""Health checks do not add to the load of an overloaded store, and still find one that has gone silent."""

from unittest.mock import Mock

import pytest

from flaredb.rpc.pulse import SLOWDOWN_S, Pulse
from flaredb.security.tls import NO_TLS


def checks_during(pulse, channel, response_times_ms):
    channel.begin.reset_mock()
    for took_ms in response_times_ms:
        for _ in range(took_ms // 50):
            pulse.advance(50, is_expected=False)
        pulse.heard()
        if pulse.is_checking:
            channel.begin.call_args.args[2](None)
    return channel.begin.call_count


async def test_a_store_that_is_slow_again_and_again_is_checked_once():
    channel, pulse = Mock(), Pulse(500, lambda: None, is_silent=False)
    channel.traffic.return_value = 0, 0
    pulse.connected(channel, "unix:nowhere", NO_TLS)
    assert checks_during(pulse, channel, [900, 1_500, 2_000] * 10) == 1
    assert checks_during(pulse, channel, [*[0] * 10, 500]) == 1


@pytest.mark.parametrize(("pause_s", "checks"), [(SLOWDOWN_S - 1, 0), (SLOWDOWN_S, 1)])
async def test_a_quiet_client_forgets_an_overload(monkeypatch, pause_s, checks):
    clock, channel, pulse = Mock(), Mock(), Pulse(500, lambda: None, is_silent=False)
    monkeypatch.setattr("flaredb.rpc.pulse.time", clock)
    clock.monotonic.return_value, channel.traffic.return_value = 100, (0, 0)
    pulse.connected(channel, "unix:nowhere", NO_TLS)
    assert checks_during(pulse, channel, [900, 1_500]) == 1
    clock.monotonic.return_value += pause_s
    assert checks_during(pulse, channel, [500]) == checks


async def test_a_long_wait_is_not_cut_short_when_the_overload_is_forgotten(monkeypatch):
    clock, channel, pulse = Mock(), Mock(), Pulse(500, lambda: None, is_silent=False)
    monkeypatch.setattr("flaredb.rpc.pulse.time", clock)
    clock.monotonic.return_value, channel.traffic.return_value = 100, (0, 0)
    pulse.connected(channel, "unix:nowhere", NO_TLS)
    checks_during(pulse, channel, [900, 1_500])
    pulse.advance(1_200, is_expected=False)
    clock.monotonic.return_value += SLOWDOWN_S
    assert checks_during(pulse, channel, [500]) == 0
