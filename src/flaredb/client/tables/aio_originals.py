"""Takes back what builds have saved.

A build saves each older row with the table's version, marks it, and keeps the original under a key of its own. Any
other write removes the mark (docs/design/tables.md#row-versions).
"""

import msgspec
from msgspec.structs import replace

from flaredb.client.interface.aio_transactions import Snapshot, Transaction
from flaredb.client.tables.aio_definition import saved_too_late, store_definition
from flaredb.client.tables.stored import OWN_REWRITE, Job, Layout, StoredIndex, has_original, version_of
from flaredb.errors import CodecError


async def originals_of(
    reader: Snapshot | Transaction, layout: Layout, version: int, rows: dict[bytes, bytes]
) -> dict[bytes, bytes]:
    """The stored rows as they were before they got a later version than this. Errors: TableError if one is lost."""
    rows = dict(rows)
    while later := {key: data for key, data in rows.items() if version_of(data) > version}:
        found = await reader.get_many([layout.original(key, version_of(data)) for key, data in later.items()])
        for (key, data), original in zip(later.items(), found, strict=True):
            if original is None or not has_original(data) or version_of(original) >= version_of(data):
                raise saved_too_late(layout, version, key, data)
            rows[key] = original
    return rows


async def restore_rows(layout: Layout, version: int, keys: list[bytes], resets: set[int], txn: Transaction) -> None:
    """Put the originals of rows back. The table keeps its version, so a build or a rollback can follow any batch.

    An index that this would make wrong starts anew. ``resets``: the versions of such indexes, shared by all batches.
    """
    data, rewrite, *found = await txn.get_many(
        [layout.definition, layout.below("rewrite", OWN_REWRITE), *(layout.rows + key for key in keys)]
    )
    rows = {key: row for key, row in zip(keys, found, strict=True) if row and version_of(row) > version}
    if data is None or not rows:
        return
    stored, originals = layout.parse(data), await originals_of(txn, layout, version, rows)
    builds = {index.name: layout.below("build", index.name) for index in stored.indexes if not index.ready}
    await txn.lock(*builds.values())  # or a build could begin, and pass these rows
    begun = await txn.get_dict(builds.values())

    def is_right(index: StoredIndex) -> bool:
        if not index.ready:
            return index.version in resets and builds[index.name] not in begun
        return all(_have_same_entries(layout, index, key, row, originals[key]) for key, row in rows.items())

    resets.add(now := txn.start_ts)
    indexes = tuple(
        each if is_right(each) else replace(each, version=now, ready=False, rebuilding=each.ready or each.rebuilding)
        for each in stored.indexes
    )
    for key, row in rows.items():
        await txn.put(layout.rows + key, originals[key], ttl=txn.join().expiry_of(layout.rows + key))
        await txn.delete_many(layout.originals_between(key, originals[key], row))
    if rewrite is not None:  # if the newer release goes on instead, it must save these rows again
        await txn.put(layout.below("rewrite", OWN_REWRITE), msgspec.json.encode(Job()))
    if indexes != stored.indexes:
        await store_definition(txn, layout, stored, replace(stored, indexes=indexes))
    else:
        txn.join().require_value(layout.definition, data, is_stable=True)


def _have_same_entries(layout: Layout, index: StoredIndex, key: bytes, one: bytes, other: bytes) -> bool:
    try:
        first, second = ({*layout.entries(index, key, layout.row(key, data))} for data in (one, other))
    except CodecError:
        return False
    return first == second
