"""Generated from client/tables/aio_names.py by scripts/gen_sync_calls.py: change that file instead."""

import re
from contextlib import suppress

from flaredb._sync.tables.source import Source
from flaredb.client.interface import Timeout, prefix_end
from flaredb.client.tables.stored import Layout, prefix_range
from flaredb.model.keys import shared_bytes
from flaredb.tuples import pack, unpack

_NAME = re.compile(rb"\x02(?:[^\x00]|\x00\xff)+\x00(?!\xff)")
"""A packed text that is not empty."""

_TABLE, _DEFINITION = pack(("table",)), pack(("definition",))
_DEFINED = re.compile(_TABLE + b"(" + _NAME.pattern + b")" + _DEFINITION + rb"\Z")
_FOLDER = re.compile(rb".*[\x00/:.|]", re.DOTALL)

PAGE_KEYS_MIN, PAGE_KEYS_MAX = 32, 1024

SEARCHED_KEYS = 100_000
"""A search that may skip keys does so only after it has read so many that are in no table."""


def table_names(db: Source, prefix: bytes, timeout: Timeout) -> list[str]:
    """See Database.tables. It reads one key of each table, and its definition."""
    key_prefix = prefix + pack(("table",))
    names: list[str] = []
    start, end = key_prefix + b"\x02", key_prefix + b"\x03"
    with db.snapshot(timeout=timeout) as moment:
        while found := [key[len(key_prefix) :] for key in moment.scan(start, end, keys_only=True, limit=1)]:
            match = _NAME.match(found[0])
            start = key_prefix + (match[0] + b"\xff" if match else found[0] + b"\x00")
            try:
                names += unpack(match[0]) if match else ()
            except ValueError:  # a key of the application's own
                continue
        stored = moment.get_many([Layout(prefix, name).definition for name in names])
    return [name for name, definition in zip(names, stored, strict=True) if definition is not None]


def find_tables(db: Source, prefix: bytes, timeout: Timeout, skipped: list[bytes] | None = None) -> list[Layout]:
    """The tables of all views under a prefix, in the order of their keys. ``Layout.prefix`` is the view.

    It takes at most one request for each table, whatever its size. A view can begin anywhere, so it also reads the
    keys that are in no table. With ``skipped``, it leaves out long runs of those, and appends their prefixes there.
    """
    found: list[Layout] = []
    start, end, limit, others = prefix, prefix_end(prefix), PAGE_KEYS_MIN, 0
    with db.snapshot(timeout=timeout) as moment:
        while True:
            page = moment.scan(start, end, keys_only=True, limit=limit)
            keys, tables = list(page), len(found)
            for key in keys:
                if key >= start and (layout := _defined_by(key)):
                    found.append(layout)
                    start = prefix_range(layout.table_prefix)[1]
            if len(keys) < limit:
                break
            start = max(start, keys[-1] + b"\x00")
            if len(found) > tables:
                limit = PAGE_KEYS_MIN
                continue
            limit, others = min(2 * limit, PAGE_KEYS_MAX), others + limit
            common = keys[0][: shared_bytes(keys[0], keys[-1])]
            if skipped is not None and others > SEARCHED_KEYS and len(common) > len(prefix):
                folder = match[0] if (match := _FOLDER.match(common, len(prefix))) else common[len(prefix) :]
                skipped += [folder := prefix + folder] * (folder not in skipped[-1:])
                if not (start := _behind(folder, keys[-1])):
                    break
    return found


def _defined_by(key: bytes) -> Layout | None:
    if key.endswith(_DEFINITION) and (match := _DEFINED.search(key)):
        with suppress(ValueError):  # a key of the application's own
            return Layout(key[: match.start()], unpack(match[1])[0])
    return None


def _behind(folder: bytes, last: bytes) -> bytes:
    """Where a search goes on: at the tables of a view that has the key ``last``, or else behind the folder."""
    prefixes = [
        prefix for size in range(len(last)) if (prefix := last[:size] + _TABLE) > last and prefix.startswith(folder)
    ]
    return min(prefixes, default=prefix_end(folder))
