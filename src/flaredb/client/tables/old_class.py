"""``rewrite(old=)``: converts rows that have no version to tell their form, as far as their content tells it."""

from collections.abc import Callable, Iterator
from typing import Any

import msgspec

from flaredb.client.tables.declaration import Declaration
from flaredb.client.tables.records import RecordType
from flaredb.client.tables.stored import Row
from flaredb.client.views.unknown_fields import has_more
from flaredb.errors import CodecError

NEW_WAY = (
    "declare version=2 and an upgrade in db.table() instead of rewrite(old=); that upgrade also gets the rows that the "
    "new class has written so far, and must tell them apart"
)


def converted[R](
    declared: Declaration[R], source: RecordType[Any], function: Callable[[Any], R], key: bytes, stored: Row
) -> tuple[Row, R] | None:
    """The new row and record for a row of ``source``; None if it is new already. Errors: CodecError; TypeError."""
    old = declared.upgraded(key, 1, stored)
    records, data = declared.records, msgspec.json.encode(old)
    names = f"{source.kind.__name__} or {records.kind.__name__}"
    try:
        before = declared.record(key, data, source)
    except CodecError as error:
        if (own := _rewritten(records, old)) is None:
            raise
        known = {field.name for field in source.stored_fields()}
        if not has_more(own, old) and _rewritten(records, {name: old[name] for name in old.keys() & known}) is None:
            return None  # the new class requires a field that the old one lacks, so it has never read an old row
        error.args = (f"{error}. It may be an old row all the same: correct the old class, or {NEW_WAY}",)
        raise
    record = function(before)
    new = source.keeping_unknown(old, declared.row(record))

    if (own := _rewritten(records, old)) is not None and not has_more(own, old):
        for name in source.seen(old).keys() & own.keys() & new.keys():
            # The new class would have written an int as such, but a float field may hold an int.
            if own[name] == old[name] != new[name] and (type(own[name]), type(old[name])) != (int, float):
                raise declared.layout.unfit(key, f"may be a {names}, and {name} may be converted already: {NEW_WAY}")

    defaults = {field.name: field.default for field in declared.fields}
    saved = set(_replaced_unseen(stored, seen := source.seen(old), new))  # a first default is no newer value
    for name, *inner in _replaced_unseen(old, seen, new):
        if not inner and new[name] == defaults.get(name, msgspec.UNSET):
            new = new | {name: old[name]}  # the function has left the field to its default
        elif (name, *inner) in saved:
            path = ".".join([name, *inner])
            raise declared.layout.unfit(key, f"has a value of {path} that may be newer than the function's: {NEW_WAY}")
    return new, record


def _rewritten(records: RecordType[Any], row: Row) -> Row | None:
    """A row after the class has read and written it; None if it cannot."""
    try:
        return records.row(records.decode(msgspec.json.encode(row)))
    except Exception:
        return None


def _replaced_unseen(old: Any, seen: Any, new: Any) -> Iterator[tuple[str, ...]]:
    """The paths of the fields that ``seen`` lacks, and that differ between ``old`` and ``new``."""
    if isinstance(old, dict) and isinstance(seen, dict) and isinstance(new, dict):
        for name in old:
            if name in seen:
                yield from ((name, *path) for path in _replaced_unseen(old[name], seen[name], new.get(name)))
            elif name in new and new[name] != old[name]:
                yield (name,)
