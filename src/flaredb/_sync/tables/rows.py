"""Generated from client/tables/aio_rows.py by scripts/gen_sync_calls.py: change that file instead."""

from collections import defaultdict
from collections.abc import Callable, Iterable
from typing import Any, Generic, TypeVar

import msgspec

from flaredb._sync.interface.transactions import Transaction
from flaredb._sync.tables.admission import Admission
from flaredb._sync.tables.definition import store_definition
from flaredb._sync.tables.trial import Purpose, require_trial
from flaredb.client.interface import client_of
from flaredb.client.tables.contract import unenforced
from flaredb.client.tables.declaration import Declaration
from flaredb.client.tables.filling import filled
from flaredb.client.tables.nested import unindexed_defaults
from flaredb.client.tables.stored import (
    ORIGINAL_MARK,
    Definition,
    Room,
    Row,
    StoredIndex,
    defaults_of,
    encode_row,
    has_original,
    prefix_range,
    shown_key,
    version_of,
)
from flaredb.errors import (
    CodecError,
    IndexNotReadyError,
    KeyExistsError,
    NotSupportedError,
    TableError,
    TransactionError,
)

R = TypeVar("R")


Keys = list[bytes]


class Change(msgspec.Struct):
    """A row before and after, in the form of the program's version; None: there is none."""

    data: bytes | None
    old: Row | None
    new: Row | None
    ttl: Any
    """Of the new row and its entries."""

    error: CodecError | None = None
    """Why the row cannot be decoded or upgraded. Then ``old`` is as stored, and can only be replaced or deleted."""

    misread: CodecError | None = None
    """Why the class cannot update a row of its own version. Another class may convert it."""

    version: int | None = None
    """Of ``new``, if that is an older one. Only complete indexes hold such a row: a build upgrades it first."""

    repairs: bool = False
    """Write all of its entries, also those that the old row should have."""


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
            txn.join().require_value(self._key, self._value, is_stable=True)


