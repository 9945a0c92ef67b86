"""Generated from tables/aio_check.py by scripts/gen_sync_calls.py: change that file and run the script."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator
from hashlib import blake2b
from typing import Any
from zlib import crc32

import msgspec

from flaredb.client.core.errors import CodecError, TableError
from flaredb.client.core.limits import Timeout
from flaredb.client.tables.declaration import Declaration
from flaredb.client.tables.fields import zones_in
from flaredb.client.tables.results import TableCheck
from flaredb.client.tables.stored import Definition, Job, Layout, Row, StoredIndex, key_of, shown_key, span
from flaredb.client.tables.sync_source import Source
from flaredb.client.txn.sync_transaction import Snapshot
from flaredb.tuples import unpack

BUCKETS = 1 << 16
PROBLEMS_MAX = 100

Entry = tuple[bytes, bytes, float | None]
"""Key, value and time of expiry."""


def check_table(
    db: Source, layout: Layout, timeout: Timeout = None, declared: Declaration[Any] | None = None
) -> TableCheck:
    """Reads one snapshot, with a class if one is ``declared``. Errors: TableError if there is no such table.

    The entries that rows need and those that exist are summed up by buckets, so memory does not grow with the table. A
    second pass lists the entries of buckets that differ.
    """
    with db.snapshot(timeout=timeout) as moment:
        data = moment.get(layout.definition)
        if data is None:
            raise TableError(f"there is no table {layout.name!r}: its first write, or build_indexes(), creates it")
        comparison = _Comparison(moment, layout, layout.parse(data))
        if declared is not None and declared.versions.current >= comparison.definition.version:
            comparison.use_class(declared, data)
        sums = [0] * BUCKETS
        for _, entry, sign in comparison.entries():
            digest = blake2b(repr(entry).encode(), digest_size=16).digest()
            sums[crc32(entry[0]) % BUCKETS] += sign * int.from_bytes(digest)
        problems = comparison.problems + comparison.mixed_zones()
        if differing := set([bucket for bucket, total in enumerate(sums) if total][:PROBLEMS_MAX]):
            problems += _Comparison(moment, layout, comparison.definition).differences(differing)
        unfinished = [
            f"{kind} {unpack(name[len(layout.below(kind)) :])[0]!r}: {job.rows:,} rows are done"
            for kind in ("build", "rewrite")
            for name, value in moment.scan(*span(layout.below(kind)))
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
        self._declared: Declaration[Any] | None = None
        self._queried: list[StoredIndex] = []
        columns = (*definition.key, *(column for index in self._indexes.values() for column in index.columns))
        self._zones: dict[str, dict[str, bytes]] = {c.name: {} for c in columns if c.type == "datetime"}
        """For the datetimes in keys and indexes: the first row of each kind."""

    def use_class(self, declared: Declaration[Any], definition: bytes) -> None:
        """Also read the rows as this program does."""
        try:
            self._queried = [index for index in declared.definition(definition).indexes if index.ready]
            self._declared = declared
        except TableError as error:
            self.problems.append(str(error))

    def mixed_zones(self) -> list[str]:
        """The fields in which every bound of a query would be refused."""
        return [
            f"the field {name} has naive datetimes, as in row {shown_key(first['naive'])}, and aware ones, as in row "
            f"{shown_key(first['aware'])}"
            for name, first in self._zones.items()
            if len(first) > 1
        ]

    def _check_record(self, declared: Declaration[Any], key: bytes, data: bytes, version: int, row: Row) -> None:
        """Errors: CodecError if a read would fail, or a query for the record's values would miss it."""
        layout = self._layout
        declared.decode(key, data)
        read = declared.as_read(key, version, row)
        if (own := declared.key_of(read)) != key:
            raise layout.unfit(key, f"is read with the key {shown_key(own)}: a rewrite would move it there")
        for index in self._queried if read != row else ():
            if set(layout.entries(index, key, read)) != set(layout.entries(index, key, row)):
                stored, seen = ({c.name: each[c.name] for c in index.columns} for each in (row, read))
                why = f"is in the index {index.name!r} with {stored!r:.200}, but is read with {seen!r:.200}"
                raise layout.unfit(key, f"{why}: correct the row, or save all by a rewrite with a new name")

    def entries(self) -> Iterator[tuple[str, Entry, int]]:
        """Iterate over (index, entry, 1) for each entry that a row needs, and then with -1 for each that exists."""
        layout = self._layout
        for name, data, expires_at in self._moment.scan_with_expiry(*span(layout.rows)):
            self.rows += 1
            key = name[len(layout.rows) :]
            try:
                version, row = layout.versioned_row(key, data)
                self.versions[version] += 1
                for index in self._indexes.values():
                    for entry in set(layout.entries(index, key, row)):
                        yield index.name, (entry, key, expires_at), 1
                if (own := key_of(self.definition.key, row)) != key:
                    raise layout.unfit(key, f"has the fields of the key {shown_key(own)}")
                if version > self.definition.version:
                    raise layout.unfit(key, f"has version {version}, but the table has {self.definition.version}")
                for field, first in self._zones.items():
                    for zone in zones_in([row], field):
                        first.setdefault(zone, key)
                if self._declared is not None:
                    self._check_record(self._declared, key, data, version, row)
            except (CodecError, TypeError) as error:
                text = error if isinstance(error, CodecError) else layout.unfit(key, f"has no key: {error}")
                self.problems += [str(text)] * (len(self.problems) < PROBLEMS_MAX)
        for index in self._indexes.values():
            for found in self._moment.scan_with_expiry(*span(layout.entries_of(index))):
                self.counts[index.name] += 1
                yield index.name, found, -1

    def differences(self, buckets: set[int]) -> list[str]:
        """What is wrong in these buckets."""
        balance: Counter[tuple[str, Entry]] = Counter()
        for index, entry, sign in self.entries():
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
