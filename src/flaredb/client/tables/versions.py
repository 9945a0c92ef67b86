"""The versions of a table's class: how an earlier row, and an earlier definition, become those of this version."""

from collections.abc import Callable, Iterable, Mapping
from inspect import iscoroutinefunction
from typing import Any

import msgspec
from msgspec.structs import replace

from flaredb.client.tables.filling import filled
from flaredb.client.tables.stored import JSON, Column, Defaults, Definition, Row, StoredIndex, StoredUpgrade
from flaredb.values.formats import to_builtin

Upgrade = Callable[[Row], Row] | Mapping[str, Callable[[Row], Any] | None]
Upgrades = Mapping[int, Upgrade]


class Versions:
    """The ``version`` and ``upgrades`` of ``db.table``. Errors: TypeError, ValueError."""

    def __init__(self, version: int, upgrades: Upgrades, key: tuple[Column, ...]) -> None:
        if type(version) is not int or version < 1:
            raise ValueError(f"version must be a whole number, at least 1, not {version!r}")
        if not isinstance(upgrades, Mapping) or not all(map(_is_upgrade, upgrades.values())):
            raise TypeError(
                "upgrades must be a dict from each version to a function of the previous version's row, or to a dict "
                'of such functions for the fields that change, as in {2: {"title": lambda row: row["name"]}}'
            )
        self.current = version
        self.oldest = max(1, version - len(upgrades))
        """Earlier rows cannot be upgraded."""
        if set(upgrades) != set(range(self.oldest + 1, version + 1)):
            raise ValueError(f"upgrades must count from 2 or later to version={version}, but has {list(upgrades)}")
        self._upgrades = dict(upgrades)
        self.declared = {number: _described(number, upgrades[number]) for number in sorted(upgrades)}
        self.utf8_fields: list[str] = []
        """Where the class reads bytes from text, and so would misread the base64 of bytes that an upgrade returns."""
        self.defaults: dict[int, Defaults] = {}
        """``StoredUpgrade.defaults`` of each version."""
        self._key = [column.name for column in key]
        for number, upgrade in upgrades.items():
            if isinstance(upgrade, Mapping) and upgrade.keys() & self._key:
                raise ValueError(f"the upgrade to version {number} cannot change the key: use rewrite for that")

    def row(self, version: int, row: Row, until: int = 0) -> Row:
        """A row in the current form, or that of ``until``. Errors: ValueError, whose text continues "row 1 ..."."""
        if version < self.oldest:
            raise ValueError(f"has version {version}, and this program has no upgrade to version {version + 1}")
        for number in range(version + 1, (until or self.current) + 1):
            try:
                texts = [name for name in self.utf8_fields if not self.changes(number, {name})]
                made = _applied(self._upgrades[number], row, texts)
                # The function may tell rows apart by the fields that they lack, so the first result counts.
                if (whole := filled(row, self.defaults.get(number, {}))) is not row:
                    made = _completed(made, _applied(self._upgrades[number], whole, texts))
            except Exception as error:
                raise ValueError(f"cannot be upgraded to version {number}: {type(error).__name__}: {error}") from error
            if any(made.get(name) != row.get(name) for name in self._key):
                raise ValueError(f"would get another key from the upgrade to version {number}: use rewrite for that")
            row = made
        return row

    def definition(self, earlier: Definition, own: Definition) -> Definition:
        """``earlier`` at the version of ``own``, with which this program would create the table.

        An index starts anew if an upgrade may change its fields, and is dropped if the class no longer has them.
        Pre: its version is at least ``oldest``.
        """
        defaults = {(field.name, field.type, field.each): field.default for field in own.fields}
        indexes = []
        for index in earlier.indexes:
            if not self._may_change(earlier.version, index.columns):
                indexes.append(index)
                continue
            new: StoredIndex | None = own.index(index.name)
            kinds = [(c.name, JSON, False) if c.path else (c.name, c.type, c.each) for c in index.columns]
            if new is None and all(kind in defaults for kind in kinds):
                columns = tuple(
                    replace(c, default=c.default if c.path else defaults[kind], derived=False, zone="")
                    for c, kind in zip(index.columns, kinds, strict=True)
                )
                new = replace(index, columns=columns, version=own.id)
            if new is not None:
                indexes.append(replace(new, ready=False, rebuilding=index.ready or index.rebuilding))
        zones = {f.name: f.zone for f in earlier.fields if f.zone and not self.changes(earlier.version, {f.name})}
        fields = [replace(f, zone=f.zone or zones.get(f.name, "")) if f.type == "datetime" else f for f in own.fields]
        upgrades = list(self.recorded(earlier))
        if earlier.fields and earlier.version == self.current - 1 and upgrades[-1].whole:
            before = {(field.name, field.type, field.each) for field in earlier.fields}
            names = sorted(field.name for field in fields if (field.name, field.type, field.each) not in before)
            upgrades[-1] = replace(upgrades[-1], sets=tuple(names))
        return replace(
            own, key=earlier.key, id=earlier.id, indexes=tuple(indexes), fields=tuple(fields), upgrades=tuple(upgrades)
        )

    def overriding(self, stored: Definition, own: Definition) -> Definition:
        """Like ``definition``, as if the upgrades that are stored otherwise had yet to be applied."""
        same = {each.version for each in stored.upgrades if str(each) == str(self.declared.get(each.version))}
        version = min([stored.version, *(number - 1 for number in self.declared.keys() - same)])
        upgrades = tuple(each for each in stored.upgrades if each.version < min(self.oldest + 1, self.current))
        return self.definition(replace(stored, version=version, fields=(), upgrades=upgrades), own)

    def recorded(self, stored: Definition) -> tuple[StoredUpgrade, ...]:
        """The stored upgrades, and the declared ones that they lack."""
        known = self.declared | {each.version: each for each in stored.upgrades}
        return tuple(known[number] for number in sorted(known))

    def fields_set(self) -> dict[str, int]:
        """The fields that upgrades are known to leave in a row, each with the last version that sets it."""
        made: dict[str, int] = {}
        for number, upgrade in self.declared.items():
            made = {name: at for name, at in made.items() if not upgrade.whole and name not in upgrade.removes}
            made |= dict.fromkeys(upgrade.sets, number)
        return made

    def sets(self, version: int, name: str) -> bool:
        """True if an upgrade of a row of this version has a function for this very field."""
        return any(number > version and name in upgrade.sets for number, upgrade in self.declared.items())

    def keeps(self, number: int, name: str, row: Row) -> bool:
        """True if the function for a field, in the upgrade to this version, gives the value that a row has."""
        upgrade: Any = self._upgrades[number]
        try:
            return _applied({name: upgrade[name]}, row) == row
        except Exception:
            return False

    def changes(self, version: int, names: set[str]) -> bool:
        """True if an upgrade of a row of this version may change one of these fields."""
        upgrades = (self._upgrades[number] for number in range(version + 1, self.current + 1))
        return any(names & each.keys() if isinstance(each, Mapping) else names for each in upgrades)

    def _may_change(self, version: int, columns: tuple[Column, ...]) -> bool:
        if any(column.derived for column in columns):  # from fields that nobody knows
            return True
        return self.changes(version, {column.name for column in columns}.difference(self._key))


