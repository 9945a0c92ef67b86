"""The clocks by which a client measures how much time has passed.

Servers do not follow what a program's tests do to ``time.time`` and ``time.monotonic``, with freezegun or time-machine.
So the client reads clocks that these leave alone.
"""

import time

_CLOCK = getattr(time, "CLOCK_BOOTTIME", time.CLOCK_MONOTONIC)
"""It goes on while the machine sleeps, as CLOCK_MONOTONIC does on macOS. ``time.monotonic`` stops on both systems."""


def now_ms() -> int:
    """Milliseconds of a monotonic clock. All deadlines are in this time."""
    return time.clock_gettime_ns(_CLOCK) // 1_000_000


def now_s() -> float:
    """The same in seconds."""
    return time.clock_gettime(_CLOCK)


def cpu_s() -> float:
    """Seconds of CPU time that this process has used."""
    return time.clock_gettime(time.CLOCK_PROCESS_CPUTIME_ID)


def wall_s() -> float:
    """Seconds of a clock that is set together with the system's. Only differences have a meaning."""
    try:
        return time.clock_gettime(time.CLOCK_TAI)
    except AttributeError, OSError:  # only Linux has it
        return time.clock_gettime(time.CLOCK_REALTIME)
