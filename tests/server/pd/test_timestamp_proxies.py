"""When PD counts as crowded, and which stores it names."""

import pytest

from flaredb.model.cluster import StoreHealth, StoreStats
from flaredb.model.cpu_load import CpuLoad
from flaredb.pd.cluster.stores import StoreRecord
from flaredb.server.pd import timestamp_proxies
from flaredb.server.pd.timestamp_proxies import CROWDED_MS, TimestampProxies
from tests.pd.helpers import store

FULL = {"cpu": CpuLoad(0.95, 3, 1, 1)}


def is_crowded_after(proxies, rounds):
    for proxies.queued in rounds:
        proxies.end_round()
    return proxies.is_crowded


def named(stats, round_trips_us=()):
    records = [StoreRecord(store(number), StoreStats(number, **each)) for number, each in enumerate(stats, 1)]
    proxies = TimestampProxies(lambda: records, int)
    proxies.round_trips_us = dict(enumerate(round_trips_us or [100] * len(stats), 1))
    addresses = {proxies.choose() for _ in range(200)}
    return [record.meta.id for record in records if record.meta.address in addresses]


def test_only_a_lasting_queue_counts_and_not_for_ever():
    now_ms = 0
    proxies = TimestampProxies(list, lambda: now_ms)
    assert not is_crowded_after(proxies, [1_000, *[2] * 50] * 20)
    assert is_crowded_after(proxies, [100] * 4 + [1] * 1_000)
    now_ms = CROWDED_MS
    assert not is_crowded_after(proxies, [1])


@pytest.mark.parametrize(
    ("cores", "usage", "queue", "is_crowded"),
    [(8, 0.95, 3, True), (0.1, 0.095, 3, True), (8, 0.5, 3, False), (8, 0.95, 1, False)],
)
def test_a_short_queue_counts_while_pd_has_no_time_left(monkeypatch, cores, usage, queue, is_crowded):
    now_ms = 0
    monkeypatch.setattr(timestamp_proxies.time, "process_time", lambda: usage * now_ms / 1000)
    monkeypatch.setattr(timestamp_proxies, "cores_quota", lambda: cores)
    proxies = TimestampProxies(list, lambda: now_ms)
    now_ms = 5_000
    assert is_crowded_after(proxies, [queue] * 1_000) == is_crowded


@pytest.mark.parametrize(("rounds", "is_crowded"), [([3] * 16, True), ([2, 1, 1, 1] * 200, False), ([99, 1, 1], False)])
def test_a_full_pd_needs_few_requests_to_notice_a_lasting_queue(monkeypatch, rounds, is_crowded):
    now_ms = 0
    monkeypatch.setattr(timestamp_proxies.time, "process_time", lambda: now_ms / 1000)
    proxies = TimestampProxies(list, lambda: now_ms)
    now_ms = 5_000
    assert is_crowded_after(proxies, rounds) == is_crowded


def test_proxies_are_healthy_near_and_not_saturated_if_most_are_not():
    assert named([{}, {"is_stopping": True}, {"health": StoreHealth(is_slow=True)}, {}]) == [1, 4]
    assert named([{}] * 4, [30_000, 900, None, 100]) == [2, 4]
    assert named([FULL, {}, {}]) == [2, 3]
    assert named([FULL, FULL, {}]) == [1, 2, 3]
    assert named([{}]) == []
