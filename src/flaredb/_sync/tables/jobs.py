"""Generated from client/tables/aio_jobs.py by scripts/gen_sync_calls.py: change that file instead."""

from collections.abc import Callable, Iterator
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from inspect import iscoroutinefunction
from typing import Any, Generic, TypeVar, cast

import msgspec
from msgspec.structs import replace

from flaredb._sync.interface.calls import pause
from flaredb._sync.interface.transactions import Snapshot, Transaction
from flaredb._sync.tables.definition import lower_version, store_definition
from flaredb._sync.tables.originals import originals_of, restore_rows
from flaredb._sync.tables.rows import Rows
from flaredb._sync.tables.source import Source
from flaredb._sync.tables.trial import Purpose, Trial
from flaredb.client.interface import ScanSpec, Timeout, client_of
from flaredb.client.tables.contract import wider_fields
from flaredb.client.tables.declaration import Declaration
from flaredb.client.tables.defaults import with_stored_defaults
from flaredb.client.tables.fields import with_class
from flaredb.client.tables.nested import with_record_values
from flaredb.client.tables.old_class import converted
from flaredb.client.tables.records import RecordType
from flaredb.client.tables.results import Progress
from flaredb.client.tables.stored import (
    OWN_REWRITE,
    Definition,
    Job,
    Row,
    StoredIndex,
    prefix_range,
    shown_key,
    version_of,
)
from flaredb.errors import (
    CodecError,
    KeyExistsError,
    KeyTooLargeError,
    TableError,
    TransactionTooLargeError,
    UniqueError,
)
from flaredb.model.limits import MIB
from flaredb.tuples import unpack

R = TypeVar("R")


BATCH_ROWS = 200
BUILD_ROWS = 1_000
BATCH_BYTES = 2 * MIB
"""A batch ends with the row that takes it to this size."""

SAMPLE_ROWS = 100
"""So many rows show ``build_indexes`` the zones of times, and the fields that the class computes."""

MOVED_ROWS_MAX = 10_000
"""So many rows can join a batch because they have the new keys of its rows."""

FOLLOW_MS = 500
"""After so long without another program's progress, this one goes on with a job."""

LONG_CALL_S = 600
"""The timeout of a delete or rollback that covers a whole table."""


