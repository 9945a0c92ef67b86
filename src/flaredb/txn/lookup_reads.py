"""Answers an index lookup (index_lookup.py): merges the entries of its ranges, and follows them to their rows.

Both are ordinary reads, which see locks, range deletes and expiry as all others do.
"""

from bisect import bisect_left
from collections.abc import Callable, Generator
from operator import itemgetter
from typing import Any

from flaredb.model.keys import plain_key_from
from flaredb.model.limits import KEY_SIZE_BYTES_MAX, MIB
from flaredb.model.pages import has_only_values, rows_in_page, size_of_rows
from flaredb.txn.answers import LookupParts, PairsAnswer
from flaredb.txn.commands import KvBatchGet, KvLookup, KvScan
from flaredb.txn.rows import encode_keys

STEP_RANGES, STEP_ROWS = 32, 512
"""One step of a merge reads no more."""

PASSED_ROWS_MAX, READ_BYTES_MAX = 32_768, 4 * MIB
"""A merge is given up after so much. That takes very many deleted entries, or very long ones."""

Rest = tuple[bytes, bytes]
"""The encoded bounds of what is left of a range."""

ScanEach = Callable[[KvScan, list[Rest], int, PairsAnswer], Generator[int, None, list[Rest | None]]]
BatchGet = Callable[[KvBatchGet], Generator[int, None, Any]]

_KEY, _PAIR = itemgetter(0), itemgetter(2)

_Entry = tuple[bytes, int, Any]
"""The rest of a key after its prefix, the number of its range, and its pair. These sort as positions do."""


def look_up(
    command: KvLookup, region: tuple[bytes, bytes], scan_each: ScanEach, batch_get: BatchGet
) -> Generator[int, None, PairsAnswer]:
    """Yields the bytes that each step has read. ``region``: its encoded bounds. Pre: the ranges can be read."""
    lookup, merge, read_bytes = command.lookup, _Merge(command), 0
    for size_bytes in merge.run(scan_each):
        yield size_bytes
        if (read_bytes := read_bytes + size_bytes) > READ_BYTES_MAX or merge.passed_rows > PASSED_ROWS_MAX:
            return PairsAnswer([], rest=command.start_key)

    first, passed = list(map(_PAIR, merge.entries[: merge.limit])), merge.limit - 1
    if (room_bytes := command.page_bytes - size_of_rows(first)) <= 0:
        passed = rows_in_page(first, command.page_bytes) - 1
    stops: dict[int, Any] = {}
    for _, number, pair in merge.entries[passed:]:
        stops.setdefault(number, pair)
    answer = PairsAnswer(
        [*first[:passed], *stops.values()], lookup_parts=LookupParts(min(passed, len(first)), len(stops))
    )
    if expiries := merge.expiries:
        answer.expiries = {key: expiries[key] for key, _ in answer.pairs if key in expiries}

    if lookup.followed and room_bytes > 0 and has_only_values(first):
        get = command.batch_get(_readable(lookup.row_keys(first), command, region))
        get.page_bytes = room_bytes
        rows: PairsAnswer = yield from batch_get(get)
        answer.pairs += rows.pairs
        answer.expiries |= rows.expiries
    return answer


def _readable(keys: list[bytes], command: KvLookup, region: tuple[bytes, bytes]) -> list[bytes]:
    """The keys whose values the store can tell now. The client asks for the others itself."""
    low, high, committing = plain_key_from(region[0]), plain_key_from(region[1]), command.committing
    row_prefix = command.lookup.row_prefix
    has_prefix = low <= row_prefix and (not region[1] or (row_prefix < high and not high.startswith(row_prefix)))
    if command.reach is not None and not has_prefix:
        return command.reach([key for key in keys if len(key) <= KEY_SIZE_BYTES_MAX])
    if has_prefix and not committing and max(map(len, keys), default=0) <= KEY_SIZE_BYTES_MAX:
        return keys
    return [
        key
        for key in keys
        if low <= key and (key < high or not region[1]) and len(key) <= KEY_SIZE_BYTES_MAX and key not in committing
    ]


class _Merge:
    """Reads in rounds: a share of each range, and more until it has an entry at or behind the last wanted one."""

    def __init__(self, command: KvLookup) -> None:
        self._listing = lookup = command.lookup
        self._scan = command.scan(b"", b"", lookup.limit, reverse=lookup.reverse, key_only=lookup.keys_only)
        _, lows, highs = zip(*lookup.ranges, strict=True)
        self._open: dict[int, Rest] = dict(enumerate(zip(encode_keys(lows), encode_keys(highs), strict=True)))
        """The ranges that must give more, by their numbers."""
        self.entries: list[_Entry] = []
        """All that were read, in the lookup's order."""
        self.expiries: dict[bytes, int] = {}
        self.passed_rows = 0
        self.limit = lookup.limit
        """It falls if so many entries would not fit into a page."""
        self._page_bytes = command.page_bytes

    def run(self, scan_each: ScanEach) -> Generator[int]:
        least = 0
        while numbers := list(self._open):
            ranges = len(numbers)
            while numbers:
                share = min(max(min(self.limit // ranges + 2, self.limit), least), STEP_ROWS)
                at_once = min(STEP_ROWS // share, STEP_RANGES)
                yield from self._read(scan_each, numbers[:at_once], share)
                del numbers[:at_once]
            least = 2 * share
            self.entries.sort(reverse=self._listing.reverse)
            for _, number, _ in self.entries[self.limit - 1 :]:
                self._open.pop(number, None)

    def _read(self, scan_each: ScanEach, numbers: list[int], share: int) -> Generator[int]:
        found, at = PairsAnswer([], expiries=self.expiries), 0
        rests = yield from scan_each(self._scan, [self._open[number] for number in numbers], share, found)
        if self.limit > STEP_ROWS and (size_bytes := size_of_rows(found.pairs)):
            self.limit = min(self.limit, self._page_bytes * len(found.pairs) // size_bytes + 1)
        for number, rest in zip(numbers, rests, strict=True):
            prefix, _, high = self._listing.ranges[number]
            begin, end = len(prefix), bisect_left(found.pairs, high, at, key=_KEY)  # the ranges ascend, in reverse too
            for pair in found.pairs[at:end]:
                self.entries.append((pair[0][begin:], number, pair))
            at = end
            if rest is None:
                del self._open[number]
            else:
                self._open[number] = rest
                self.passed_rows += share
