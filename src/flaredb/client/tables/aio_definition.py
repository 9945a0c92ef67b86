"""Replaces a table's definition."""

import msgspec
from msgspec.structs import replace

from flaredb.client.interface.aio_transactions import Transaction
from flaredb.client.tables.stored import (
    Definition,
    Job,
    Layout,
    StoredIndex,
    StoredUpgrade,
    prefix_range,
    shown_key,
    version_of,
)
from flaredb.errors import ConflictError, TableError
from flaredb.tuples import unpack


async def store_definition(txn: Transaction, layout: Layout, old: Definition, new: Definition) -> Definition:
    """Replace the definition that was read, and keep it if the version rises. Errors: ConflictError."""
    await txn.lock(layout.definition)  # a pessimistic transaction now reads the newest one
    if (data := await txn.get(layout.definition)) is None or layout.parse(data) != old:
        raise ConflictError(f"the definition of table {layout.name!r} has changed", key=layout.definition)
    if new.version > old.version:
        await txn.put(layout.below("earlier", old.version), data)
    await txn.put(layout.definition, data := new.encoded())
    kept = {(index.name, index.version) for index in new.indexes}
    if gone := [index.name for index in old.indexes if (index.name, index.version) not in kept]:
        await txn.delete_many(layout.below("build", name) for name in gone)
        await txn.put(layout.retired, msgspec.json.encode(Job()))
    return layout.parse(data)


async def lower_version(layout: Layout, version: int, txn: Transaction) -> bool:
    """Give a table an earlier version again; False if it has that one. Errors: TableError if a row has a later one.

    Pre: ``txn`` is serializable. It depends on the rows, and every write on the definition, so only one commits.
    """
    data, saved = await txn.get_many([layout.definition, layout.below("earlier", version)])
    if data is None:
        raise TableError(f"there is no table {layout.name!r}")
    stored, is_empty = layout.parse(data), True
    if stored.version < version:
        raise TableError(f"table {layout.name!r} has version {stored.version}, so it cannot go back to {version}")
    if stored.version == version:
        return False
    async for name, row in txn.unchecked.scan(*prefix_range(layout.rows)):
        is_empty = False
        if version_of(row) > version:
            raise saved_too_late(layout, version, name[len(layout.rows) :], row)
    # A checked scan would conflict with each row that expires.
    txn.join().require_none(*prefix_range(layout.rows), lambda row: is_empty or version_of(row) > version)
    if saved is not None and (earlier := layout.parse(saved)).id == stored.id:
        indexes = [_restored(index, stored, txn.start_ts, is_empty) for index in earlier.indexes]
    else:  # A complete index holds for this version too, unless a later upgrade may have changed its fields.
        upgrades = tuple(each for each in stored.upgrades if each.version <= version)
        earlier = Definition(min(version, 2), stored.key, (), version, stored.id, upgrades=upgrades)
        later = [each for each in stored.upgrades if each.version > version]
        indexes = [index for index in stored.indexes if index.ready and not is_empty and not _may_change(later, index)]
    await store_definition(txn, layout, stored, replace(earlier, indexes=tuple(indexes)))
    await txn.delete_many(layout.below("earlier", number) for number in range(version, stored.version))
    if version == 1:  # programs before 0.12 delete a row without its original
        await txn.delete_range(*prefix_range(layout.originals))
    jobs = txn.scan(*prefix_range(layout.below("rewrite")), keys_only=True)
    await txn.delete_many([job async for job in jobs if unpack(job[len(layout.table_prefix) :])[2:] > (version,)])
    return True


def saved_too_late(layout: Layout, version: int, key: bytes, row: bytes) -> TableError:
    """The error for a row that prevents a rollback."""
    return TableError(
        f"table {layout.name!r} cannot go back to version {version}: row {shown_key(key)} "
        f"is saved with version {version_of(row)}. Delete such rows, or undo the change by a further upgrade"
    )


def _may_change(upgrades: list[StoredUpgrade], index: StoredIndex) -> bool:
    return any(u.whole or c.derived or c.name in (*u.sets, *u.removes) for u in upgrades for c in index.columns)


def _restored(index: StoredIndex, stored: Definition, now: int, is_empty: bool) -> StoredIndex:
    """An earlier index starts anew unless writers have maintained it all along."""
    if (kept := stored.index(index.name)) is not None and kept.version == index.version:
        return index
    return replace(index, version=now, ready=is_empty, rebuilding=not is_empty and (index.ready or index.rebuilding))
