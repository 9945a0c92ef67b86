"""Where a program contradicts the stored definition of its table (docs/design/tables.md#row-versions)."""

from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from difflib import get_close_matches

from msgspec.structs import replace

from flaredb.client.tables.encodings import misread_paths
from flaredb.client.tables.fields import folded, sample_row
from flaredb.client.tables.stored import Definition, Field, Row, StoredIndex, StoredUpgrade
from flaredb.client.tables.versions import Versions

_TEXTS = {"str", "uuid", "date", "datetime", "time", "timedelta", "decimal", "bytes", "utf8"}
"""The types that are stored as JSON strings."""

_WIDER = {("float", "int"), ("decimal", "int"), ("decimal", "float"), ("datetime", "date")}


def contradictions(
    stored: Definition, versions: Versions, fields: tuple[Field, ...], converts: bool = False
) -> Iterator[str]:
    """Why the program may mean something else by a version than those that have written the table.

    ``converts``: the class can read values of other types, as Pydantic's do. Only its writes are then refused.
    """
    recorded = {each.version: each for each in stored.upgrades}
    for number, own in versions.declared.items():
        if number in recorded and str(recorded[number]) != str(own):
            yield f"the upgrade to version {number} {recorded[number]}, but this program's {own}"
    # In version 1, a class with other types may be about to call rewrite(old=).
    if stored.version == versions.current > 1 and stored.fields:
        yield from _of_class(stored, recorded.get(stored.version), versions, fields, converts)


def _of_class(
    stored: Definition, recorded: StoredUpgrade | None, versions: Versions, fields: tuple[Field, ...], converts: bool
) -> Iterator[str]:
    own = versions.declared.get(stored.version)
    upgrade = recorded or own or StoredUpgrade(stored.version)
    for known, field in _pairs(stored, fields) if stored.detailed else ():  # 0.5 does not record a changed type
        forms = {_form(known), _form(field)}
        is_other_upgrade = field.name in upgrade.sets and forms & _TEXTS and forms & {"int", "float"}
        if (is_other_upgrade and not (converts and field.validated)) or (_unrelated(known, field) and not converts):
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


class Redefinition:
    """Tells whether a saved row keeps its meaning if a program's declaration replaces the stored one."""

    def __init__(self, stored: Definition, versions: Versions, fields: tuple[Field, ...]) -> None:
        self._version = stored.version
        self._versions = versions
        known, self._names = ({field.name for field in each} for each in (stored.fields, fields))
        self._retyped = [pair for pair in _pairs(stored, fields) if _unrelated(*pair)]
        recorded = {each.version: each for each in stored.upgrades}
        if known and (own := versions.declared.get(stored.version)):  # of release 0.5, only the fields tell
            recorded.setdefault(own.version, replace(own, sets=tuple(name for name in own.sets if name in known)))
        pairs = ((recorded.get(number, own), own) for number, own in versions.declared.items())
        self._upgrades = [(old, own) for old, own in pairs if str(old) != str(own)]
        is_other = stored.version == versions.current and any(contradictions(stored, versions, fields))
        self._dropped = known - self._names if is_other else set()

    def changes(self, version: int, row: Row, read: Row) -> str:
        """Why a stored row would mean something else, or "". ``read``: the row as the program reads it."""
        versions = self._versions
        for old, own in self._upgrades:
            if own.version > version:
                break
            names = (set(old.sets) - set(own.sets)) | (set(old.removes) - set(own.removes) - row.keys())
            if own.version == versions.current:  # otherwise a later upgrade may read them
                names &= self._names
            names.update(
                name for name in {*own.sets} - {*old.sets} if not versions.keeps(own.version, name, read | row)
            )
            if old.whole or own.whole or any(not versions.sets(self._version, name) for name in names):
                return f"after an upgrade that {old}, but this program's {own}"
        if version == self._version:
            if (unread := self._dropped & row.keys()) and (lacking := self._names - row.keys()):
                return f"with {_listed(unread)}, but this program would read the default of {_listed(lacking)}"
            for known, field in self._retyped:
                if row.get(field.name) not in (None, read.get(field.name)) and not versions.changes(
                    version, {field.name}
                ):
                    return f"and {_difference(known, field)}"
        return ""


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
    """The fields in which the class and the table's earlier writers would refuse or misread each other's values."""
    if stored.version > 1 and not stored.detailed:  # 0.5 does not record a changed type
        return []
    return [
        text
        for known, field in _pairs(stored, fields)
        if not known.provisional
        for text in ([_difference(known, field)] if _unrelated(known, field) else misread_paths(known, field).values())
    ]


def wider_fields(stored: Definition, fields: tuple[Field, ...]) -> dict[str, Field]:
    """The stored fields that can hold more than the class's, as a float does beside an int."""
    return {known.name: known for known, own in _pairs(stored, fields) if _reads(known, own) and not _reads(own, known)}


def misread_fields(stored: Definition, fields: tuple[Field, ...]) -> list[tuple[Field, Field]]:
    """The stored and the declared form of each field in which the class would take a value for another one."""
    return [pair for pair in _pairs(stored, fields) if misread_paths(*pair)]


def unenforced(stored: Definition, declared: Iterable[StoredIndex]) -> list[StoredIndex]:
    """The unique indexes whose duplicates neither the key nor a complete index rules out."""
    if not (unique := [index for index in declared if index.unique]):
        return []
    distinct = (stored.key, *(index.columns for index in stored.indexes if index.ready and index.unique))
    enforced = [{(column.label, column.name, column.each) for column in columns} for columns in distinct]
    return [
        index
        for index in unique
        if not any(map({(c.label, c.name, c.each) for c in index.columns}.issuperset, enforced))
    ]


def _pairs(stored: Definition, fields: tuple[Field, ...]) -> list[tuple[Field, Field]]:
    known = {field.name: field for field in stored.fields}
    return [(known[field.name], field) for field in fields if field.name in known]


def _form(field: Field) -> str:
    """The type whose JSON the field has, or its items have. Empty if that is unknown."""
    encoding = field.encodings.get("")
    if encoding == "" or (encoding == "base64" and field.type == "utf8"):
        return "bytes" if encoding else ""
    return field.detail if field.type == "json" else field.type


def _reads(reader: Field, writer: Field) -> bool:
    """False if ``writer`` stores JSON of a form that ``reader`` does not take. Plain text can have any form."""
    own, other = forms = _form(reader), _form(writer)
    if "" in forms or reader.each != writer.each:
        return "" in forms or "array" in forms
    is_text = "str" in forms and _TEXTS.issuperset(forms)
    fits = own == other or reader.type == writer.type != "json" or forms in _WIDER or is_text
    return fits and {reader.zone, writer.zone} != {"aware", "naive"}


def _unrelated(one: Field, other: Field) -> bool:
    return not _reads(one, other) and not _reads(other, one)


def _difference(known: Field, own: Field) -> str:
    return f"the field {own.name} is stored as {known.type_name}, but this program declares {own.type_name}"


def _listed(names: set[str]) -> str:
    return ", ".join(sorted(names))
