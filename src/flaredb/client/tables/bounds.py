"""The ranges of keys that a query of a table or an index covers."""

from bisect import bisect_right
from collections.abc import Iterable
from datetime import UTC, datetime
from functools import cached_property, partial
from itertools import islice
from operator import attrgetter
from typing import Any

from flaredb.client.interface import prefix_end
from flaredb.client.tables.declaration import Declaration, as_tuple
from flaredb.client.tables.stored import JSON, Column, prefix_range
from flaredb.tuples import pack, pack_part, unpack_leading
from flaredb.txn.index_lookup import Position, PrefixedRange

PREFIXES_MAX = 1_000

_NONE = pack((None,))

_NAIVE, _AWARE = (pack((datetime(1970, 1, 1, tzinfo=zone),))[:-2] for zone in (None, UTC))
"""What all packed datetimes of a kind begin with."""


class Bounds:
    """The arguments of a query as ranges below the prefix of its rows or entries. Errors: TypeError, ValueError."""

    def __init__(
        self,
        declared: Declaration[Any],
        columns: tuple[Column, ...],
        prefix: Any,
        start: Any = None,
        end: Any = None,
        startswith: str | bytes | None = None,
    ) -> None:
        values, self._table = as_tuple(prefix), declared.layout.name
        try:
            is_own = type(prefix) is declared.own_type(columns[0])
            key_prefix = self.prefix = pack_part(prefix) if is_own else pack(declared.parts(columns, values))
        except TypeError as error:
            if isinstance(prefix, list | set | frozenset | range):
                error.args = (f"{error}; a prefix is a value or a tuple, and queries take several as prefixes=",)
            raise
        self.open_columns = columns[len(values) :]
        """Those after the prefix."""

        self.incomparable: dict[bytes, str] = {}
        """The prefixes of the keys that a bound cannot be compared with, and the error for each."""

        self.low, self.high = prefix_range(key_prefix)
        self.ranges = [(self.low, self.high)]
        """What the query covers of [low, high), in ascending order. There is at least one, which may be empty."""

        if start is end is startswith is None:
            return
        first = self._bound(declared, columns, values, start)
        last = self._bound(declared, columns, values, end)
        lows, highs = [self.low, pack(first)], [self.high] if end is None else [self.high, pack(last)]
        if startswith is not None:
            if not self.open_columns:
                raise ValueError(f"table {self._table!r}: startswith needs a field after the prefix")
            lows.append(key_prefix + self._beginning(self.open_columns[0], startswith))
            highs.append(prefix_end(lows[-1]))
        self.low = max(lows)
        self.high = max(self.low, min(highs))
        self.ranges = self._without_none(first, last, len(values))

    def covers(self, key: bytes) -> bool:
        """True if the query covers this key of a row or an entry."""
        return any(low <= key < high for low, high in self.ranges)

    def _bound(
        self, declared: Declaration[Any], columns: tuple[Column, ...], prefix: tuple[Any, ...], bound: Any
    ) -> tuple[Any, ...]:
        """The parts of ``start`` or ``end``, from the first field on."""
        parts = () if bound is None else declared.parts(columns, whole_bound(prefix, bound))
        for at, part in enumerate(parts):
            if columns[at].type == "datetime" and part is not None:
                self._note_time(pack(parts[:at]), columns[at], part)
        return parts

    def _without_none(self, start: tuple[Any, ...], end: tuple[Any, ...], fixed: int) -> list[tuple[bytes, bytes]]:
        """Leave out what is before ``end`` only because None sorts first, unless a bound names that None itself."""
        ranges, low = [], self.low
        for at in range(fixed, len(end)):
            equal = pack(end[:at])
            if end[at] is not None and pack(start[: at + 1]) != equal + _NONE:
                ranges.append((low, min(equal, self.high)))
                low = max(low, prefix_end(equal + _NONE))
        ranges.append((low, self.high))
        return [(low, high) for low, high in ranges if low < high] or [(self.high, self.high)]

    def _note_time(self, prefix: bytes, column: Column, bound: datetime) -> None:
        given, stored, other = ("naive", "aware", _AWARE) if bound.utcoffset() is None else ("aware", "naive", _NAIVE)
        self.incomparable[prefix + other] = (
            f"table {self._table!r} has {stored} datetimes in the field {column.label}, which cannot be compared with "
            f"the {given} bound {bound}"
        )

    def _beginning(self, column: Column, text: str | bytes) -> bytes:
        if not isinstance(text, {"str": str, JSON: str, "bytes": bytes, "utf8": bytes}.get(column.type, ())):
            raise TypeError(
                f"table {self._table!r}: startswith needs text for a field of text, or bytes for one of bytes, not "
                f"{text!r:.80} for the field {column}"
            )
        return pack((text,))[:-1]


