"""The range of keys that a query of a table or an index covers."""

from __future__ import annotations

from datetime import UTC, datetime
from functools import cached_property
from typing import Any

from flaredb.client.core.limits import prefix_end
from flaredb.client.tables.declaration import Declaration, as_tuple
from flaredb.client.tables.stored import Column, span
from flaredb.tuples import pack

_NAIVE, _AWARE = (pack((datetime(1970, 1, 1, tzinfo=zone),))[:-2] for zone in (None, UTC))
"""What all packed datetimes of a kind begin with."""


class Bounds:
    """The arguments of a query as [low, high), below the stem of its rows or entries. Errors: TypeError, ValueError."""

    def __init__(
        self,
        declared: Declaration[Any],
        columns: tuple[Column, ...],
        prefix: Any,
        start: Any = None,
        end: Any = None,
        startswith: str | bytes | None = None,
        skip_none: bool = False,
    ) -> None:
        values, self._table = as_tuple(prefix), declared.layout.name
        stem = pack(declared.parts(columns, values))
        self.open_columns = columns[len(values) :]
        """Those after the prefix."""

        self.incomparable: dict[bytes, str] = {}
        """The stems of the keys that a bound cannot be compared with, and the error for each."""

        lows, highs = [stem], [span(stem)[1]]
        for bound, limits in ((start, lows), (end, highs)):
            if bound is not None:
                parts = declared.parts(columns, bound if isinstance(bound, tuple) else (*values, bound))
                limits.append(pack(parts))
                for at, part in enumerate(parts):
                    if columns[at].type == "datetime" and part is not None:
                        self._note_time(pack(parts[:at]), columns[at], part)
        if (skip_none or startswith is not None) and not self.open_columns:
            raise ValueError(f"table {self._table!r}: startswith and skip_none need a field after the prefix")
        if skip_none:
            lows.append(prefix_end(stem + pack((None,))))
        if startswith is not None:
            lows.append(stem + self._beginning(self.open_columns[0], startswith))
            highs.append(prefix_end(lows[-1]))
        self.low = max(lows)
        self.high = max(self.low, min(highs))
        self._columns, self._end = columns, () if end is None else parts

    @cached_property
    def none_below_end(self) -> dict[tuple[bytes, bytes], str]:
        """The parts of the range that are before ``end`` only because None sorts first, each with its warning."""
        found, first_open = {}, len(self._columns) - len(self.open_columns)
        for at in range(first_open, len(self._end)):
            low, high = span(pack((*self._end[:at], None)))
            if self.low < low and high <= self.high:
                keep = "skip_none=True" if at == first_open else "the fields before it as the prefix and skip_none=True"
                found[low, high] = (
                    f"this delete also removes records of table {self._table!r} that have None in the field "
                    f"{self._columns[at].name}, since None sorts first: pass {keep} to keep them, or skip_none=False "
                    "to remove them"
                )
        return found

    def _note_time(self, stem: bytes, column: Column, bound: datetime) -> None:
        given, stored, other = ("naive", "aware", _AWARE) if bound.utcoffset() is None else ("aware", "naive", _NAIVE)
        self.incomparable[stem + other] = (
            f"table {self._table!r} has {stored} datetimes in the field {column.name}, which cannot be compared with "
            f"the {given} bound {bound}"
        )

    def _beginning(self, column: Column, text: str | bytes) -> bytes:
        if not isinstance(text, {"str": str, "bytes": bytes, "utf8": bytes}.get(column.type, ())):
            raise TypeError(
                f"table {self._table!r}: startswith needs text for a field of text, or bytes for one of bytes, not "
                f"{text!r:.80} for the field {column}"
            )
        return pack((text,))[:-1]