def _described(version: int, upgrade: Upgrade) -> StoredUpgrade:
    if not isinstance(upgrade, Mapping):
        return StoredUpgrade(version, whole=True)
    removed = {name for name, function in upgrade.items() if function is None}
    return StoredUpgrade(version, tuple(sorted(upgrade.keys() - removed)), tuple(sorted(removed)))


def _is_upgrade(upgrade: Any) -> bool:
    if isinstance(upgrade, Mapping):
        return all(isinstance(name, str) and (each is None or _is_function(each)) for name, each in upgrade.items())
    return _is_function(upgrade)


def _is_function(function: Any) -> bool:
    return callable(function) and not iscoroutinefunction(function)


def _applied(upgrade: Upgrade, row: Row, texts: Iterable[str] = ()) -> Row:
    """Each function gets a copy of its own, so that it changes nothing but its result."""
    made: Any
    if isinstance(upgrade, Mapping):
        values = {name: function(_as_json(row)) for name, function in upgrade.items() if function is not None}
        made = {name: value for name, value in (row | values).items() if name in values or name not in upgrade}
    else:
        made = upgrade(_as_json(row))
    if not isinstance(made, dict):
        raise TypeError(f"the function must return the row as a dict, not {made!r:.80}")
    for name in texts:
        if isinstance(made.get(name), bytes | bytearray) and made[name]:
            raise TypeError(f"the class stores {name} as text, so the function must return text, not bytes")
    plain: Row = msgspec.json.decode(data := msgspec.json.encode(made, enc_hook=to_builtin))
    if b"null" in data:
        _check_finite(made, plain)
    return plain


def _completed(value: Any, fuller: Any) -> Any:
    """``value`` with the fields, at any depth, that only ``fuller`` has."""
    if isinstance(value, dict) and isinstance(fuller, dict):
        return fuller | {name: _completed(each, fuller.get(name)) for name, each in value.items()}
    if isinstance(value, list) and isinstance(fuller, list) and len(value) == len(fuller):
        return list(map(_completed, value, fuller, strict=True))
    return value


def _as_json(row: Row) -> Row:
    copy: Row = msgspec.json.decode(msgspec.json.encode(row, enc_hook=to_builtin))
    return copy


def _check_finite(given: Any, stored: Any) -> None:
    """JSON turns infinity and NaN into null."""
    if isinstance(given, float) and stored is None:
        raise ValueError(f"JSON has no {given}")
    if isinstance(given, dict | list | tuple):
        for pair in zip(*(each.values() if isinstance(each, dict) else each for each in (given, stored)), strict=False):
            _check_finite(*pair)
