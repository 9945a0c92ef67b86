"""Work on all rows, in batches. ``sync_jobs.py`` is generated from this file: scripts/gen_sync_calls.py.

A batch is one transaction that also stores how far the job is. So it takes effect once, whoever is killed. A program
that finds the job advanced by another one waits while that goes on, since their batches would only conflict.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from inspect import iscoroutinefunction
from typing import Any, Generic, TypeVar

import msgspec
from msgspec.structs import replace

from flaredb.client.core.errors import CodecError, KeyTooLargeError, TableError, TransactionTooLargeError, UniqueError
from flaredb.client.core.steps import Plan, Wait
from flaredb.client.tables.aio_rows import Rows
from flaredb.client.tables.aio_source import Source
from flaredb.client.tables.declaration import Declaration
from flaredb.client.tables.records import RecordType
from flaredb.client.tables.results import Progress
from flaredb.client.tables.stored import Definition, Job, StoredIndex, span
from flaredb.client.txn.aio_transaction import Transaction
from flaredb.client.views.joining import client_of
from flaredb.tuples import unpack

R = TypeVar("R")

BATCH_ROWS = 200

FOLLOW_MS = 500
"""After so long without another program's progress, this one goes on with a job."""

LONG_CALL_S = 600
"""The timeout of a count or delete that covers a whole table."""


@dataclass
class _Batch(Generic[R]):
    """The rows of [begin, job.start), read and locked."""

    txn: Transaction
    job: Job
    begin: bytes
    rows: Rows[R]


