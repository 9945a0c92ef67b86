"""Slow requests, and where their time went."""

import logging
import time
from collections.abc import Sequence

import pytest

from flaredb.server.observe.histogram import Timeline
from flaredb.server.observe.slow_calls import KEPT_PER_MINUTE, SlowCall, SlowCalls


def timeline(*work: tuple[float, float]) -> Timeline:
    """Work between these moments."""
    made = Timeline()
    for began_s, ended_s in work:
        made.begin(began_s)
        made.end(ended_s)
    return made


@pytest.mark.parametrize(
    ("work", "since_s", "spent_s"),
    [
        ([], 10, 0),
        ([(11, 12), (14, 15.5)], 10, 2.5),
        ([(11, 12), (14, 15.5)], 13, 1.5),
        ([(11, 13)], 12, 1),
        ([(5, 9)], 10, 0),
        ([(11 + number / 100, 11.005 + number / 100) for number in range(200)], 12, 0.5),
    ],
)
def test_how_much_of_an_interval_work_took(work: Sequence[tuple[float, float]], since_s: float, spent_s: float) -> None:
    assert timeline(*work).spent_s(since_s, 20) == pytest.approx(spent_s, abs=0.1)


def test_work_that_still_runs_counts() -> None:
    made = timeline((11, 12))
    made.begin(18)
    assert made.spent_s(10, 20) == pytest.approx(3)
    assert made.spent_s(19, 20) == pytest.approx(1)


def test_slow_requests_are_logged_but_few_of_each_minute(caplog: pytest.LogCaptureFixture) -> None:
    calls = SlowCalls(log_from_s=1)
    with caplog.at_level(logging.WARNING):
        calls.note(5, SlowCall(0.9, int(time.time()), "raw_get", 7, 1))
        assert not caplog.records
        calls.note(5, SlowCall(1.5, int(time.time()), "raw_put", 7, 3, steps_s=0.1, disk_s=1.2, client="a"))
    (record,) = caplog.records
    assert record.getMessage() == "slow request"
    assert record.__dict__["fields"] == {
        "method": "raw_put",
        "region_id": 7,
        "count": 3,
        "took_ms": 1500,
        "steps_ms": 100,
        "disk_ms": 1200,
        "client": "a",
        "busiest_client": "",
    }
    for _ in range(KEPT_PER_MINUTE):
        calls.note(6, SlowCall(2, int(time.time()), "raw_put", 7, 1))
    assert calls.least_s == 2  # callers do not report others any more until the minute is over
