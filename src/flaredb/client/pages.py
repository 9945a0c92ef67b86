"""Pages of a range, and the cursors between them.

A cursor is URL-safe base64 of a version, a checksum and the last key of a page, without what all keys of the range
begin with. The checksum covers range and direction, to detect mistakes. Anybody can compute it, so a cursor only ever
narrows the range that the caller gives.
"""

from __future__ import annotations

from base64 import urlsafe_b64decode, urlsafe_b64encode
from binascii import crc32
from dataclasses import dataclass
from typing import Generic, TypeVar

from flaredb.client.core.limits import ClientOptions, check_range, prefix_end
from flaredb.model.keys import shared_bytes

T = TypeVar("T")


_VERSION = b"\x01"
_HEAD_BYTES = 5


@dataclass(frozen=True)
class Page(Generic[T]):
    """One page of a range, as ``page`` returns it."""

    records: list[T]
    """The (key, value) pairs, or the records of a table, in the requested order."""

    cursor: str | None
    """Pass it as ``after`` to get the next page. It is safe in a URL. None on the last page."""


class PageQuery:
    """The range, direction and size of pages. Errors: TypeError, ValueError."""

    def __init__(
        self,
        start: object,
        end: object,
        prefix: object,
        reverse: bool,
        limit: int,
        options: ClientOptions,
        order: bytes = b"",
    ) -> None:
        """``order`` names another order than that of the keys, whose cursors are then refused."""
        if isinstance(limit, bool) or not isinstance(limit, int) or limit < 1:
            raise ValueError(f"the limit of a page must be an integer of at least 1, not {limit!r}")
        self.low, self.high = check_range(start, end, prefix, options)
        self._limit = limit
        self._key_bytes_max = options.key_size_bytes_max
        self._checksum = crc32(b"%d %d %b%b" % (bool(reverse), len(self.low), self.low, self.high) + order)
        self._key_prefix = _common_prefix(self.low, self.high)

    def page[Keyed: tuple[bytes, ...]](self, rows: list[Keyed]) -> Page[Keyed]:
        """The page of the first rows. A row beyond the limit shows that another page follows."""
        return Page(rows[: self._limit], self._cursor(rows[self._limit - 1][0]) if len(rows) > self._limit else None)

    def rest(self, last: bytes | None, reverse: bool) -> tuple[bytes, bytes]:
        """The range that is left behind the key ``last``. An empty end is no bound."""
        if last is None:
            return self.low, self.high
        return (self.low, last) if reverse else (last + b"\x00", self.high)

    def last_key(self, cursor: str | None) -> bytes | None:
        """The key after which the page of a cursor begins. Errors: TypeError, ValueError."""
        if cursor is None:
            return None
        if not isinstance(cursor, str):
            raise TypeError(f"after must be the cursor of a page, which is a str, or None, not {type(cursor).__name__}")
        try:
            key = self._key_prefix + urlsafe_b64decode(cursor + "==")[_HEAD_BYTES:]
        except ValueError:
            key = b""
        is_inside = self.low <= key and (not self.high or key < self.high) and len(key) <= self._key_bytes_max
        if not is_inside or cursor != self._cursor(key):
            raise ValueError(
                f"{cursor[:40]!r} is not a cursor of this query: it is damaged, or belongs to another range or "
                "direction; the first page has after=None"
            )
        return key

    def _cursor(self, key: bytes) -> str:
        data = _VERSION + crc32(key, self._checksum).to_bytes(4) + key[len(self._key_prefix) :]
        return urlsafe_b64encode(data).decode().rstrip("=")


def _common_prefix(low: bytes, high: bytes) -> bytes:
    """What all keys of [low, high) begin with."""
    if not high:
        return b""
    size = shared_bytes(low, high)
    return low[: size + 1] if prefix_end(low[: size + 1]) == high else low[:size]
