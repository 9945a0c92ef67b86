"""Generated from client/tables/aio_admission.py by scripts/gen_sync_calls.py: change that file instead."""

from collections import Counter
from collections.abc import Callable, Iterator, Mapping
from typing import Any

from flaredb._sync.interface.transactions import Transaction
from flaredb.client.tables.contract import unenforced
from flaredb.client.tables.declaration import Declaration
from flaredb.client.tables.fields import zones_in
from flaredb.client.tables.stored import Column, Definition, Field, Row, StoredIndex, prefix_range
from flaredb.errors import CodecError, IndexNotReadyError

COMPARED_ROWS_MAX = 10_000
"""A write reads at most so many other rows."""

ZONE_ROWS = 16
"""So many rows with one kind of datetime show that a field has it."""


class Admission:
    """``changes``: each row of a write, before and after."""

    def __init__(
        self,
        txn: Transaction,
        declared: Declaration[Any],
        definition: Definition,
        changes: Mapping[bytes, tuple[Row | None, Row | None]],
    ) -> None:
        self._txn = txn
        self._declared = declared
        self._layout = declared.layout
        self._definition = definition
        self._changes = changes

    def require_unique(self) -> None:
        """Refuse new values for a ``Unique`` that is not built, except those that correct rows of a small table.

        Errors: IndexNotReadyError; UniqueError.
        """
        for index in unenforced(self._definition, self._declared.indexes.values()):
            self._require_unique(index)

    def _require_unique(self, index: StoredIndex) -> None:
        claims: dict[bytes, bytes] = {}
        for key, (old, new) in self._changes.items():
            claims |= dict.fromkeys(self._values(index, new) - self._values(index, old), key)
        if not claims:
            return
        if sum((old is None) - (new is None) for old, new in self._changes.values()) > 0:
            raise self._not_built(index)

        def refuse_duplicate(key: bytes, row: Row | None) -> None:
            for entry in self._values(index, row) & claims.keys():
                if claims[entry] != key:
                    raise self._layout.duplicate(index, entry, key, claims[entry])

        for key, (_, new) in self._changes.items():
            refuse_duplicate(key, new)
        rows = 0
        for key, row in self._other_rows():
            refuse_duplicate(key, row)
            rows += 1
        if rows >= COMPARED_ROWS_MAX:
            raise self._not_built(index)
        key_of, own = self._declared.key_of, self._changes
        self._require_none(lambda row: bool(self._values(index, row) & claims.keys()) and key_of(row) not in own)

    def _values(self, index: StoredIndex, row: Row | None) -> set[bytes]:
        """The entries that no other row may have. One with None would end with the row's key."""
        if not row:
            return set()
        row = {column.name: column.default for column in index.columns if not column.path} | row
        return {*self._layout.entries_if_any(index, b"", row)} & {*self._layout.entries_if_any(index, b"\x00", row)}

    def _not_built(self, index: StoredIndex) -> IndexNotReadyError:
        stored = self._definition.index(index.name)
        differs = stored is not None and str(stored) != str(index)
        advice = f"drop_index({index.name!r}), since it is stored as {stored}, and then " * differs
        return IndexNotReadyError(
            f"index {index.name!r} of table {self._layout.name!r} is declared as {index}, but is not built, so it "
            f"could not refuse a duplicate: call {advice}build_indexes(). Before that, rewrite() can correct rows"
        )

    def zones(self) -> dict[str, str]:
        """The kinds of datetimes that the definition must record, by field. Errors: CodecError for the other kind."""
        rows = [new for old, new in self._changes.values() if new is not None and new != old]
        fields = self._declared.unknown_zones(self._definition, rows)
        return {field.label: zone for field in fields if (zone := self._require_one_zone(field))}

    def _require_one_zone(self, field: Field | Column) -> str:
        """Returns the kind if it must be recorded. That makes open transactions fail, so rows tell it if they can."""
        recorded = self._definition.zone(name := field.label)
        added, found, rows = dict[str, list[bytes]](), Counter[str](), 0
        for key, (old, new) in self._changes.items():
            before = zones_in([old or {}], field)
            found.update(() if recorded else before)
            for zone in zones_in([new or {}], field) - before:
                added.setdefault(zone, []).append(key)
        if not (zone := next((each for each in reversed(added) if each != recorded), "")):
            return ""
        other = "naive" if zone == "aware" else "aware"
        why = (
            f"has a datetime in {name} that is {zone}, but the field has {other} ones, and the two kinds cannot be "
            "compared: convert this value, or all values in the upgrade to a new version"
        )
        if other in added:
            raise self._layout.unfit(added[zone][0], why)
        for _, row in self._other_rows():
            found.update(zones_in([row], field))
            rows += 1
            if found[zone] >= ZONE_ROWS:
                break
        if (found[other] or not found[zone]) if recorded else found[other] > found[zone]:
            if found[zone] and all(self._changes[key][0] is not None for key in added[zone]):
                return ""  # it corrects rows of a field that has both kinds
            raise self._layout.unfit(added[zone][0], why)
        if recorded or rows >= COMPARED_ROWS_MAX:
            return zone
        if found[zone]:
            self._declared.seen_zones[self._definition.id, self._definition.version, name] = zone
        elif self._txn._operations.txn.reads is not None:  # serializable
            self._require_none(lambda row: other in zones_in([row], field))
        return ""

    def _require_none(self, matches: Callable[[Row], bool]) -> None:
        """Let the commit fail if another writer has made such a row by then."""
        self._txn.join().require_none(*prefix_range(self._layout.rows), lambda data: matches(self._upgraded(data)))

    def _other_rows(self) -> Iterator[tuple[bytes, Row]]:
        prefix = self._layout.rows
        for name, data in self._txn.unchecked.scan(*prefix_range(prefix), limit=COMPARED_ROWS_MAX + len(self._changes)):
            if (key := name[len(prefix) :]) not in self._changes:
                yield key, self._upgraded(data)

    def _upgraded(self, data: bytes) -> Row:
        """Empty for a row that cannot be read."""
        try:
            return self._declared.upgraded(None, *self._layout.versioned_row(None, data))
        except CodecError:
            return {}
