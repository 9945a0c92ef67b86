"""The history of traffic by keys and minutes."""

from random import Random

import pytest

from flaredb.model.cluster import KeySample, RegionHeartbeat
from flaredb.pd.cluster import heat
from flaredb.pd.cluster.heat import MINUTES, RANGES_MAX, Heat, Traffic
from flaredb.pd.cluster.messages import Bootstrap, ReportRegion
from tests.pd.helpers import WALL_MS, Driver, heartbeat, region, store

MINUTE_MS = 60_000
NOW_MS = WALL_MS // MINUTE_MS * MINUTE_MS
KEYS_READ = Traffic._fields.index("keys_read")


def reads(keys: int) -> Traffic:
    return Traffic(keys * 100, keys, 0, 0)


def totals(history: Heat, wall_ms: int) -> dict[bytes, float]:
    return {start: sum(minutes) for start, minutes in history.history(KEYS_READ, b"", b"", wall_ms)}


def test_a_report_counts_for_the_minute_after_it() -> None:
    history = Heat()
    history.report(b"", b"", reads(600), 60, NOW_MS + 15_000)
    ((start, minutes),) = history.history(KEYS_READ, b"", b"", NOW_MS + 2 * MINUTE_MS)
    assert (start, list(minutes[-3:])) == (b"", [0, 450, 150])
    ((_, bytes_read),) = history.history(0, b"", b"", NOW_MS + 2 * MINUTE_MS)
    assert sum(bytes_read) == 60_000


def test_ranges_follow_regions_and_share_their_past() -> None:
    history = Heat()
    history.report(b"", b"", reads(100), 60, NOW_MS)
    history.report(b"b", b"c", reads(30), 60, NOW_MS + MINUTE_MS)
    history.report(b"d", b"e", Traffic(0, 0, 0, 0), 60, NOW_MS + MINUTE_MS)
    later_ms = NOW_MS + 3 * MINUTE_MS
    assert totals(history, later_ms) == {b"": 50, b"b": 25 + 30, b"c": 25}
    assert [start for start, _ in history.history(KEYS_READ, b"bb", b"c", later_ms)] == [b"b"]
    assert [start for start, _ in history.history(KEYS_READ, b"bb", b"", later_ms)] == [b"b", b"c"]


def test_what_is_older_than_a_day_is_forgotten() -> None:
    history = Heat()
    history.report(b"", b"", reads(60), 60, NOW_MS)
    assert sum(totals(history, NOW_MS + (MINUTES - 10) * MINUTE_MS).values()) == 60
    assert sum(totals(history, NOW_MS + MINUTES * MINUTE_MS).values()) == 0
    history.report(b"", b"", reads(7), 60, NOW_MS + 100 * MINUTES * MINUTE_MS)
    assert sum(totals(history, NOW_MS + (100 * MINUTES + 2) * MINUTE_MS).values()) == 7


@pytest.mark.parametrize("seconds", [0, -5, 86_400])
def test_an_impossible_period_counts_as_a_minute(seconds: int) -> None:
    history = Heat()
    history.report(b"", b"", reads(60), seconds, NOW_MS)
    ((_, minutes),) = history.history(KEYS_READ, b"", b"", NOW_MS + MINUTE_MS)
    assert minutes[-1] == 60


@pytest.mark.thorough
def test_the_hottest_ranges_are_kept_apart() -> None:
    history, chance = Heat(), Random(5)
    hot = {b"%05d" % number for number in chance.sample(range(1_000), 20)}
    for minute in range(3):
        for number in range(1_000):
            start, end = b"%05d" % number, b"%05d" % (number + 1)
            wall_ms = NOW_MS + minute * 10 * MINUTE_MS + number * (heat.MERGE_EVERY_MS // 2)
            history.report(start, end, reads(10_000 if start in hot else 1), 60, wall_ms)
    found = totals(history, wall_ms + 2 * MINUTE_MS)
    assert len(found) <= RANGES_MAX
    assert sum(found.values()) == pytest.approx(3 * (20 * 10_000 + 980), rel=0.001)
    assert len([amount for amount in found.values() if amount > 5_000]) >= 20


def test_pd_records_what_leaders_report() -> None:
    driver = Driver()
    first = region(2)
    driver.ask(Bootstrap(store(1), first))
    report: RegionHeartbeat = heartbeat(
        first, bytes_read=900, keys_read=9, bytes_written=300, keys_written=3, interval_start_s=100, interval_end_s=160
    )
    driver.ask(ReportRegion(report))
    shown = [
        sum(driver.core.heat.history(measure, b"", b"", WALL_MS + 2 * MINUTE_MS)[0][1])
        for measure in range(len(Traffic._fields))
    ]
    assert shown == pytest.approx([900, 9, 300, 3])


def sampled(keys_of_minute, minutes):
    """The keys read, and those written, by range. All writes go to one key."""
    heat = Heat()
    for minute in range(1, minutes + 1):
        samples = [KeySample(key, False, 1) for key in keys_of_minute(minute)] + [KeySample(b"w", True, 9)] * 20
        heat.report(b"", b"x", Traffic(0, 1_000, 0, 10), 60, minute * 60_000, [*samples, KeySample(b"y", True, 99)])
    histories = (heat.history(measure, b"", b"", (minutes + 1) * 60_000) for measure in (1, 3))
    return [{start: amounts[-1] for start, amounts in history} for history in histories]


def test_samples_divide_a_region_and_steady_traffic_keeps_its_ranges() -> None:
    rng = Random(1)
    reads, writes = sampled(lambda _: [b"500"] * 64 + [b"%03d" % rng.randrange(1_000) for _ in range(64)], 60)
    assert 10 < len(reads) < 40
    assert 500 <= reads[b"500"] < 520
    assert round(sum(reads.values())) == 1_000
    assert {start: amount for start, amount in writes.items() if amount} == {b"w": 10}


@pytest.mark.thorough
def test_ever_new_keys_get_ranges_within_the_bound() -> None:
    reads, _ = sampled(lambda minute: [b"%03d/%03d" % (minute, at) for at in range(128)], 50)
    assert len(reads) == RANGES_MAX
    assert [start[:3] for start, amount in reads.items() if amount] == [b"050"] * 8
