"""A view of a region's rows that is complete without the region's spans, as a backup needs it (docs/design/txn.md)."""

from __future__ import annotations

from collections.abc import Iterator
from itertools import islice

from flaredb.engine.base import Engine, RangeReader
from flaredb.model.commands import DATA_CFS, TXN_LATEST
from flaredb.model.region import Region
from flaredb.store.txn.spans import load_spans
from flaredb.txn.span_rows import changed_families, rows_without_spans
from flaredb.txn.span_view import Row
from flaredb.txn.spans import Spans

PAGE_ROWS = 256


def open_rows(engine: Engine, region: Region) -> RangeReader:
    """A reader of the region as it is now. Pre: nothing is written during the call. Errors: StateCorrupted."""
    spans = load_spans(engine, region.id)
    if spans is None or not changed_families(spans):
        return engine.range_reader(region.start_key, region.end_key or None)
    return _RowsWithoutSpans(engine, region, spans)


class _RowsWithoutSpans:
    """A RangeReader. Rows can be read only once, so each family that depends on ``txn-latest`` has its own reader."""

    def __init__(self, engine: Engine, region: Region, spans: Spans) -> None:
        bounds = region.start_key, region.end_key or None
        self._readers = [engine.range_reader(*bounds)]
        self._changed: dict[str, Iterator[Row]] = {}
        for cf in changed_families(spans):
            if cf != TXN_LATEST:
                self._readers.append(engine.range_reader(*bounds))
            stored, latest = _rows(self._readers[0], cf), _rows(self._readers[-1], TXN_LATEST)
            self._changed[DATA_CFS[cf]] = rows_without_spans(spans, cf, stored, latest)

    def take(self, cf: str, count: int) -> list[Row]:
        return list(islice(self._changed[cf], count)) if cf in self._changed else self._readers[0].take(cf, count)

    def close(self) -> None:
        for reader in self._readers:
            reader.close()


def _rows(reader: RangeReader, cf: int) -> Iterator[Row]:
    while page := reader.take(DATA_CFS[cf], PAGE_ROWS):
        yield from page
