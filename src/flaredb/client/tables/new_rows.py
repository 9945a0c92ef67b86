"""Turns rows that are expected to be new into a guessed write. After a wrong guess, aio_rows.py reads and decides."""

from collections.abc import Mapping
from typing import Any

from flaredb.client.interface.plans import Guess
from flaredb.client.tables.declaration import Declaration
from flaredb.client.tables.nested import unindexed_defaults
from flaredb.client.tables.stored import Room, Row, defaults_of, encode_row
from flaredb.errors import CodecError, TransactionTooLargeError


def guess_new(
    declared: Declaration[Any], given: dict[bytes, Row], pairs: Mapping[bytes, bytes | None], ttl: Any, room: Room
) -> Guess | None:
    """The write that is right if the table has the assumed definition, and lacks these rows and their unique values.

    ``pairs``: the stored key and the JSON of each row. None: a row may be refused, or may change the definition.
    """
    layout, stored = declared.layout, declared.assumed
    if stored is None or declared.newly_derived(definition := layout.parse(stored), next(iter(given.values()))):
        return None
    if unindexed_defaults(definition):
        return None
    rows, defaults = given, defaults_of(definition.indexes)
    try:
        if defaults:
            rows = {key: declared.completed(key, row, defaults) for key, row in given.items()}
        if defaults or definition.version > 1:
            pairs = {layout.rows + key: encode_row(definition.version, row) for key, row in rows.items()}
        writes, values = dict(pairs), dict.fromkeys(pairs)
        for index in definition.indexes:
            made = [(entry, key) for key, row in rows.items() for entry in layout.entries(index, key, row, room)]
            writes |= (entries := dict(made))
            if index.unique:
                if len(entries) < len(set(made)):
                    return None
                values |= dict.fromkeys(entries)
    except CodecError, TransactionTooLargeError:
        return None
    new = list(given.values())
    has_none = any(row.get(column.name) is None for column in definition.key for row in new)
    if has_none or declared.unknown_zones(definition, new):
        return None
    return Guess(writes, values | {layout.definition: stored}, stable=layout.definition, ttl=ttl)
