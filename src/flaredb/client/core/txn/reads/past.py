"""The timestamps and moments that callers name, for a snapshot of the past or the beginning of a watch."""

from typing import NamedTuple

from flaredb.model.timestamps import MICROSECOND_BITS, Offset, first_timestamp
from flaredb.txn.times import physical_ms

AHEAD_MS_MAX = 250
"""A moment that is no further ahead of PD is the present, by a clock that differs a little."""

_UNIX_TIMES = (("seconds", 1), ("milliseconds", 10**3), ("microseconds", 10**6), ("nanoseconds", 10**9))
_SECONDS_MIN, _SECONDS_MAX = 10**9, 4 * 10**9
"""From 2001 to 2096. As timestamps, these times in any unit would be in 1970 or after 2090."""


class UnixTime(NamedTuple):
    """A time of the calendar."""

    unix_us: int


def past_timestamp(at: UnixTime | int, now_ts: int, offset: Offset) -> int:
    """The timestamp at which a snapshot of the past reads. ``now_ts`` is a new one. Errors: ValueError."""
    if isinstance(at, UnixTime):
        ts = offset.shift(first_timestamp(at.unix_us) + (1 << MICROSECOND_BITS) - 1)
        ahead_ms = physical_ms(ts) - physical_ms(now_ts)
        if ahead_ms > AHEAD_MS_MAX:
            raise ValueError(
                f"a snapshot cannot be in the future: that moment is {ahead_ms / 1000:g} s ahead of the cluster's time"
            )
        at = min(ts, now_ts)
    else:
        refuse_unix_time(at, now_ts, "pass a datetime, such as datetime.fromtimestamp(seconds)")
    if not 0 < at <= now_ts:
        raise ValueError(f"a snapshot cannot be in the future: {at} is not a timestamp up to PD's newest, {now_ts}")
    return at


def refuse_unix_time(ts: int, now_ts: int, advice: str) -> None:
    """Errors: ValueError if ``ts`` is a Unix time, and not a timestamp of the cluster whose newest is ``now_ts``."""
    if physical_ms(now_ts) < _SECONDS_MIN * 1_000:  # the clock of a test
        return
    for unit, per_second in _UNIX_TIMES:
        if _SECONDS_MIN <= ts // per_second < _SECONDS_MAX and not now_ts // 2 < ts <= now_ts:
            raise ValueError(f"{ts} is a Unix time in {unit}, not a timestamp such as commit_ts: {advice}")
