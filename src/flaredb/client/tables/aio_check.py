"""Compares a table with its indexes."""

from collections import Counter
from collections.abc import AsyncIterator
from typing import Any
from zlib import crc32

import msgspec

from flaredb.client.interface import Timeout
from flaredb.client.interface.aio_transactions import Snapshot
from flaredb.client.tables.aio_source import Source
from flaredb.client.tables.declaration import Declaration
from flaredb.client.tables.results import TableCheck
from flaredb.client.tables.row_check import PROBLEMS_MAX, RowCheck
from flaredb.client.tables.stored import Definition, Job, Layout, prefix_range, shown_key
from flaredb.errors import CodecError, TableError
from flaredb.tuples import unpack

BUCKETS = 1 << 16

Entry = tuple[bytes, bytes, float | None]
"""Key, value and time of expiry."""


async def check_table(
    db: Source, layout: Layout, timeout: Timeout = None, declared: Declaration[Any] | None = None
) -> TableCheck:
    """Reads one snapshot, with a class if one is ``declared``. Errors: TableError if there is no such table.

    The entries that rows need and those that exist are summed up by buckets, so memory does not grow with the table. A
    second pass lists the entries of buckets that differ.
    """
    async with db.snapshot(timeout=timeout) as moment:
        data = await moment.get(layout.definition)
        if data is None:
            raise TableError(f"there is no table {layout.name!r}: its first write, or build_indexes(), creates it")
        comparison = _Comparison(moment, layout, layout.parse(data))
        if declared is not None and declared.versions.current >= comparison.definition.version:
            comparison.use_class(declared, data)
        sums = [0] * BUCKETS
        async for _, entry, sign in comparison.entries():
            sums[crc32(entry[0]) % BUCKETS] += sign * hash(b"%d %b %b %a" % (len(entry[0]), *entry))
        problems = comparison.problems + comparison.check.findings()
        if differing := set([bucket for bucket, total in enumerate(sums) if total][:PROBLEMS_MAX]):
            problems += await _Comparison(moment, layout, comparison.definition).differences(differing)
        unfinished = [
            f"{kind} {unpack(name[len(layout.below(kind)) :])[0]!r}: {job.rows:,} rows are done"
            for kind in ("build", "rewrite")
            async for name, value in moment.scan(*prefix_range(layout.below(kind)))
            if not (job := msgspec.json.decode(value, type=Job)).is_done
        ]
        newest = max(comparison.definition.version, declared.versions.current if declared else 1)
        old = {version: rows for version, rows in sorted(comparison.versions.items()) if version < newest}
        return TableCheck(comparison.rows, comparison.counts, unfinished, problems[:PROBLEMS_MAX], old)


class _Comparison:
    """One pass over the rows and the complete indexes."""

    def __init__(self, moment: Snapshot, layout: Layout, definition: Definition) -> None:
        self._moment = moment
        self._layout = layout
        self.definition = definition
        self._indexes = {index.name: index for index in definition.indexes if index.ready}
        self.rows = 0
        self.counts = dict.fromkeys(self._indexes, 0)
        self.problems: list[str] = []
        self.versions: Counter[int] = Counter()
        self.check = RowCheck(layout, definition, self._indexes.values(), None)

    def use_class(self, declared: Declaration[Any], definition: bytes) -> None:
        """Also read the rows as this program does."""
        try:
            self.check = RowCheck(self._layout, declared.definition(definition), self._indexes.values(), declared)
        except TableError as error:
            self.problems.append(str(error))

    async def entries(self) -> AsyncIterator[tuple[str, Entry, int]]:
        """Iterate over (index, entry, 1) for each entry that a row needs, and then with -1 for each that exists."""
        layout = self._layout
        async for name, data, expires_at in self._moment.scan_with_expiry(*prefix_range(layout.rows)):
            self.rows += 1
            key = name[len(layout.rows) :]
            try:
                version, row = layout.versioned_row(key, data)
                self.versions[version] += 1
                for index in self._indexes.values():
                    for entry in set(layout.entries(index, key, row)):
                        yield index.name, (entry, key, expires_at), 1
                if version > self.definition.version:
                    raise layout.unfit(key, f"has version {version}, but the table has {self.definition.version}")
                if fault := self.check.judge(key, version, row)[1]:
                    raise fault
            except CodecError as error:
                self.problems += [str(error)] * (len(self.problems) < PROBLEMS_MAX)
        for index in self._indexes.values():
            async for found in self._moment.scan_with_expiry(*prefix_range(layout.entries_of(index))):
                self.counts[index.name] += 1
                yield index.name, found, -1

    async def differences(self, buckets: set[int]) -> list[str]:
        """What is wrong in these buckets."""
        balance: Counter[tuple[str, Entry]] = Counter()
        async for index, entry, sign in self.entries():
            if crc32(entry[0]) % BUCKETS in buckets:
                balance[index, entry] += sign
        signs: dict[tuple[str, bytes, bytes], int] = {}
        for (index, (name, key, _)), sign in balance.items():
            if sign:
                signs[index, name, key] = signs.get((index, name, key), 0) + sign
        texts = {1: "is missing", -1: "is stray", 0: "expires at another time than the row"}
        return [
            f"index {index!r}: the entry {shown_key(name[len(self._layout.entries_of(self._indexes[index])) :])} "
            f"for row {shown_key(key)} {texts[sign]}"
            for (index, name, key), sign in signs.items()
        ]
