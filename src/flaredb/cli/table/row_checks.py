"""Checks rows against the times that a table has, and collects what only the application's class could verify."""

from collections import defaultdict
from collections.abc import Collection
from contextlib import suppress
from typing import Any

from msgspec import UNSET

from flaredb.cli.files.flaws import BadLine
from flaredb.cli.kv.calls import CliCall
from flaredb.cli.table.cells import JSON, other_zone
from flaredb.cli.table.spelling import Spelling
from flaredb.client.core.errors import CodecError
from flaredb.client.tables.fields import texts_in, zones_in
from flaredb.client.tables.stored import Column, Field, Row, prefix_range, zone_of
from flaredb.client.tables.untyped import StoredTable, fields_of

SAMPLE_ROWS = 100
"""So many stored rows tell whether the times of a field have a zone, or as many as it takes to find one."""

_WITHOUT_OPTIONS = Spelling(".", has_options=False)
"""--zone does not reach into nested values."""

_NO_DETAILS = "what the table's class requires, if it has one: that is unknown until a program calls build_indexes()"


class RowChecks:
    """The checks of one import into a table that exists."""

    def __init__(self, call: CliCall, table: StoredTable, spelling: Spelling) -> None:
        self._spelling = spelling
        self._call = call
        self._table = table
        self._fields = fields_of(table.stored)
        self._times: list[Field | Column] = [field for field in self._fields.values() if field.type == "datetime"]
        self._times += table.stored.nested_times
        self._derived = {column.name for index in table.indexes.values() for column in index.columns if column.derived}
        self._doubtful = {name: field for name, field in self._fields.items() if self._doubt(field, [None])}
        """The fields of which some value cannot be verified: no value raises more doubts than a list with null."""
        self._stored_zones: dict[str, set[str]] = {}
        self._unverified: defaultdict[str, set[str]] = defaultdict(set)
        """The names of fields, by a text that has {} in their place."""

    def unverified(self) -> list[str]:
        """What could not be verified in the rows so far."""
        return [text.format(", ".join(sorted(names))[:200]) for text, names in self._unverified.items()]

    async def check(self, line: int, version: int, row: Row, unchecked: Collection[str]) -> None:
        """Check the fields that a file has given. Errors: BadLine."""
        stored = self._table.stored
        if version != stored.version:
            self._unverified["whether the rows of version {} can be upgraded"].add(str(version))
            return
        if not stored.detailed:
            self._unverified.setdefault(_NO_DETAILS, set())
        for field in self._times:
            for text in texts_in([row], field):
                if (zone := zone_of(text)) != field.zone and not await self._may_have(field, zone):
                    if field.name in unchecked:
                        self._unverified["whether the application expects a time zone in {}"].add(field.name)
                        continue
                    spelling = self._spelling if isinstance(field, Field) else _WITHOUT_OPTIONS
                    reason = other_zone(field.name, zone == "aware", spelling)
                    raise BadLine(line, f'"{text:.60}" {reason}', field.label)
        for name in unchecked:
            if name not in row and name in self._fields and self._fields[name].required:
                self._unverified["whether the class reads rows that lack {}"].add(name)
        for name, value in row.items():
            if name in self._doubtful and (doubt := self._doubt(self._doubtful[name], value)):
                self._unverified[doubt].add(name)

    def check_defaults(self, row: Row) -> None:
        """Check a row that has the defaults of the class. An index gives it those that it was built with."""
        for index in self._table.indexes.values():
            for column in index.columns:
                if column.name not in row and column.default is not UNSET:
                    self._unverified["the default of {}, on which classes disagree"].add(column.name)

    def _doubt(self, field: Field, value: Any) -> str:
        if field.computed or field.name in self._derived:
            return "the values of {}, which the class computes"
        if field.validated:
            return "the values of {}, which the class may refuse or change"
        if field.type == JSON and not self._table.stored.detailed and not (value is None and field.nullable):
            return "the values of {}, whose type is not stored"
        if field.each and isinstance(value, list) and None in value:
            return "whether the items of {} may be null"
        return ""

    async def _may_have(self, field: Field | Column, zone: str) -> bool:
        """Whether times of this kind fit a field for which the definition does not say so."""
        if field.label not in self._stored_zones:
            self._stored_zones[field.label] = await self._sample(field)
        found = self._stored_zones[field.label]
        if not found and not field.zone:
            self._unverified["whether the application expects a time zone in {}"].add(field.label)
            found.add(zone)
        is_key = any(column.name == field.name for column in self._table.key)
        return len(found) > 1 if field.zone and not is_key else zone in found

    async def _sample(self, field: Field | Column) -> set[str]:
        table, found, count = self._table, set[str](), 0
        async with self._call.database.snapshot(timeout=self._call.timeout_s) as moment:
            async for _, data in moment.scan(*prefix_range(table.layout.rows)):
                with suppress(CodecError):
                    version, row = table.decode(None, data)
                    if version == table.stored.version:
                        found |= zones_in([row], field)
                if (count := count + 1) >= SAMPLE_ROWS and (found or field.zone):
                    break
        return found
