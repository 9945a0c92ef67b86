"""Fencing tokens follow the clock, so they go on growing if their counter is set back or deleted.

See docs/design/tables.md#recipes.
"""

from flaredb.model.timestamps import MICROSECOND_BITS

RAW_WAIT_MS = 2_000
"""Raw data is served without PD, so its locks go by this machine's clock if PD does not respond in this time."""


def least_token_at(ts: int) -> int:
    """About the time of a new timestamp, in microseconds.

    Taking a lock lasts longer than a microsecond, so no counter has ever been ahead of that.
    """
    return ts >> MICROSECOND_BITS