@dataclass
class _Batch(Generic[R]):
    """The rows of [begin, job.start), read and, except in a build, locked."""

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

    # ------------------------------------------------------------ versions

    def roll_back(self, version: int, timeout: Timeout) -> bool:
        """Lower the table's version. This needs no class."""
        work, limit = partial(lower_version, self._layout, version), LONG_CALL_S if timeout is None else timeout
        self._undo_builds(version, limit)
        is_lowered = self._db.run_transaction(work, isolation="serializable", timeout=limit)
        self._sweep(timeout)
        return is_lowered

    def _undo_builds(self, version: int, timeout: Timeout) -> None:
        """Restore the rows that have a later version. Nothing changes unless all of them have their originals."""
        layout, resets, is_needed = self._layout, set[int](), False

        def restore(keys: list[bytes]) -> None:
            try:
                work = partial(restore_rows, layout, version, keys, resets)
                self._db.run_transaction(work, isolation="snapshot", timeout=timeout)
            except TransactionTooLargeError:
                if len(keys) == 1:
                    raise
                restore(keys[: len(keys) // 2])
                restore(keys[len(keys) // 2 :])

        with self._db.snapshot(timeout=timeout) as moment:
            if (data := moment.get(layout.definition)) is None or layout.parse(data).version <= version:
                return
            for rows in self._later_rows(moment, version):
                is_needed = bool(originals_of(moment, layout, version, rows))
            if is_needed:
                for rows in self._later_rows(moment, version):
                    restore(list(rows))

    def _later_rows(self, moment: Snapshot, version: int) -> Iterator[dict[bytes, bytes]]:
        """Iterate over batches of the stored rows that have a later version."""
        job, is_full = Job(), True
        while is_full:
            found, is_full = self._next_rows(moment, job, BUILD_ROWS)
            job.start = max(found, default=b"") + b"\x00"
            if later := {key: data for key, data in found.items() if version_of(data) > version}:
                yield later

    def redefine(self) -> None:
        """Store this program's fields and upgrades in place of others, if all rows fit them."""
        self._db.run_transaction(partial(self._opened, purpose="redefine"), isolation="serializable")
        self.build_indexes()

    def _survey(self, names: list[bytes]) -> tuple[list[bytes | None], dict[bytes, bytes]]:
        """The values of these keys, and the first rows if they can tell more than the annotations of the class.

        That is one request if the table lies in one region. Pre: each key is the definition, or follows ``retired``.
        """
        layout = self._layout
        if not any(field.validated or field.type == "datetime" for field in self._declared.fields):
            return self._db.get_many(names), {}
        spec = ScanSpec(layout.retired, layout.rows_end, limit=SAMPLE_ROWS)
        if answer := self._db._first_rows(spec, layout.definition, client_of(self._db)._core.deadline(None)):
            found = dict(cast("list[tuple[bytes, bytes]]", answer.pairs))
            rows = {name[len(layout.rows) :]: data for name, data in found.items() if name > layout.rows}
            if rows or len(found) < SAMPLE_ROWS:
                return [answer.extra_value if name == layout.definition else found.get(name) for name in names], rows
        with self._db.snapshot() as moment:
            return moment.get_many(names), (self._next_rows(moment, Job(), SAMPLE_ROWS))[0]

    def _sample(self, found: dict[bytes, bytes]) -> list[Row]:
        """Stored rows as the class reads them."""
        declared, rows = self._declared, []
        for key, data in found.items():
            with suppress(CodecError):
                row = declared.upgraded(key, *self._layout.versioned_row(key, data))
                rows.append(row | declared.as_written(row, declared.record(key, msgspec.json.encode(row))))
        return rows

    # ------------------------------------------------------------ indexes

    def build_indexes(self) -> None:
        """Add and fill the declared indexes, and those that an upgrade has reset, one after the other."""
        declared, layout = self._declared, self._layout
        own_rewrite = layout.below("rewrite", OWN_REWRITE)
        (data, *jobs), first_rows = self._survey([layout.definition, own_rewrite, layout.retired])
        sample = self._sample(first_rows)

        def described(definition: Definition) -> Definition:
            declared.check_types(definition)
            new = declared.with_fields(definition, sample, replaces=True)
            wider = wider_fields(definition, declared.fields)  # rows may need them
            return replace(new, fields=tuple(wider.get(each.name, each) for each in new.fields))

        def unbuilt(definition: Definition) -> dict[str, StoredIndex | None]:
            stored = {index.name: index for index in definition.indexes if index.rebuilding}
            wanted = stored | {name: declared.stored_index(definition, name) for name in declared.indexes}
            return {name: index for name, index in wanted.items() if index is None or not index.ready}

        def describe(txn: Transaction) -> Definition:
            rows = self._opened(txn)
            rows.redefine(described(rows.definition))
            return rows.definition

        is_described = data is not None and described(declared.definition(data)) == layout.parse(data)
        if is_described and not unbuilt(declared.definition(data)) and not any(map(_is_unfinished, jobs)):
            return
        for name, index in unbuilt(self._db.run_transaction(describe)).items():
            self._build(name, index)
        if _is_unfinished(self._db.get(own_rewrite)):
            self.rewrite(OWN_REWRITE, _unchanged, None)
        self._sweep()

    def _opened(self, txn: Transaction, purpose: Purpose = "build") -> Rows[R]:
        rows = Rows(txn, self._declared)
        rows.read((), purpose)
        if rows.needs_rewrite and purpose != "rewrite":
            txn.put(self._layout.below("rewrite", OWN_REWRITE), msgspec.json.encode(Job()))
        return rows

    def _build(self, name: str, stored: StoredIndex | None) -> None:
        declared, layout = self._declared, self._layout

        def add(txn: Transaction) -> StoredIndex:
            definition = (self._opened(txn)).definition
            index = declared.stored_index(definition, name)
            if index is None:
                index = replace(declared.indexes[name], version=txn.start_ts, ready=False)
                constant = {column.name for column in index.columns if column.default is not msgspec.UNSET}
                index = with_stored_defaults(index, tuple(each for each in definition.fields if each.name in constant))
                txn.put(layout.definition, definition.encoded_with(name, index))
                txn.put(layout.below("build", name), msgspec.json.encode(Job()))
            return index

        def step(batch: _Batch[R]) -> None:
            rows = batch.rows
            now = rows.definition.index(name)
            if now is None or now.version != index.version:
                raise TableError(f"index {name!r} of table {layout.name!r} was dropped while it was built")
            if now.ready:  # by another program
                batch.job.start, batch.job.rows = batch.job.end, self._rows_done
                return
            self._fill_in(rows, index)
            rows.keeps_originals = True
            rows.write(now)
            if batch.job.is_done:
                done = replace(rows.definition.index(name) or now, ready=True, rebuilding=False)
                batch.txn.put(layout.definition, rows.definition.encoded_with(name, done))

        if stored is None:
            index = self._db.run_transaction(add)
        else:
            index = stored
        try:
            if not index.ready:
                self._run(name, "build", step)
        except (UniqueError, CodecError, KeyTooLargeError) as error:
            if index.rebuilding:  # programs rely on it
                advice = "correct the upgrade, or drop the index, correct the rows and build it"
                error.args = (f"index {name!r} cannot be built again; {advice}: {error}",)
                raise
            self.drop_index(name, index.version)  # or it would go on refusing writes
            error.args = (f"index {name!r} cannot be built, and was dropped again: {error}",)
            raise

    def _fill_in(self, rows: Rows[R], index: StoredIndex) -> None:
        """Give the rows the values that their records have in the fields of an index."""
        declared, whole = self._declared, None
        names = [c.name for c in index.columns if not c.path and all(c.name != each.name for each in declared.key)]
        for key, change in rows.changes.items():
            if change.old is None or change.error is not None:
                continue
            if (
                (lacks := any(name not in change.old for name in names))
                or declared.records.has_hooks
                or index.is_nested
            ):
                try:
                    whole = declared.records.row(declared.record(key, msgspec.json.encode(change.old)))
                except CodecError:
                    if lacks:
                        raise
                    continue
                declared.check_nested(key, whole)
                change.new = change.old | {name: whole[name] for name in names if name in whole}
                change.new = with_record_values(declared.records, index, change.new, whole)
        if whole is not None:
            rows.note_derived(whole)

    def drop_index(self, name: str, version: int | None = None) -> bool:
        """Remove an index, or only this version of it."""
        layout = self._layout

        def remove(txn: Transaction) -> bool:
            data = txn.get(layout.definition)
            index = None if data is None else layout.parse(data).index(name)
            if data is None or index is None or (version is not None and (index.ready or index.version != version)):
                return False
            self._declared.check_version(layout.parse(data).version)
            txn.join().use_reserve()
            old = layout.parse(data)
            store_definition(txn, layout, old, layout.parse(old.encoded_with(name, None)))
            return True

        was_there = self._db.run_transaction(remove)
        self._sweep()
        return was_there

    def _sweep(self, timeout: Timeout = None) -> None:
        """Delete the entries of dropped indexes. Nobody can write them any more, and no version is used again."""
        layout = self._layout
        prefix, end = prefix_range(layout.below("index"))
        with self._db.snapshot(timeout=timeout) as moment:
            data, retired = moment.get_many([layout.definition, layout.retired])
            kept = {layout.entries_of(index) for index in layout.parse(data).indexes} if data else set()
            start, dropped = prefix, []
            while found := [name[len(prefix) :] for name in moment.scan(start, end, keys_only=True, limit=1)]:
                low, start = prefix_range(layout.below("index", *unpack(found[0])[:2]))
                dropped += [(low, start)] * (low not in kept)
        for low, high in dropped:
            try:
                self._db.delete_range(low, high, timeout=LONG_CALL_S if timeout is None else timeout)
            except TransactionTooLargeError:  # where stores cannot delete a range as a whole
                self._db.delete_range(low, high, in_batches=True, timeout=timeout)

        def finish(txn: Transaction) -> None:
            if txn.get(layout.definition) == data:  # or another index may have been dropped
                txn.delete(layout.retired)

        if retired is not None:
            self._db.run_transaction(finish, timeout=timeout)

    # ------------------------------------------------------------ rows

    def rewrite(self, name: str, change: Callable[[Any], R] | None, source: RecordType[Any] | None) -> int:
        """Change each row once. One that moves to a key which the job has yet to reach gets a mark."""
        declared, marks = self._declared, self._layout.below("moved", name)
        job_key = self._layout.below("rewrite", name)
        if change is None and (version := declared.versions.current) > 1:  # each version has its own upgrades to save
            job_key, marks = self._layout.below("rewrite", name, version), self._layout.below("moved", (name, version))
        is_own, change = change is _unchanged, _unchanged if change is None else change
        convert: Callable[[bytes, Row], tuple[Row, R] | None] = partial(declared.changed, change)
        if declared.versions.current > 1:  # or the first batch would miss rows that older programs add meanwhile
            self._try_upgrades(job_key)
            self._db.run_transaction(partial(self._opened, purpose="rewrite"))
        if source is not None:
            convert = partial(converted, declared, source, change)
            self._try_out(name, convert)

        def step(batch: _Batch[R]) -> None:
            txn, job, rows = batch.txn, batch.job, batch.rows
            found = txn.scan(marks + batch.begin, marks + job.start, keys_only=True)
            passed = list(found)
            job.rows -= len(rows.changes)
            for mark in passed:
                rows.changes.pop(mark[len(marks) :], None)
            made = rows.update(convert, partial(self._rows_in_the_way, batch, marks, set()), source is not None)
            job.rows += len(made)
            if made and source is not None:
                new = with_class(rows.definition, declared.fields, replaces=True)
                own = {field.name: field.encodings for field in declared.fields}
                fields = tuple(replace(each, encodings=own.get(each.name, each.encodings)) for each in new.fields)
                rows.redefine(replace(new, fields=fields))
            rows.is_rewrite, rows.converts, rows.keeps_originals = True, source is not None, is_own
            rows.write()
            if rows.definition.version > 1 and not rows.keeps_originals:  # also those of rows that stay as they are
                originals = self._layout.originals
                txn.delete_range(originals + batch.begin, originals + (Job().end if job.is_done else job.start))
            txn.delete_many(passed)
            txn.put_many({marks + key: b"" for key in made if job.start <= key < job.end})
            if job.is_done and source is not None:
                rows.redefine(replace(rows.definition, fields=declared.fields))

        return (self._run(name, "rewrite", step, job_key=job_key)).rows

    def _try_upgrades(self, job_key: bytes) -> None:
        """A function of the whole row can drop values, and may not be the one that was tried when the version rose."""
        declared = self._declared
        if any(upgrade.whole for upgrade in declared.versions.declared.values()):
            with self._db.snapshot() as moment:
                job, data = moment.get_many([job_key, self._layout.definition])
                if job is None and data and (stored := self._layout.parse(data)).version == declared.versions.current:
                    Trial(moment, declared, stored, declared.definition(data), "rewrite").run(moment)

    def _try_out(self, name: str, convert: Callable[[bytes, Row], object]) -> None:
        """Convert all rows without writing, so that a refusal does not leave some of them converted."""
        layout = self._layout
        with self._db.snapshot() as moment:
            job, definition = moment.get_many([layout.below("rewrite", name), layout.definition])
            self._declared.definition(definition)
            if job is None:
                for stored_key, data in moment.scan(*prefix_range(layout.rows)):
                    key = stored_key[len(layout.rows) :]
                    convert(key, layout.row(key, data))

    def _rows_in_the_way(self, batch: _Batch[R], marks: bytes, joined: set[bytes], taken: list[bytes]) -> list[bytes]:
        """The rows at these keys that the rewrite has yet to change, which it must now do in this batch.

        Rows behind them come along, ever more, since they are likely to be in the way of those.
        """
        txn, job = batch.txn, batch.job
        if not (keys := [key for key in taken if job.start <= key < job.end and key not in joined]):
            return []
        if len(joined) >= MOVED_ROWS_MAX:
            raise KeyExistsError(
                f"in table {self._layout.name!r}, more than {MOVED_ROWS_MAX:,} rows would each take the key of the "
                f"next, such as {shown_key(keys[0])}: move them to unused keys first, and back in a second rewrite",
                key=self._layout.rows + keys[0],
            )
        if joined:
            keys += self._keys(txn, Job(max(keys), job.end), min(len(joined), MOVED_ROWS_MAX - len(joined)) + 1)
        keys = sorted(set(keys) - joined)
        joined.update(keys)
        marked = txn.get_many([marks + key for key in keys])
        return [key for key, mark in zip(keys, marked, strict=True) if mark is None]

    def drop(self, timeout: Timeout) -> None:
        """Remove everything in one transaction. Where that is too large, the rows go first, in batches."""

        def step(batch: _Batch[R]) -> None:
            for change in batch.rows.changes.values():
                change.new = None
            batch.rows.write()

        data = self._db.get(self._layout.definition, timeout=timeout)
        try:
            version = 1 if data is None else self._layout.parse(data).version
        except TableError:  # a table with a damaged definition can still be dropped
            version = 1
        self._declared.check_version(version)
        limit = LONG_CALL_S if timeout is None else timeout
        try:
            self._db.delete_range(*prefix_range(self._layout.table_prefix), timeout=limit)
        except TransactionTooLargeError:
            self._run("rows", "drop", step, timeout)
            self._sweep(timeout)
            self._db.delete_range(*prefix_range(self._layout.table_prefix), timeout=limit)

    # ------------------------------------------------------------ batches

    def _run(
        self,
        name: str,
        kind: str,
        step: Callable[[_Batch[R]], None],
        timeout: Timeout = None,
        job_key: bytes | None = None,
    ) -> Job:
        """Call ``step`` for batch after batch, until the job is done. One that was done before reports no rows."""
        layout, size, attempts, total, is_begun = self._layout, self._batch, 0, None, False
        job_key = job_key or layout.below(kind, name)
        seen: Job | None = None
        table_id: int | None = None

        def one_batch(txn: Transaction) -> tuple[Job, bool]:
            """Returns the job, and whether another program has advanced it."""
            nonlocal size, attempts, seen, table_id
            data, stored = txn.get_many([job_key, layout.definition])
            found_id = None if stored is None else layout.parse(stored).id
            if table_id is None:
                table_id = found_id
            # A drop also takes the position of a rewrite.
            elif kind != "drop" and (found_id != table_id or (kind == "rewrite" and is_begun and not data)):
                raise TableError(f"table {layout.name!r} was dropped during the {kind} of {name!r}")
            job = Job() if data is None else msgspec.json.decode(data, type=Job)
            if data is not None and seen not in (None, job):
                return job, True
            if kind == "rewrite" and job.is_done and seen is None:
                self._declared.definition(stored)
                return job, True
            if attempts:  # fewer rows meet fewer writers
                size = max(1, size // 2)
            attempts, seen = attempts + 1, replace(job)
            if job.end == Job().end:  # so that it ends, however fast rows are added
                last = self._keys(txn, job, 1, reverse=True)
                job.end = last[0] + b"\x00" if last else b""
            found, is_full = ({}, False) if job.is_done else self._next_rows(txn, job, size)
            keys = list(found)
            rows = Rows(txn, self._declared)
            rows.locks_rows = kind != "build"
            rows.read(keys)
            begin, job.start = job.start, keys[-1] + b"\x00" if is_full else job.end
            job.rows += len(keys)
            step(_Batch(txn, job, begin, rows))
            if job.is_done and kind != "rewrite":
                txn.delete(job_key)
            else:
                txn.put(job_key, msgspec.json.encode(job))
            return job, False

        while True:
            try:
                # Rows or entries are locked, and rows that are inserted meanwhile do not count. Pessimistic locks
                # would stop writers for much longer after a kill.
                job, is_followed = self._db.run_transaction(one_batch, isolation="snapshot", timeout=timeout)
            except TransactionTooLargeError:
                if size == 1:
                    raise
                continue
            if seen is None:
                return replace(job, rows=0)
            size, attempts = min(self._batch, size * 2 if attempts == 1 else size), 0
            self._rows_done, seen, is_begun = job.rows, job, True
            if self._progress is not None:
                if total is None and not job.is_done:
                    left = self._db.count(layout.rows + job.start, layout.rows + job.end)
                    total = job.rows + left
                self._progress(Progress(name, job.rows, job.rows if job.is_done else max(total or 0, job.rows)))
            if job.is_done:
                return job
            if is_followed:
                pause(self._db, FOLLOW_MS, LONG_CALL_S)

    def _next_rows(self, reader: Transaction | Snapshot, job: Job, limit: int) -> tuple[dict[bytes, bytes], bool]:
        """The stored rows of a batch by their keys, and whether more may follow."""
        prefix, found, size_bytes = self._layout.rows, {}, 0
        for name, data in reader.scan(prefix + job.start, prefix + job.end, limit=limit):
            found[name[len(prefix) :]] = data
            if (size_bytes := size_bytes + len(data)) >= BATCH_BYTES:
                return found, True
        return found, len(found) == limit

    def _keys(self, txn: Transaction, job: Job, limit: int, reverse: bool = False) -> list[bytes]:
        rows = self._layout.rows
        names = txn.scan(rows + job.start, rows + job.end, keys_only=True, reverse=reverse, limit=limit)
        return [name[len(rows) :] for name in names]


def _unchanged(record: Any) -> Any:
    return record


def _is_unfinished(job: bytes | None) -> bool:
    return job is not None and not msgspec.json.decode(job, type=Job).is_done
