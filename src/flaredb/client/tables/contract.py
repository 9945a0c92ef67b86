"""Where a program contradicts the stored definition of its table: docs/adr/0101-the-definition-is-a-contract.md."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from difflib import get_close_matches

from flaredb.client.tables.fields import folded, sample_row, zones_in
from flaredb.client.tables.stored import Definition, Field, Row, StoredUpgrade
from flaredb.client.tables.versions import Versions

_ALSO_READS = {
    "float": {"int"},
    "decimal": {"int", "float"},
    "datetime": {"date"},
    "str": {"uuid", "date", "datetime", "decimal", "bytes", "utf8"},
}


def contradictions(stored: Definition, versions: Versions, fields: tuple[Field, ...]) -> Iterator[str]:
    """Why the program may mean something else by a version than those that have written the table."""
    recorded = {each.version: each for each in stored.upgrades}
    for number, own in versions.declared.items():
        if number in recorded and str(recorded[number]) != str(own):
            yield f"the upgrade to version {number} {recorded[number]}, but this program's {own}"
    # In version 1, a class with other types may be about to call rewrite(old=).
    if stored.version == versions.current > 1 and stored.fields:
        yield from _of_class(stored, recorded.get(stored.version), versions, fields)


def _of_class(
    stored: Definition, recorded: StoredUpgrade | None, versions: Versions, fields: tuple[Field, ...]
) -> Iterator[str]:
    own = versions.declared.get(stored.version)
    upgrade = recorded or own or StoredUpgrade(stored.version)
    for known, field in _pairs(stored, fields) if stored.detailed else ():  # 0.5 does not record a changed type
        directions = _reads(field, known), _reads(known, field)
        if not (all(directions) if field.name in upgrade.sets else any(directions)):
            yield _difference(known, field)
    names, own_names = ({field.name for field in each} for each in (stored.fields, fields))
    added, lacking = own_names - names, (names - own_names).intersection(upgrade.sets)
    if own and own.whole and added and not lacking and names - own_names:
        with suppress(ValueError):  # an upgrade that renames a field of this version was written for an earlier one
            made = versions.row(stored.version - 1, sample_row(stored.fields)).keys()
            lacking = names - own_names - made if added & made else set()
    if recorded is None:
        if unknown := added.intersection(upgrade.sets):
            yield f"version {stored.version} has no {_listed(unknown)}, which this program's upgrade sets"
    elif lacking and (others := added if own and own.whole else added.intersection(upgrade.removes)):
        yield f"version {stored.version} has {_listed(lacking)}, but this program has {_listed(others)} instead"


def misspelled(
    stored: Definition, versions: Versions, fields: tuple[Field, ...], other_names: Mapping[str, str], is_model: bool
) -> Iterator[str]:
    """Where the upgrades set a field that the class does not read, and evidently mean another."""
    names, made = {field.name for field in fields}, versions.fields_set()
    earlier = {field.name for field in stored.fields}
    for name in sorted(made.keys() - names):
        is_pending = made[name] > stored.version
        if name not in other_names:  # a later class may have given the field up, so only a near miss counts
            meant = get_close_matches(name, names, 1, 0.8) if is_pending and name not in earlier else []
        elif is_model:  # it reads an alias if the row lacks the name
            meant = [other_names[name]] * (is_pending and other_names[name] in earlier)
        else:
            meant = [other_names[name]]
        if meant and not versions.changes(made[name] - 1, set(meant)):
            yield f"the upgrade to version {made[name]} sets {name}, but the class reads {meant[0]} from rows"


def former_names(stored: Definition, fields: tuple[Field, ...], other_names: Mapping[str, str]) -> dict[str, str]:
    """The stored fields that the class has under another name, and with a default; each with that name."""
    own, known = {*other_names, *other_names.values()}, {field.name: field for field in stored.fields}

    def spellings(field: Field) -> set[str]:
        return set(map(folded, (field.name, *field.aliases, *known.get(field.name, field).aliases)))

    return {
        former.name: field.name
        for former in stored.fields
        if former.name not in own
        for field in fields
        if not field.required and spellings(former) & spellings(field) and _reads(field, former)
    }


def changed_types(stored: Definition, fields: tuple[Field, ...]) -> list[str]:
    """The fields whose stored values the class may not read as they were meant."""
    return [_difference(known, field) for known, field in _pairs(stored, fields) if not _reads(field, known)]


def other_zones(stored: Definition, rows: Sequence[Row]) -> Iterator[str]:
    """The fields in which these rows have the other kind of datetime."""
    for field in stored.fields:
        if field.zone and (other := zones_in(rows, field.name) - {field.zone}):
            yield f"the field {field.name} has {field.zone} datetimes, but this write has {other.pop()} ones"


def _pairs(stored: Definition, fields: tuple[Field, ...]) -> list[tuple[Field, Field]]:
    known = {field.name: field for field in stored.fields}
    return [(known[field.name], field) for field in fields if field.name in known]


def _reads(reader: Field, writer: Field) -> bool:
    """False if the types say that ``reader`` cannot take all values of ``writer``, apart from None and choices."""
    if "json" in (reader.type, writer.type):
        shapes = ["array" if f.each else f.detail if f.type == "json" else f.type for f in (reader, writer)]
        return "" in shapes or shapes[0] == shapes[1] or shapes in (["str", "time"], ["str", "timedelta"])
    is_wider = reader.type == writer.type or writer.type in _ALSO_READS.get(reader.type, ())
    return is_wider and reader.each == writer.each and {reader.zone, writer.zone} != {"aware", "naive"}


def _difference(known: Field, own: Field) -> str:
    return f"the field {own.name} is stored as {known.type_name}, but this program declares {own.type_name}"


def _listed(names: set[str]) -> str:
    return ", ".join(sorted(names))