class Jobs(Generic[R]):
    """See the calls of Table."""

    def __init__(
        self,
        db: Source,
        declared: Declaration[R],
        batch: int = BATCH_ROWS,
        progress: Callable[[Progress], object] | None = None,
    ) -> None:
        if isinstance(batch, bool) or not isinstance(batch, int) or batch < 1:
            raise ValueError(f"batch must be a number of rows, at least 1, not {batch!r}")
        if progress is not None and (not callable(progress) or iscoroutinefunction(progress)):
            raise TypeError(f"progress must be a function, and not an async one: {progress!r}")
        self._db = db
        self._declared = declared
        self._layout = declared.layout
        self._batch = batch
        self._progress = progress
        self._rows_done = 0

    # ------------------------------------------------------------ indexes

    async def build_indexes(self) -> None:
        """Add and fill the declared indexes, one after the other."""
        definition = await self._db.run_transaction(self._definition)
        stored = {name: self._declared.stored_index(definition, name) for name in self._declared.indexes}
        for name, index in stored.items():
            if index is None or not index.ready:
                await self._build(name)
        await self._sweep()

    async def _definition(self, txn: Transaction) -> Definition:
        rows = Rows(txn, self._declared)
        await rows.read(())
        return rows.definition

    async def _build(self, name: str) -> None:
        declared, layout = self._declared, self._layout

        async def add(txn: Transaction) -> StoredIndex:
            definition = await self._definition(txn)
            index = declared.stored_index(definition, name)
            if index is None:
                index = replace(declared.indexes[name], version=txn.start_ts, ready=False)
                await txn.put(layout.definition, definition.encoded_with(name, index))
                await txn.put(layout.below("build", name), msgspec.json.encode(Job()))
            return index

        async def step(batch: _Batch[R]) -> None:
            rows = batch.rows
            now = rows.definition.index(name)
            if now is None or now.version != index.version:
                raise TableError(f"index {name!r} of table {layout.name!r} was dropped while it was built")
            if now.ready:  # by another program
                batch.job.start, batch.job.rows = batch.job.end, self._rows_done
                return
            for key, change in rows.changes.items():
                if change.data and change.old and any(column.name not in change.old for column in index.columns):
                    whole = declared.records.row(declared.decode(key, change.data))
                    change.new = {c.name: whole[c.name] for c in index.columns if c.name in whole} | change.old
            await rows.write(index)
            if batch.job.is_done:
                await batch.txn.put(layout.definition, rows.definition.encoded_with(name, replace(index, ready=True)))

        index = await self._db.run_transaction(add)
        try:
            if not index.ready:
                await self._run(name, "build", step)
        except (UniqueError, CodecError, KeyTooLargeError) as error:
            await self.drop_index(name, index.version)  # or it would go on refusing writes
            error.args = (f"index {name!r} cannot be built, and was dropped again: {error}",)
            raise

    async def drop_index(self, name: str, version: int | None = None) -> bool:
        """Remove an index, or only this version of it."""
        layout = self._layout

        async def remove(txn: Transaction) -> bool:
            data = await txn.get(layout.definition)
            index = None if data is None else layout.parse(data).index(name)
            if data is None or index is None or (version is not None and (index.ready or index.version != version)):
                return False
            await txn.put(layout.definition, layout.parse(data).encoded_with(name, None))
            await txn.delete(layout.below("build", name))
            return True

        was_there = await self._db.run_transaction(remove)
        await self._sweep()
        return was_there

    async def _sweep(self) -> None:
        """Delete the entries of dropped indexes. Nobody can write them any more, and no version is used again."""
        layout = self._layout
        stem, end = span(layout.below("index"))
        async with self._db.snapshot() as moment:
            data = await moment.get(layout.definition)
            kept = {layout.entries_of(index) for index in layout.parse(data).indexes} if data else set()
            start, dropped = stem, []
            while found := [name[len(stem) :] async for name in moment.scan(start, end, keys_only=True, limit=1)]:
                low, start = span(layout.below("index", *unpack(found[0])[:2]))
                dropped += [(low, start)] * (low not in kept)
        for low, high in dropped:
            try:
                await self._db.delete_range(low, high, timeout=LONG_CALL_S)
            except TransactionTooLargeError:  # where stores cannot delete a range as a whole
                await self._db.delete_range(low, high, in_batches=True)

    # ------------------------------------------------------------ rows

    async def rewrite(self, name: str, change: Callable[[Any], R], source: RecordType[Any]) -> int:
        """Change each row once. One that moves to a key which the job has yet to reach gets a mark."""
        marks = self._layout.below("moved", name)

        async def step(batch: _Batch[R]) -> None:
            txn, job, rows = batch.txn, batch.job, batch.rows
            found = txn.scan(marks + batch.begin, marks + job.start, keys_only=True)
            passed = [mark async for mark in found]
            for mark in passed:
                job.rows -= rows.changes.pop(mark[len(marks) :], None) is not None
            made = await rows.update(change, source)
            await rows.write()
            await txn.delete_many(passed)
            await txn.put_many({marks + key: b"" for key in made if job.start <= key < job.end})

        return (await self._run(name, "rewrite", step)).rows

    async def drop(self) -> None:
        """Remove everything in one transaction. Where that is too large, the rows go first, in batches."""

        async def step(batch: _Batch[R]) -> None:
            for change in batch.rows.changes.values():
                change.new = None
            await batch.rows.write()

        try:
            await self._db.delete_range(*span(self._layout.stem), timeout=LONG_CALL_S)
        except TransactionTooLargeError:
            await self._run("rows", "drop", step)
            await self._sweep()
            await self._db.delete_range(*span(self._layout.stem), timeout=LONG_CALL_S)

    # ------------------------------------------------------------ batches

    async def _run(self, name: str, kind: str, step: Callable[[_Batch[R]], Awaitable[None]]) -> Job:
        """Call ``step`` for batch after batch, until the job is done."""
        layout, size, attempts, total = self._layout, self._batch, 0, None
        job_key = layout.below(kind, name)
        seen: Job | None = None

        async def one_batch(txn: Transaction) -> tuple[Job, bool]:
            """Returns the job, and whether another program has advanced it."""
            nonlocal size, attempts, seen
            data = await txn.get(job_key)
            job = Job() if data is None else msgspec.json.decode(data, type=Job)
            if data is not None and seen not in (None, job):
                return job, True
            if attempts:  # fewer rows meet fewer writers
                size = max(1, size // 2)
            attempts, seen = attempts + 1, replace(job)
            if job.end == Job().end:  # so that it ends, however fast rows are added
                last = await self._keys(txn, job, 1, reverse=True)
                job.end = last[0] + b"\x00" if last else b""
            keys = [] if job.is_done else await self._keys(txn, job, size)
            rows = Rows(txn, self._declared)
            await rows.read(keys)
            begin, job.start = job.start, keys[-1] + b"\x00" if len(keys) == size else job.end
            job.rows += len(keys)
            await step(_Batch(txn, job, begin, rows))
            if job.is_done and kind != "rewrite":
                await txn.delete(job_key)
            else:
                await txn.put(job_key, msgspec.json.encode(job))
            return job, False

        while True:
            try:
                # Rows are locked, and those that are inserted meanwhile do not count. Pessimistic locks would stop
                # writers for much longer after a kill.
                job, is_followed = await self._db.run_transaction(one_batch, isolation="snapshot")
            except TransactionTooLargeError:
                if size == 1:
                    raise
                continue
            size, attempts = min(self._batch, size * 2 if attempts == 1 else size), 0
            self._rows_done, seen = job.rows, job
            if self._progress is not None:
                if total is None and not job.is_done:
                    left = await self._db.count(layout.rows + job.start, layout.rows + job.end, timeout=LONG_CALL_S)
                    total = job.rows + left
                self._progress(Progress(name, job.rows, job.rows if job.is_done else max(total or 0, job.rows)))
            if job.is_done:
                return job
            if is_followed:
                await client_of(self._db)._run(_wait(FOLLOW_MS), LONG_CALL_S)

    async def _keys(self, txn: Transaction, job: Job, limit: int, reverse: bool = False) -> list[bytes]:
        rows = self._layout.rows
        names = txn.scan(rows + job.start, rows + job.end, keys_only=True, reverse=reverse, limit=limit)
        return [name[len(rows) :] async for name in names]


def _wait(ms: int) -> Plan[None]:
    yield Wait(ms)
