"""Generated from tables/aio_rows.py by scripts/gen_sync_calls.py: change that file and run the script."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from typing import Any, Generic, TypeVar

import msgspec

from flaredb.client.core.errors import (
    CodecError,
    KeyExistsError,
    NotSupportedError,
    TableError,
    TransactionError,
    UniqueError,
)
from flaredb.client.tables.declaration import Declaration
from flaredb.client.tables.records import RecordType
from flaredb.client.tables.stored import Definition, Row, StoredIndex, shown_key, span
from flaredb.client.txn.sync_transaction import Transaction

R = TypeVar("R")


@dataclass
class Change:
    """A row before and after; None: there is none."""

    data: bytes | None
    old: Row | None
    new: Row | None
    ttl: Any
    """Of the new row and its entries."""


class _Guard:
    """Lets a transaction commit only under the definition that it has followed, whatever its isolation."""

    def __init__(self, key: bytes, value: bytes) -> None:
        self._key = key
        self._value = value
        self.unfinished = 0

    def prepare(self, txn: Transaction) -> None:
        if self.unfinished:
            raise TableError("a write to a table has failed half way, so its transaction cannot commit")
        if not txn.join().has_written(self._key):
            txn.join().require_value(self._key, self._value)


class Rows(Generic[R]):
    """One write to a table in a transaction: ``read`` the rows, set their changes, and ``write``."""

    definition: Definition
    _guard: _Guard

    def __init__(self, txn: Transaction, declared: Declaration[R]) -> None:
        self._txn = txn
        self._declared = declared
        self._layout = declared.layout
        self.changes: dict[bytes, Change] = {}

    def read(self, keys: Iterable[bytes]) -> None:
        """Lock and read rows into ``changes``, and read the definition. A table that has none is created."""
        txn, layout = self._txn, self._layout
        wanted = [key for key in keys if key not in self.changes]
        names = [layout.rows + key for key in wanted]
        txn.lock(*names)
        stored, *found = txn.get_many([layout.definition, *names])
        if stored is None:
            is_empty = not txn.count(*span(layout.rows))  # a delete of a range around it may have left rows
            stored = msgspec.json.encode(self._declared.new_definition(txn.start_ts, is_empty))
            txn.put(layout.definition, stored)
        self.definition = self._declared.definition(stored)
        self._guard = txn.join().add(layout.definition, _Guard(layout.definition, stored))
        for key, name, data in zip(wanted, names, found, strict=True):
            row = None if data is None else layout.row(key, data)
            self.changes[key] = Change(data, row, row, txn.join().expiry_of(name))

    def put(self, key: bytes, row: Row, ttl: Any, is_insert: bool) -> None:
        """Set the change of a row that was read. Errors: KeyExistsError for an insert; CodecError."""
        change = self.changes[key]
        if is_insert and change.new is not None:
            text = f"table {self._layout.name!r} already has a row with the key {shown_key(key)}"
            raise KeyExistsError(text, key=self._layout.rows + key)
        change.new = row if change.new is None else self._declared.records.keeping_unknown(change.new, row)
        change.ttl = ttl

    def update(self, function: Callable[[Any], R], source: RecordType[Any]) -> dict[bytes, R]:
        """Set the changes of all rows that were read, as records of ``source``. They keep their expiry.

        Returns the new records by their keys, which may be others. Errors: KeyExistsError; CodecError; TypeError.
        """
        declared, made = self._declared, []
        for key, change in self.changes.items():
            if change.data is None or change.old is None:
                continue
            try:
                before = declared.decode(key, change.data, source)
            except CodecError:
                declared.decode(key, change.data)
                continue  # it has the new form already
            if (record := function(before)) is None:
                raise TypeError("the function must return the changed record, but has returned None")
            row = source.keeping_unknown(change.old, declared.records.row(record))
            if source is not declared.records:
                row = declared.records.keeping_newer(source, change.old, row)
            made.append((declared.key_of(row), row, change.ttl, record))
            change.new = None
        if moved := [key for key, *_ in made if key not in self.changes]:
            self.read(moved)
        for key, row, ttl, _ in made:
            self.put(key, row, ttl, is_insert=True)
        return {key: record for key, _, _, record in made}

    def write(self, built: StoredIndex | None = None) -> None:
        """Write all changes, or none. ``built``: maintain only this index, and refuse duplicates that it had before.

        Errors: UniqueError; CodecError for a row that does not fit an index; those of the transaction's writes.
        """
        layout = self._layout
        indexes = self.definition.indexes if built is None else (built,)
        defaults = {c.name: c.default for index in indexes for c in index.columns if c.default is not msgspec.UNSET}
        puts: defaultdict[Any, dict[bytes, bytes]] = defaultdict(dict)
        deletes: set[bytes] = set()
        released: set[tuple[bytes, bytes]] = set()
        claims: list[tuple[bytes, bytes, StoredIndex, bool]] = []
        for key, change in self.changes.items():
            name = layout.rows + key
            keeps_expiry = change.ttl == self._txn.join().expiry_of(name)
            row = change.new and change.new | {c: value for c, value in defaults.items() if c not in change.new}
            if row is None:
                deletes.update([name] if change.old is not None else [])
            elif (data := msgspec.json.encode(row)) != change.data or not keeps_expiry:
                puts[change.ttl][name] = data
            for index in indexes:
                old = set(layout.entries_if_any(index, key, change.old))
                new = set() if row is None else set(layout.entries(index, key, row))
                added = new - old if index.ready and keeps_expiry else new
                if index.unique:
                    released.update((entry, key) for entry in old - new)
                    claims += [(entry, key, index, entry in old and not (index.ready or built)) for entry in added]
                else:
                    deletes.update(old - new)
                    for entry in added:
                        puts[change.ttl][entry] = key
        if claims or released:
            for entry, holder in (self._holders(released, claims)).items():
                if holder is None:
                    deletes.add(entry)
                else:
                    puts[self.changes[holder].ttl][entry] = holder
        self._apply(puts, deletes)

    def _holders(
        self, released: set[tuple[bytes, bytes]], claims: list[tuple[bytes, bytes, StoredIndex, bool]]
    ) -> dict[bytes, bytes | None]:
        """The entries of unique indexes that change, each with its new row or None. Errors: UniqueError.

        A claim is (entry, row, index, whether the row had these values before the index). Such a row can be written
        although it is a duplicate: the build has yet to reach it.
        """
        entries = {entry for entry, _ in released} | {claim[0] for claim in claims}
        self._txn.lock(*entries)
        held = self._txn.get_dict(entries)
        changed: dict[bytes, bytes | None] = {entry: None for entry, key in released if held.get(entry) == key}
        for entry, key, index, is_older in claims:
            holder = changed.get(entry, held.get(entry))
            if holder is None or holder == key:
                changed[entry] = key
            elif not is_older:
                values = shown_key(entry[len(self._layout.entries_of(index)) :])
                error = UniqueError(
                    f"index {index.name!r} of table {self._layout.name!r} is unique, but the rows {shown_key(holder)} "
                    f"and {shown_key(key)} would both have {values}",
                    key=entry,
                )
                error.index = index.name
                raise error
        return changed

    def _apply(self, puts: dict[Any, dict[bytes, bytes]], deletes: set[bytes]) -> None:
        has_written = False
        self._guard.unfinished += 1
        try:
            for ttl, pairs in puts.items():
                self._txn.put_many(pairs, ttl=ttl)
                has_written = True
            if deletes:
                self._txn.delete_many(deletes)
        except (ValueError, NotSupportedError, TransactionError):  # the call that raises these has written nothing
            self._guard.unfinished -= not has_written
            raise
        self._guard.unfinished -= 1
