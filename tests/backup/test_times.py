"""The times that --as-of takes."""

from datetime import UTC, datetime, timedelta

import pytest

from flaredb.backup.times import timestamp_of


@pytest.mark.parametrize(
    "text",
    [
        "2026-12-24 08:30 UTC",
        "2026-12-24 8:30:00 gmt",
        "2026-12-24T09:30+01",
        "2026-12-24 03:30:00,000-0500",
        "2026-12-24 09:30 Europe/Paris",
        "[2026/12/24 09:30:00.000 +01:00]",
        "2026/12/24 08:30:00.000 +00:00",
        "2026-12-24 08:30:00.000 +0000 UTC",
        "2026-12-24T08:30:00.000000999Z",
        "20261224T083000Z",
        "20261224T083000000Z",
        "2026-W52-4T08:30Z",
        "Thu Dec 24 08:30:00 UTC 2026",
        "Thu, 24 Dec 2026 09:30:00 +0100",
        "Thu 2026-12-24 08:30:00 UTC",
    ],
)
def test_spellings_of_one_time(text):
    assert timestamp_of(text) == timestamp_of("2026-12-24T08:30:00Z")


@pytest.mark.parametrize("text", ["36h", "1d12h", "1.5 days", "1 day and 720 Minutes", "129600 s"])
def test_times_ago(text):
    def then():
        return timestamp_of(str(datetime.now(UTC) - timedelta(hours=36)))

    assert then() <= timestamp_of(f"{text} ago") <= then()


@pytest.mark.parametrize(
    ("text", "reason"),
    [
        ("2026-12-24T12.30Z", "by colons"),
        ("2026-12-24T12:30.5Z", "by colons"),
        ("2026-12-24 12:30", "zone is missing"),
        ("2026-12-24+01:00", "zone is missing"),
        ("2026-12-24 12:30 EST", "ambiguous"),
        ("2026-12-24 12:30 UTC+1", "ambiguous"),
        ("2026-12-24 12:30 ../x", "unknown"),
        ("2026-10-25 02:30 Europe/Paris", "twice or never"),
        ("2026-03-29 02:30 Europe/Paris", "twice or never"),
        ("03/04/2026 12:30 UTC", "in this order"),
        ("2026-12-24", "time of day"),
        ("yesterday", "time of day"),
        ("1M ago", "no certain length"),
        ("1 month ago", "no certain length"),
        ("3 ago", "with units"),
        ("-3h ago", "with units"),
        ("9999999999 weeks ago", "out of range"),
    ],
)
def test_ambiguous_times_are_refused(text, reason):
    with pytest.raises(ValueError, match=reason):
        timestamp_of(text)
