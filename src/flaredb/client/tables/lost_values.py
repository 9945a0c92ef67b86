"""Finds stored values that a class would silently read as defaults, as after a rename without an upgrade."""

from collections import Counter
from collections.abc import Iterator
from typing import Any

import msgspec
from msgspec import UNSET

from flaredb.client.tables.declaration import Declaration
from flaredb.client.tables.stored import Row
from flaredb.errors import CodecError
from flaredb.values.comparing import field_names
from flaredb.values.models import is_model

Path = tuple[str, ...]
"""The names that lead to a field, which may be nested. Lists take no step."""

TRIES_MAX = 100
"""So many rows must show that a field has no effect on their records. Later rows are taken to be alike."""

PATHS_MAX = 100

_NESTING = frozenset((dict, list))


class LostValues:
    """Collects the rows that have both a value which nothing reads, and a field that gets its default."""

    def __init__(self, declared: Declaration[Any]) -> None:
        self._declared = declared
        self._fields = {field.name: field for field in declared.fields}
        self._rows = Counter[Path]()
        self._examples: dict[Path, tuple[bytes, list[Path]]] = {}
        self._read: set[Path] = set()
        """The stored fields that have changed a record, as through an upgrade, an alias or a validator."""

    def take(self, key: bytes, version: int, stored: Row, row: Row, record: Any, written: Row) -> None:
        """``row``: the stored one after its upgrades. ``written``: what the class stores for its ``record``."""
        if row.keys() >= self._fields.keys() and _NESTING.isdisjoint(map(type, row.values())):
            return  # no field gets its default
        own = {name: value for name, value in _completed(record, written).items() if name in self._fields}
        if not (defaults := {path: value for path, value in _only_in(own, row) if self._is_default(path, value)}):
            return
        ignored = {path: value for path, value in _only_in(row, own) if path[1:] or path[0] not in self._fields}
        upgrades = [each for number, each in self._declared.versions.declared.items() if number > version]
        removed = {name for each in upgrades for name in each.removes}
        dropped = {path: value for path, value in _only_in(stored, row) if path[0] not in removed}
        for path, value in (dropped | ignored).items():
            if value is None or value in defaults.values() or path in self._read:
                continue
            if path not in self._examples and len(self._examples) >= PATHS_MAX:
                continue
            is_stored = path in dropped or stored.get(path[0]) == row[path[0]]  # otherwise an upgrade has made it
            source = (version, stored) if is_stored else (self._declared.versions.current, row)
            if self._rows[path] < TRIES_MAX and self._has_effect(path, *source):
                self._read.add(path)
            self._rows[path] += 1
            self._examples.setdefault(path, (key, list(defaults)))

    def _is_default(self, path: Path, value: Any) -> bool:
        """False for a field that has evidently got its value from other fields."""
        return len(path) > 1 or self._fields[path[0]].default in (UNSET, value)

    def _has_effect(self, path: Path, version: int, row: Row) -> bool:
        """True if the record differs without this field, apart from values that differ at each read."""
        try:
            first, second, without = (self._written(version, each) for each in (row, row, _without(row, path)))
        except Exception:
            return True
        return any(first.get(name) == second.get(name) != without.get(name) for name in self._fields)

    def _written(self, version: int, row: Row) -> Row:
        records = self._declared.records
        return records._row(records.decode(msgspec.json.encode(self._declared.versions.row(version, row))))

    def errors(self) -> list[CodecError]:
        """One for each field that would be lost in this way."""
        return [
            self._declared.layout.unfit(
                key,
                f"has a value of {'.'.join(path)} that nothing reads ({self._rows[path]:,} of the rows do), and gets "
                f"the default of {', '.join(map('.'.join, defaults)):.200}: if the field was renamed, copy its value "
                "in an upgrade; otherwise let an upgrade map its name to None, or set the other fields",
            )
            for path, (key, defaults) in self._examples.items()
            if path not in self._read
        ]


def _completed(value: Any, plain: Any) -> Any:
    """The JSON of a value, with the defaults that msgspec leaves out of nested records."""
    if isinstance(plain, list) and isinstance(value, list | tuple) and len(plain) == len(value):
        return list(map(_completed, value, plain, strict=False))
    if not isinstance(plain, dict):
        return plain
    if isinstance(value, dict):
        by_text = {str(name): each for name, each in value.items()}
        return {name: _completed(by_text.get(name), each) for name, each in plain.items()}
    kind: Any = type(value)
    names = field_names(kind) or ()
    fields = zip(getattr(kind, "__struct_encode_fields__", names), names, strict=True)
    return plain | {
        stored: _completed(each, plain[stored]) if stored in plain else each
        for stored, name in fields
        if (each := getattr(value, name, UNSET)) is not UNSET and (stored in plain or not is_model(kind))
    }


def _only_in(one: Any, other: Any, path: Path = ()) -> Iterator[tuple[Path, Any]]:
    """The fields of ``one`` that ``other`` lacks, with their values."""
    if isinstance(one, dict) and isinstance(other, dict):
        for name, value in one.items():
            if name not in other:
                yield (*path, name), value
            elif isinstance(value, dict | list):
                yield from _only_in(value, other[name], (*path, name))
    elif isinstance(one, list) and isinstance(other, list) and len(one) == len(other):
        for pair in zip(one, other, strict=True):
            yield from _only_in(*pair, path)


def _without(value: Any, path: Path) -> Any:
    if isinstance(value, list):
        return [_without(item, path) for item in value]
    if not isinstance(value, dict) or path[0] not in value:
        return value
    if len(path) == 1:
        return {name: each for name, each in value.items() if name != path[0]}
    return value | {path[0]: _without(value[path[0]], path[1:])}
