"""Generated from tables/aio_names.py by scripts/gen_sync_calls.py: change that file and run the script."""

from __future__ import annotations

import re

from flaredb.client.core.limits import Timeout
from flaredb.client.tables.stored import Layout
from flaredb.client.tables.sync_source import Source
from flaredb.tuples import pack, unpack

_NAME = re.compile(rb"\x02(?:[^\x00]|\x00\xff)+\x00(?!\xff)")
"""A packed text that is not empty."""


def table_names(db: Source, prefix: bytes, timeout: Timeout) -> list[str]:
    """See Database.tables. It reads one key of each table, and its definition."""
    stem = prefix + pack(("table",))
    names: list[str] = []
    start, end = stem + b"\x02", stem + b"\x03"
    with db.snapshot(timeout=timeout) as moment:
        while found := [key[len(stem) :] for key in moment.scan(start, end, keys_only=True, limit=1)]:
            match = _NAME.match(found[0])
            start = stem + (match[0] + b"\xff" if match else found[0] + b"\x00")
            try:
                names += unpack(match[0]) if match else ()
            except ValueError:  # a key of the application's own
                continue
        stored = moment.get_many([Layout(prefix, name).definition for name in names])
    return [name for name, definition in zip(names, stored, strict=True) if definition is not None]