class Selection:
    """What a query covers: the Bounds of its ``prefix``, or of each of its ``prefixes``. Errors: as Bounds."""

    def __init__(
        self,
        declared: Declaration[Any],
        columns: tuple[Column, ...],
        prefix: Any,
        prefixes: Iterable[Any] | None,
        *limits: Any,
    ) -> None:
        """``limits``: the further arguments of Bounds."""
        self.is_merged = prefixes is not None
        given = [prefix] if prefixes is None else _listed(declared.layout.name, prefix, prefixes)
        self._bounds = partial(Bounds, declared, columns), given, limits
        self._fields = len(as_tuple(given[0])) if given else 0
        self.incomparable: dict[bytes, str] = {}
        # The prefix, low and high of each range. Plain values need no Bounds, which would be much of a feed's cost.
        if all(each is None for each in limits) and set(map(type, given)) == {declared.own_type(columns[0])}:
            self._ranges = [
                (key_prefix, *prefix_range(key_prefix)) for key_prefix in sorted(set(map(pack_part, given)))
            ]
            self._whole = self._ranges[0][1:]
        else:
            self._ranges = [(part.prefix, *each) for part in self.parts for each in part.ranges]
            self._whole = (self.parts[0].low, self.parts[0].high) if given else (b"", b"")
            self.incomparable = {
                key_prefix: why for part in self.parts for key_prefix, why in part.incomparable.items()
            }
        self.is_one_range = not self.is_merged and len(self._ranges) == 1
        """One scan reads all of it."""

        has_several = bool(given) and self._ranges[0][0] != self._ranges[-1][0]
        self.repeats = any(column.each for column in columns[0 if has_several else self._fields :])
        """A record can have several entries in these ranges."""

    @cached_property
    def parts(self) -> list[Bounds]:
        """In the order of their prefixes."""
        make, given, limits = self._bounds
        by_prefix = {(each := make(one, *limits)).prefix: each for one in given}
        return [by_prefix[each] for each in sorted(by_prefix)]

    def ranges(self, key_prefix: bytes, after: bytes | None = None, reverse: bool = False) -> list[PrefixedRange]:
        """The ranges below the prefix of rows or entries, or what a scan has left of them after a stored key."""
        ranges = [(key_prefix + prefix, key_prefix + low, key_prefix + high) for prefix, low, high in self._ranges]
        if after is None:
            return ranges
        begin = len(key_prefix) + len(self._prefix_of(after[len(key_prefix) :]))
        rest, own = after[begin:], after[:begin]
        if reverse:
            ends = (prefix + rest + b"\x00" * (prefix < own) for prefix, _, _ in ranges)
            return [
                (prefix, low, max(low, min(high, end))) for (prefix, low, high), end in zip(ranges, ends, strict=True)
            ]
        return [
            (prefix, min(high, max(low, prefix + rest + b"\x00" * (prefix <= own))), high)
            for prefix, low, high in ranges
        ]

    def _prefix_of(self, key: bytes) -> bytes:
        return pack(unpack_leading(key)[0][: self._fields]) if self.is_merged else self._ranges[0][0]

    def first(self, prefix: bytes, entries: list[bytes], reverse: bool) -> bytes | None:
        """Which of a row's entries a scan meets first; None if it covers none."""
        inside: dict[Position, bytes] = {}
        for entry in entries:
            key = entry[len(prefix) :]
            part = self.parts[bisect_right(self.parts, key, key=attrgetter("prefix")) - 1]
            if part.covers(key):
                inside[key[len(part.prefix) :], part.prefix] = entry
        return inside[max(inside) if reverse else min(inside)] if inside else None

    def pages(self, prefix: bytes) -> tuple[bytes, bytes, bytes]:
        """The range of cursors, and what else tells those of this query from others.

        With ``prefixes``, a cursor is a position in their common order, so the next page may have other prefixes.
        """
        if not self.is_merged:
            return prefix + self._whole[0], prefix + self._whole[1], b""
        return *prefix_range(prefix), b"merged"


def whole_bound(prefix: tuple[Any, ...], bound: Any) -> tuple[Any, ...]:
    """The values of ``start`` or ``end``, from the first field on."""
    return bound if isinstance(bound, tuple) else (*prefix, bound)


def _listed(table: str, prefix: Any, prefixes: Iterable[Any]) -> list[Any]:
    if isinstance(prefixes, str | bytes | bytearray | memoryview) or not isinstance(prefixes, Iterable):
        raise TypeError(f"table {table!r}: prefixes must be a list of values or of tuples, not {prefixes!r:.80}")
    if as_tuple(prefix):
        raise ValueError(f"table {table!r}: pass either a prefix or prefixes, and put common values into each tuple")
    given = list(islice(prefixes, PREFIXES_MAX + 1))
    if len(given) > PREFIXES_MAX:
        raise ValueError(f"table {table!r}: a query can have at most {PREFIXES_MAX:,} prefixes")
    if len({len(each) if isinstance(each, tuple) else 1 for each in given}) > 1:
        raise ValueError(f"table {table!r}: all prefixes of a query must have the same number of values")
    return given
