"""Tries a declaration on all rows. ``sync_trial.py`` is generated from this file: scripts/gen_sync_calls.py."""

from __future__ import annotations

from array import array
from collections import Counter
from collections.abc import AsyncIterator
from itertools import islice
from typing import Any

from flaredb.client.core.errors import ClientError, CodecError, KeyTooLargeError
from flaredb.client.core.limits import check_key
from flaredb.client.tables.aio_check import PROBLEMS_MAX
from flaredb.client.tables.declaration import Declaration
from flaredb.client.tables.results import TableCheck
from flaredb.client.tables.stored import Definition, StoredIndex, span
from flaredb.client.txn.aio_transaction import Snapshot
from flaredb.client.views.joining import client_of

BUCKETS = 1024


class Trial:
    """Upgrades each row, reads it as a record, and computes its entries in the indexes that have yet to be built.

    ``definition``: at the program's version. ``adds_indexes``: also try the declared indexes that it lacks.
    Errors: TableError if it has another index under a declared name.
    """

    def __init__(
        self, moment: Snapshot, declared: Declaration[Any], definition: Definition, adds_indexes: bool = True
    ) -> None:
        self._moment = moment
        self._declared = declared
        self._indexes = [index for index in definition.indexes if index.rebuilding]
        for name, own in declared.indexes.items() if adds_indexes else ():
            stored = declared.stored_index(definition, name)
            if stored is None or not (stored.ready or stored.rebuilding):
                self._indexes.append(stored or declared.new_definition(moment.ts).index(name) or own)
        self._versions: Counter[int] = Counter()
        self._rows = 0
        self._errors: list[ClientError] = []

    async def run(self) -> TableCheck:
        """Keeps 8 bytes for each unique value, its hash. A second pass compares the values whose hashes are equal."""
        counts = {index.name: 0 for index in self._indexes}
        hashes = [array("q") for _ in range(BUCKETS)]
        async for index, entry, _ in self._entries():
            counts[index.name] += 1
            if index.unique:
                hashes[hash(entry) % BUCKETS].append(hash(entry))
        repeated = (each for bucket in hashes for each, times in Counter(bucket).items() if times > 1)
        if suspects := set(islice(repeated, PROBLEMS_MAX)):
            holders: dict[bytes, bytes] = {}
            async for index, entry, key in self._entries():
                if hash(entry) in suspects and holders.setdefault(entry, key) != key:
                    self._note(self._declared.layout.duplicate(index, entry, holders[entry], key))
        old = {each: rows for each, rows in sorted(self._versions.items()) if each < self._declared.versions.current}
        return TableCheck(self._rows, counts, [], [str(error) for error in self._errors], old)

    async def require(self) -> None:
        """Errors: the first that ``run`` finds."""
        if not await self.run():
            error = self._errors[0]
            error.args = (f"{error}. The table is unchanged; check_upgrade() lists such rows",)
            raise error

    async def _entries(self) -> AsyncIterator[tuple[StoredIndex, bytes, bytes]]:
        """Iterate over (index, entry, key of its row). Counts and errors begin anew."""
        declared, layout, options = self._declared, self._declared.layout, client_of(self._moment).options
        self._rows, self._versions, self._errors = 0, Counter(), []
        async for name, data in self._moment.scan(*span(layout.rows)):
            key = name[len(layout.rows) :]
            self._rows += 1
            try:
                version, stored = layout.versioned_row(key, data)
                self._versions[version] += 1
                row = declared.as_read(key, version, stored)
                for index in self._indexes:
                    for entry in set(layout.entries(index, key, row)):
                        yield index, check_key(entry, options), key
            except (CodecError, KeyTooLargeError) as error:
                self._note(error)

    def _note(self, error: ClientError) -> None:
        if len(self._errors) < PROBLEMS_MAX:  # the traceback of each would keep its row in memory
            self._errors.append(ClientError(str(error)) if self._errors else error)
