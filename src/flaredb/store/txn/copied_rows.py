"""A view of a region's rows that is complete without the region's range records, as a backup needs it
(docs/design/txn.md)."""

from collections.abc import Iterator
from itertools import islice

from flaredb.engine.base import Engine, RangeReader
from flaredb.model.commands import DATA_CFS, TXN_LATEST
from flaredb.model.region import Region
from flaredb.store.txn.range_records import load_range_records
from flaredb.txn.range_records import RangeRecords
from flaredb.txn.range_rows import changed_families, rows_without_ranges
from flaredb.txn.range_view import Row

PAGE_ROWS = 256


def open_rows(engine: Engine, region: Region) -> RangeReader:
    """A reader of the region as it is now. Pre: nothing is written during the call. Errors: StateCorrupted."""
    range_records = load_range_records(engine, region.id)
    if range_records is None or not changed_families(range_records):
        return engine.range_reader(region.start_key, region.end_key or None)
    return _RowsWithoutRanges(engine, region, range_records)


class _RowsWithoutRanges:
    """A RangeReader. Rows can be read only once, so each family that depends on ``txn-latest`` has its own reader."""

    def __init__(self, engine: Engine, region: Region, range_records: RangeRecords) -> None:
        bounds = region.start_key, region.end_key or None
        self._readers = [engine.range_reader(*bounds)]
        self._changed: dict[str, Iterator[Row]] = {}
        for cf in changed_families(range_records):
            if cf != TXN_LATEST:
                self._readers.append(engine.range_reader(*bounds))
            stored, latest = _rows(self._readers[0], cf), _rows(self._readers[-1], TXN_LATEST)
            self._changed[DATA_CFS[cf]] = rows_without_ranges(range_records, cf, stored, latest)

    def take(self, cf: str, count: int) -> list[Row]:
        return list(islice(self._changed[cf], count)) if cf in self._changed else self._readers[0].take(cf, count)

    def close(self) -> None:
        for reader in self._readers:
            reader.close()


def _rows(reader: RangeReader, cf: int) -> Iterator[Row]:
    while page := reader.take(DATA_CFS[cf], PAGE_ROWS):
        yield from page
