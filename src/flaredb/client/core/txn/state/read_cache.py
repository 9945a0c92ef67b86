"""What a transaction has fetched of its snapshot (docs/design/txn.md#validation).

A snapshot never changes, so nothing here is ever invalidated. The cache stands in for the stores and for nothing else:
own writes, locked values and the record of what was read all lie above it.
"""

from bisect import bisect_left, bisect_right
from collections.abc import Sequence
from operator import attrgetter, itemgetter

from msgspec import Struct

from flaredb.client.core.results import Row
from flaredb.client.core.scan_spec import WHOLE_ROWS, Projection, ScanSpec
from flaredb.model.limits import MIB
from flaredb.model.pages import size_of_rows

SIZE_BYTES_MAX = 8 * MIB
"""A full cache starts again. A transaction mostly reads again what it has just read."""

ENTRY_BYTES = 160
"""About the memory that a row takes besides its key and value."""

Cached = tuple[bytes | None, int]
"""A value or None, and the Unix time in milliseconds at which it expires; 0: never."""

_LOW, _HIGH, _KEY = attrgetter("low"), attrgetter("high"), itemgetter(0)


class CachedPage(Struct, frozen=True):
    """All rows of [low, high), in ascending order. ``high`` is never empty."""

    low: bytes
    high: bytes
    rows: Sequence[Row]
    expiries: dict[bytes, int]
    projection: Projection

    def between(self, low: bytes, high: bytes) -> Sequence[Row]:
        """Those of its rows that lie in [low, high)."""
        return self.rows[bisect_left(self.rows, low, key=_KEY) : bisect_left(self.rows, high, key=_KEY)]


class ReadCache:
    """Values, pages and counts at one timestamp."""

    __slots__ = ("_pages", "_values", "counts", "size_bytes", "wanted")

    def __init__(self) -> None:
        self.wanted: bytes | None = None
        """A key that the next get also fetches, if that takes no other request."""
        self.clear()

    def clear(self) -> None:
        """Forget all that was fetched."""
        self.size_bytes = 0
        self.counts: dict[tuple[bytes, bytes], int] = {}
        self._values: dict[bytes, Cached] = {}
        self._pages: dict[Projection, list[CachedPage]] = {}
        """In each list both bounds ascend."""

    def get(self, key: bytes) -> Cached | None:
        """What a get of the key finds; None if that is not known."""
        cached = self._values.get(key)
        if cached is None and self._pages and (page := self._find(key, False, WHOLE_ROWS)) is not None:
            rows = page.between(key, key + b"\x00")
            return (rows[0][1], page.expiries.get(key, 0)) if rows else (None, 0)
        return cached

    def page_at(self, key: bytes, spec: ScanSpec) -> CachedPage | None:
        """A page for a scan that has come as far as ``key``. It has whole rows, or the scan's own projection."""
        return self._find(key, spec.reverse, WHOLE_ROWS) or self._find(key, spec.reverse, spec.projection)

    def _find(self, key: bytes, below: bool, projection: Projection) -> CachedPage | None:
        """A page that covers ``key``, or what is just below it."""
        pages = self._pages.get(projection, [])
        at = bisect_left(pages, key, key=_HIGH) if below else bisect_right(pages, key, key=_LOW) - 1
        for page in pages[at : at + 1]:
            if page.low < key <= page.high if below else page.low <= key < page.high:
                return page
        return None

    def add(self, key: bytes, value: bytes | None, expires_ms: int) -> None:
        """Remember what a get has found."""
        size_bytes = len(key) + len(value or b"") + ENTRY_BYTES
        if self.size_bytes + size_bytes <= SIZE_BYTES_MAX:  # saves a call for every key
            self.size_bytes += size_bytes
        elif not self._make_room(size_bytes):
            return
        self._values[key] = value, expires_ms

    def add_page(self, page: CachedPage) -> None:
        """Remember what a scan has found. It replaces the pages that it covers."""
        if (known := self._find(page.low, False, page.projection)) is not None and page.high <= known.high:
            return
        entries = len(page.rows) + len(page.expiries) + 2
        if self._make_room(size_of_rows(page.rows) + len(page.low) + len(page.high) + entries * ENTRY_BYTES):
            pages = self._pages.setdefault(page.projection, [])
            pages[bisect_left(pages, page.low, key=_LOW) : bisect_right(pages, page.high, key=_HIGH)] = [page]

    def add_count(self, low: bytes, high: bytes, keys: int) -> None:
        """Remember the number of all keys in a range."""
        if self._make_room(len(low) + len(high) + ENTRY_BYTES):
            self.counts[low, high] = keys

    def _make_room(self, size_bytes: int) -> bool:
        if size_bytes > SIZE_BYTES_MAX:
            return False
        if self.size_bytes + size_bytes > SIZE_BYTES_MAX:
            self.clear()
        self.size_bytes += size_bytes
        return True
