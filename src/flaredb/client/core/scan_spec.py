"""The description of a scan, which every layer passes on whole: cursors, the read cache and the commit's check."""

from typing import NamedTuple

from flaredb.client.core.limits import ClientOptions, check_range
from flaredb.client.core.results import Row


class Projection(NamedTuple):
    """What a scan returns of each row. The read cache keeps the pages of different projections apart."""

    keys_only: bool = False

    def value(self, whole: bytes) -> bytes:
        """What a store would return of a value that the client has, such as a transaction's own write."""
        return b"" if self.keys_only else whole

    def rows(self, whole: list[Row]) -> list[Row]:
        """The same for rows."""
        return whole if self == WHOLE_ROWS else [(key, self.value(value)) for key, value in whole]


WHOLE_ROWS, KEYS_ONLY = Projection(), Projection(keys_only=True)


class ScanSpec(NamedTuple):
    """A scan of [low, high). Each option needs a case in tests/promises/test_scan_options.py."""

    low: bytes
    high: bytes
    """Empty: no bound."""
    limit: int | None = None
    reverse: bool = False
    projection: Projection = WHOLE_ROWS

    def over(self, low: bytes, high: bytes, limit: int | None) -> ScanSpec:
        """The same scan of another range."""
        return self._replace(low=low, high=high, limit=limit)


def check_flag(name: str, value: object) -> bool:
    """An option of a scan. Errors: TypeError for text, because "false" would count as true."""
    if value and isinstance(value, str | bytes):
        raise TypeError(f"{name} must be True or False, not {value!r:.40}")
    return bool(value)


def check_scan(
    start: object,
    end: object,
    prefix: object,
    options: ClientOptions,
    *,
    limit: int | None,
    reverse: bool,
    keys_only: bool,
) -> ScanSpec:
    """The scan that a caller's arguments describe. Errors: TypeError, ValueError, KeyTooLargeError."""
    low, high = check_range(start, end, prefix, options)
    if limit is not None and (isinstance(limit, bool) or not isinstance(limit, int) or limit < 0):
        raise ValueError(f"limit must be an integer of at least 0, or None for all rows, not {limit!r}")
    projection = Projection(keys_only=check_flag("keys_only", keys_only))
    return ScanSpec(low, high, limit=limit, reverse=check_flag("reverse", reverse), projection=projection)
