"""Imports the pairs that belong to tables through the tables' own writes, so that no import leaves an index wrong.

A file's index entries and unfinished jobs are not copied: entries follow from the rows, and a build starts over.
"""

from __future__ import annotations

from collections import defaultdict
from functools import partial
from typing import Any

import msgspec
from msgspec.structs import replace

from flaredb.cli.kv.calls import Call
from flaredb.cli.kv.csv_layout import Note
from flaredb.cli.kv.formats import Entry
from flaredb.cli.kv.kinds import TXN
from flaredb.cli.kv.lines import BadLine
from flaredb.client.core.errors import CodecError, LimitError, TableError, UniqueError
from flaredb.client.tables.aio_rows import Change
from flaredb.client.tables.stored import Definition, Layout, Row, described, key_of, span
from flaredb.client.tables.untyped import StoredRows, StoredTable, place_of

USE_TABLE_IMPORT = "`flaredb table import` loads a file of rows into a table"


class TablePairs:
    """Writes one batch at a time."""

    def __init__(self, call: Call, if_absent: bool) -> None:
        self._call = call
        self._if_absent = if_absent
        self._given: dict[bytes, Definition] = {}
        """The definitions in the file, by the stems of their tables."""
        self.note: Note = lambda _topic, _line, _sentence: None

    def takes(self, entry: Entry, /) -> bool:
        """Whether the pair may belong to a table."""
        return entry.kind == TXN and place_of(entry.key)[0] is not None

    def combined(self, _earlier: Entry, later: Entry, /) -> Entry:
        """What to write for two lines of a batch that have the same key."""
        return later

    def summary(self, _repeated: int, /) -> str:
        """What to add to the last message of the import."""
        return ""

    async def write(self, entries: list[Entry]) -> int:
        """Write pairs, which are in the order of their lines. Returns how many were left out because of --if-absent.

        Errors: BadLine for the first that its table refuses, after those before it are written.
        """
        try:
            return await self._commit(entries) if entries else 0
        except (CodecError, LimitError, RecursionError, TableError, UniqueError) as error:
            if len(entries) == 1:
                raise BadLine(entries[0].line, str(error)) from error
        half = len(entries) // 2
        return await self.write(entries[:half]) + await self.write(entries[half:])

    async def _commit(self, entries: list[Entry]) -> int:
        work = partial(self._write_tables, entries)
        present: int = await self._call.database.run_transaction(work, timeout=self._call.timeout_s)
        return present

    async def _write_tables(self, entries: list[Entry], txn: Any) -> int:
        layouts, by_table = {}, defaultdict(list)
        for entry in entries:
            layout, _ = place_of(entry.key)
            assert layout is not None
            layouts[layout.stem] = layout
            by_table[layout.stem].append(entry)
        wanted = [entry.key for entry in entries if self._if_absent]
        found = await txn.get_dict([*wanted, *(layout.definition for layout in layouts.values())])
        for stem, own in by_table.items():
            layout = layouts[stem]
            definition = await self._definition(txn, layout, found.get(layout.definition), own)
            if definition is not None:
                rows = [entry for entry in own if entry.key.startswith(layout.rows)]
                await self._write_rows(txn, StoredTable(layout, definition), rows)
                continue
            for entry in own:
                if not (self._if_absent and entry.key in found):
                    await txn.put(entry.key, entry.value, ttl=txn.join().expiry_at(entry.expires_ms))
        return sum(key in found for key in wanted)

    async def _definition(self, txn: Any, layout: Layout, data: bytes | None, own: list[Entry]) -> Definition | None:
        """The stored definition, or else the file's, which is then stored. None if these keys are no table's."""
        stored = _parsed(layout, data)
        entry = next((entry for entry in own if entry.key == layout.definition), None)
        if entry is None or (given := _parsed(layout, entry.value)) is None:
            return stored
        name, value = repr(layout.name), entry.value
        if stored is None:
            ranges = span(layout.rows), span(layout.below("index")), span(layout.below("build"))
            if given.indexes and [key for each in ranges async for key in txn.scan(*each, keys_only=True, limit=1)]:
                indexes = tuple(replace(index, version=txn.start_ts, ready=False) for index in given.indexes)
                value = msgspec.json.encode(given := replace(given, indexes=indexes))
                await txn.delete_many([layout.below("build", index.name) for index in indexes])
                self.note(f"rows of {name}", entry.line, f"table {name} has other rows, so it needs build_indexes()")
            await txn.put(layout.definition, value)
            self._given[layout.stem] = given
            return given
        if described(given.key) != described(stored.key):
            raise TableError(f"table {name} has the key {described(stored.key)}, not {described(given.key)}")
        self._given[layout.stem] = given
        if set(map(str, given.indexes)) != set(map(str, stored.indexes)):
            self.note(f"indexes of {name}", entry.line, f"table {name} keeps its indexes, which differ from the file's")
        return stored

    async def _write_rows(self, txn: Any, table: StoredTable, entries: list[Entry]) -> int:
        """Returns how many of the rows existed."""
        layout, rows = table.layout, StoredRows(txn, table)
        keys = [entry.key[len(layout.rows) :] for entry in entries]
        await rows.read(keys)
        rows.is_copy = await self._is_copy(txn, layout, rows.definition)
        for key, entry in zip(keys, entries, strict=True):
            change = rows.changes[key]
            change.repairs = True
            if change.old is None or not self._if_absent:
                version, row = self._new_row(table, key, entry, change)
                if version < table.stored.version and not rows.is_copy:
                    _check_older(table, key, change, version, row)
                rows.replace(key, version, row)
                change.ttl = txn.join().expiry_at(entry.expires_ms)
        await rows.write()
        return sum(change.old is not None for change in rows.changes.values())

    async def _is_copy(self, txn: Any, layout: Layout, stored: Definition) -> bool:
        """Whether the table has the very indexes that the file's rows had, and no build has passed any of its keys."""
        given = self._given.get(layout.stem)
        if given is None or (given.version, given.indexes) != (stored.version, stored.indexes):
            return False
        return not await txn.get_dict(
            [layout.below("build", index.name) for index in stored.indexes if not index.ready]
        )

    def _new_row(self, table: StoredTable, key: bytes, entry: Entry, _change: Change, /) -> tuple[int, Row]:
        """Errors: CodecError."""
        version, row = table.decode(key, entry.value)
        try:
            if key_of(table.key, row) != key:
                raise TypeError("its fields give another one")
        except (TypeError, ValueError) as error:
            raise table.layout.unfit(key, f"is not under its key ({error}); {USE_TABLE_IMPORT}") from None
        if version > table.stored.version:
            raise table.layout.unfit(key, f"has version {version}, but the table still has {table.stored.version}")
        return version, row


def _check_older(table: StoredTable, key: bytes, change: Change, version: int, row: Row) -> None:
    """Errors: CodecError if the upgrade of a row may change its index entries."""
    keys = {column.name for column in table.key}
    names = [index.name for index in table.indexes.values() if any(c.name not in keys for c in index.columns)]
    if names and (change.data is None or table.decode(key, change.data) != (version, row)):
        raise table.layout.unfit(
            key,
            f"has the older version {version}, so only the application can tell its entries in the indexes "
            f"{', '.join(names)}: call drop_index() for them before the import, and build_indexes() after it",
        )


def _parsed(layout: Layout, data: bytes | None) -> Definition | None:
    """None for a value of the application's own. Errors: TableError for the definition of a later release."""
    try:
        is_definition = {"format", "key", "indexes"} <= msgspec.json.decode(data or b"", type=dict).keys()
    except ValueError:
        return None
    return layout.parse(data) if data and is_definition else None