class Rows(Generic[R]):
    """One write to a table in a transaction: ``read`` the rows, set their changes, and ``write``."""

    definition: Definition
    """A write stores a change of it only with its rows, so that a refused write changes nothing."""

    _saved: Definition
    """The definition that the transaction has."""

    _guard: _Guard
    _stored = b""
    _has_admitted = False
    """The definition lets this class write new rows."""

    is_rewrite = False
    """It may fill or correct the fields of a ``Unique``, whose build then looks for duplicates."""

    converts = False
    """The rows come from another class, so the recorded kinds of datetimes do not bind them."""

    locks_rows = True
    """A build needs no locks: whoever changes a row writes or locks all its entries in an index that is not ready."""

    keeps_originals = False
    """It changes no record, so a rollback may undo it."""

    needs_rewrite = False
    """``read`` has replaced the definition for a job, which must now save all rows."""

    def __init__(self, txn: Transaction, declared: Declaration[R]) -> None:
        self._txn = txn
        self._declared = declared
        self._layout = declared.layout
        self.changes: dict[bytes, Change] = {}

    def read(self, keys: Iterable[bytes], purpose: Purpose = "write") -> None:
        """Lock and read rows into ``changes``, and the definition. This creates the table, or tries its upgrade."""
        txn, layout, declared = self._txn, self._layout, self._declared
        wanted = [key for key in keys if key not in self.changes]
        names = [layout.rows + key for key in wanted]
        txn.lock(*(names if self.locks_rows else ()))
        txn._operations.core.stable_keys.note(layout.definition, layout.rows_end)
        stored, *found = txn.get_many([layout.definition, *names])
        if stored is None:
            is_empty = not txn.count(*prefix_range(layout.rows))  # a delete of a range around it may have left rows
            stored = declared.new_definition(txn.start_ts, is_empty).encoded()
            txn.put(layout.definition, stored)
        upgraded = (declared.overriding if purpose == "redefine" else declared.definition)(stored, txn.start_ts)
        self.definition = self._saved = layout.parse(stored)
        is_tried, self._stored = stored == self._stored, stored
        self._guard = txn.join().add(layout.definition, _Guard(layout.definition, stored))
        for key, name, data in zip(wanted, names, found, strict=True):
            if data is None:
                self.changes[key] = Change(None, None, None, None)
            else:
                row, error, misread = self._upgraded(key, data)
                self.changes[key] = Change(data, row, row, txn.join().expiry_of(name), error, misread)
        if (upgraded.version > self.definition.version and not is_tried) or purpose == "redefine":
            unreadable = {change.error is not None for change in self.changes.values() if change.data is not None}
            if purpose == "delete" and unreadable == {True}:
                return  # the version stays, so such rows can be deleted one by one
            self.needs_rewrite = require_trial(txn, declared, self.definition, upgraded, purpose, set(names))
        self.definition = upgraded
        if purpose not in ("write", "put", "delete"):
            self.redefine(upgraded)

    def settled_definition(self) -> bytes | None:
        """The definition for ``guess_new``; None if this write has changed it, or an index has yet to be built."""
        definition, declared = self.definition, self._declared.indexes
        is_built = {index.name for index in definition.indexes if index.ready} >= declared.keys()
        is_written = self._txn.join().has_written(self._layout.definition)
        is_settled = is_built and not is_written and not unenforced(definition, declared.values())
        return self._stored if is_settled and (self._has_admitted or self._stored == self._declared.assumed) else None

    def _upgraded(self, key: bytes, data: bytes) -> tuple[Row, CodecError | None, CodecError | None]:
        """``old``, ``error`` and ``misread`` of a Change."""
        declared = self._declared
        stored: Row = {}
        try:
            version, stored = self._layout.versioned_row(key, data)
            row = declared.upgraded(key, version, stored)
            misread = self._layout.unfit(key, why) if (why := declared.misread(version, stored, row)) else None
            if version == declared.versions.current:
                return row, None, misread
            declared.record(key, msgspec.json.encode(row))  # or a faulty upgrade would be saved
        except CodecError as error:
            return stored, error, None
        return stored if misread else row, misread, None

    def redefine(self, new: Definition) -> None:
        """Replace the definition that was read. Errors: ConflictError."""
        if new is not self._saved and new != self._saved:
            self._saved = store_definition(self._txn, self._layout, self._saved, new)
        self.definition = self._saved

    def put(self, key: bytes, row: Row, ttl: Any, is_insert: bool) -> None:
        """Set the change of a row that was read. Errors: KeyExistsError for an insert; CodecError."""
        change, row = self.changes[key], filled(row, self._declared.records.explicit)
        if is_insert and change.new is not None:
            text = f"table {self._layout.name!r} already has a row with the key {shown_key(key)}"
            raise KeyExistsError(text, key=self._layout.rows + key)
        if not is_insert or change.old is None:  # an update may leave a stored row under such a key
            for column in self.definition.key:
                if row.get(column.name) is None:
                    raise self._layout.keyless(key, column)
        is_merged = change.new is not None and change.error is None
        change.new = self._declared.records.keeping_unknown(change.new or {}, row) if is_merged else row
        change.ttl, change.error = ttl, None

    def update(
        self,
        convert: Callable[[bytes, Row], tuple[Row, R] | None],
        more: Callable[[Keys], Keys] | None = None,
        by_other_class: bool = False,
    ) -> dict[bytes, R]:
        """Set the changes of all rows that were read, except where ``convert`` gives None. They keep their expiry.

        ``more`` gets the new keys that other rows have, and returns rows to change as well.
        ``by_other_class``: ``convert`` gets the rows as they are stored.
        Returns the new records by their keys, which may be others. Errors: KeyExistsError; those of ``convert``.
        """
        made: list[tuple[bytes, Row, Any, R]] = []
        keys = list(self.changes)
        while keys:
            begun = len(made)
            for key in keys:
                change = self.changes[key]
                if error := change.error or (None if by_other_class else change.misread):
                    raise error
                old = self._layout.row(key, change.data) if by_other_class and change.data else change.old
                if old is not None and (result := convert(key, old)) is not None:
                    made.append((self._declared.key_of(result[0]), result[0], change.ttl, result[1]))
                    change.new = None
            self._read_also(key for key, *_ in made[begun:])
            taken = [key for key, *_ in made[begun:] if self.changes[key].new is not None]
            keys = more(taken) if more and taken else []
            self._read_also(keys)
        for key, row, ttl, _ in made:
            self.put(key, row, ttl, is_insert=True)
        return {key: record for key, _, _, record in made}

    def _read_also(self, keys: Iterable[bytes]) -> None:
        if missing := {key for key in keys if key not in self.changes}:
            self.read(missing)

    def _admit(self, is_build: bool) -> None:
        """Refuse new rows that could leave an index wrong, or that cannot be upgraded, or that break the declaration.

        The definition learns of the class only here, so that a delete adds nothing to a full disk.
        """
        declared, name = self._declared, self._layout.name
        if any(change.new is None and change.old is not None for change in self.changes.values()):
            declared.check_meaning(self.definition, self.definition.key)
        written = [change for change in self.changes.values() if change.new is not None]
        for change in written:
            if change.error is not None:
                raise change.error
        if is_build or all(each.new is each.old for each in written):
            return
        declared.check_types(self.definition)
        if not (changed := [each.new for each in written if each.new and each.new != each.old]):
            return
        for index in self.definition.indexes:
            if index.rebuilding and index.unique:
                raise IndexNotReadyError(
                    f"an upgrade may change the fields of the unique index {index.name!r} of table {name!r}: "
                    "call build_indexes() before rows are written"
                )
            for column in index.columns:
                if column.derived and not declared.has_field(column):
                    raise TableError(
                        f"a newer class computes the field {column.label} for the index {index.name!r} of table "
                        f"{name!r}, so a class that lacks this field cannot write rows"
                    )
        pairs = {key: (each.old, each.new) for key, each in self.changes.items()}
        admission = Admission(self._txn, declared, self.definition, pairs)
        if not self.is_rewrite:
            admission.require_unique()
        zones = {} if self.converts else admission.zones()
        is_written = self.definition is not self._saved or self._txn.join().has_written(self._layout.definition)
        new = declared.with_fields(self.definition, changed, is_written or bool(zones))
        self.definition = new.with_zones(zones) if zones else new
        self.note_derived(changed[0])
        self._has_admitted = True

    def note_derived(self, row: Row) -> None:
        """Let the definition say which indexed fields the class computes, as found with one of its rows."""
        if names := self._declared.newly_derived(self.definition, row):
            self.definition = self.definition.with_derived(names)

    def write(self, built: StoredIndex | None = None) -> None:
        """Write all changes, or none. ``built``: maintain only this index, and refuse duplicates that it had before.

        Errors: UniqueError; CodecError for a row that does not fit an index; those of the transaction's writes.
        """
        self._admit(built is not None)
        layout, indexes, unindexed = self._layout, self.definition.indexes, unindexed_defaults(self.definition)
        if built is not None:  # the build may have changed its fields, which complete indexes can have too
            names = {column.name for column in built.columns} | unindexed.keys()
            indexes = (built, *(each for each in indexes if each.ready and any(c.name in names for c in each.columns)))
        defaults = defaults_of(indexes)
        puts: defaultdict[Any, dict[bytes, bytes]] = defaultdict(dict)
        deletes: set[bytes] = set()
        released: set[tuple[bytes, bytes]] = set()
        claims: list[tuple[bytes, bytes, StoredIndex, bool]] = []
        room = Room(client_of(self._txn).options.transaction_bytes_max)
        for key, change in self.changes.items():
            name, row = layout.rows + key, change.new
            if (defaults or unindexed) and row and change.version is None:
                row = filled(self._declared.completed(key, row, defaults), unindexed)
            if row is not None and change.old is None and change.version is None:  # a new row: nothing to compare
                pairs = puts[change.ttl]
                pairs[name] = encode_row(self.definition.version, row)
                for index in indexes:
                    for entry in layout.entries(index, key, row, room):
                        if index.unique:
                            claims.append((entry, key, index, False))
                        else:
                            pairs[entry] = key
                continue
            keeps_expiry = change.ttl == self._txn.join().expiry_of(name)
            data = None if row is None else encode_row(change.version or self.definition.version, row)
            if change.data is not None and self.definition.version > 1:
                if data and self.keeps_originals and version_of(change.data) < self.definition.version:
                    puts[change.ttl][layout.original(key, self.definition.version)] = change.data
                    data += ORIGINAL_MARK
                elif has_original(change.data):
                    if data and keeps_expiry and (self.keeps_originals or data + ORIGINAL_MARK == change.data):
                        data += ORIGINAL_MARK
                    else:
                        deletes.update(layout.originals_between(key, b"", change.data))
            if data is None:
                deletes.update([name] if change.old is not None else [])
            elif data != change.data or not keeps_expiry:
                puts[change.ttl][name] = data
            kept: set[bytes] = set()  # they count for this row alone, whose delete must fit in a transaction
            for index in indexes:
                is_left_out, taken_bytes = change.version is not None and not index.ready, room.taken_bytes
                new = set() if row is None or is_left_out else set(layout.entries(index, key, row, room))
                before = change.old
                if index.is_nested and before and change.data:  # without the defaults of a read
                    before = layout.row(key, change.data)
                old = set(layout.entries_if_any(index, key, before, None if index.ready else Room(room.limit_bytes)))
                added = new - old if index.ready and keeps_expiry and not change.repairs else new
                if room.taken_bytes > taken_bytes:
                    kept |= new - added
                if index.unique:
                    released.update((entry, key) for entry in old - new)
                    claims += [(entry, key, index, entry in old and not (index.ready or built)) for entry in added]
                else:
                    deletes.update(old - new)
                    for entry in added:
                        puts[change.ttl][entry] = key
            room.give_back(kept, key)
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
                raise self._layout.duplicate(index, entry, holder, key)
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
                has_written = True
            self.redefine(self.definition)
        except ValueError, NotSupportedError, TransactionError:  # the call that raises these has written nothing
            self._guard.unfinished -= not has_written
            raise
        self._guard.unfinished -= 1
