"""Completes the rows that were written before their class had all its fields, as a program would read them."""

from msgspec import UNSET

from flaredb.client.tables.fields import folded
from flaredb.client.tables.filling import filled, with_recursion
from flaredb.client.tables.stored import Field, Row
from flaredb.client.tables.untyped import StoredTable, fields_of


class Defaults:
    """Fills in the constant defaults of a table's definition, and remembers for which fields there were none."""

    def __init__(self, table: StoredTable) -> None:
        self._table, self._fields = table, fields_of(table.stored)
        columns = (column for index in table.indexes.values() for column in index.columns)
        self._computed = {c.name for c in columns if c.derived or self._fields[c.name].computed}
        self._lacking: set[str] = set()
        changed = {name: field.changed_defaults for name, field in self._fields.items() if field.changed_defaults}
        self._changed = with_recursion(changed, {name: field.absent for name, field in self._fields.items()})

    def fill(self, version: int, row: Row) -> Row:
        """The row with its defaults. This may change ``row``. One of an older version stays as it is."""
        if version == self._table.stored.version and not row.keys() >= self._fields.keys():
            for field in [field for name, field in self._fields.items() if name not in row]:
                if field.first_default is UNSET or field.computed or self.must_lack(field, row):
                    self._lacking.add(field.name)
                else:
                    row[field.name] = field.first_default
        if self._changed and version == self._table.stored.version:  # in nested objects
            return filled(row, {name: paths for name, paths in self._changed.items() if name in row})
        return row

    def must_lack(self, field: Field, row: Row) -> bool:
        """True if the row lacks a field for which no default can stand."""
        if field.name in row:
            return False
        spellings = set(map(folded, (field.name, *field.aliases)))
        return field.required or field.name in self._computed or not spellings.isdisjoint(map(folded, row))

    def notes(self) -> list[str]:
        """What to say of the rows so far."""
        if not self._lacking or not self._table.stored.detailed:
            return []
        names = ", ".join(sorted(self._lacking))
        return [f"some rows lack {names:.200}, which only their class can tell: use to_arrow(), or rewrite() them"]
