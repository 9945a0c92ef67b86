"""What ``Table.load``, ``table import`` and ``kv import`` share. Each of them chooses the three parts:

    a source ──Batch──▶ the conversion to the fields ──rows──▶ Spool ──rows──▶ a writer

The writer begins only when the spool has the whole source, so a flaw anywhere in the source changes nothing.
"""

import pickle
from collections.abc import Generator, Iterable, Iterator, Sequence
from contextlib import contextmanager, suppress
from tempfile import SpooledTemporaryFile
from typing import Any, NamedTuple

from flaredb import ClientOptions
from flaredb.client.interface import check_pair
from flaredb.client.tables.stored import Layout, Room, Row, StoredIndex
from flaredb.errors import CodecError, LimitError
from flaredb.model.limits import MIB

BYTES_IN_MEMORY = 4 * MIB
"""More rows go into a temporary file."""

KEYS_IN_MEMORY = 10_000
"""More keys go into a temporary SQLite database, which keeps 8 MB in memory and removes its own file."""

SMALL_ROW_BYTES = 1_024
"""The index entries of such a row cannot be too long for a key."""


class Batch(NamedTuple):
    """Consecutive rows of a source that have the same columns."""

    numbers: Sequence[int]
    """Of the rows: their lines in a text file, and otherwise their places, counted from 1."""

    columns: dict[str, list[Any]]
    where: str = ""
    """For the end of an error, such as the file of a folder."""

    origin: Any = None
    """Of Arrow data that FlareDB has made: its Origin."""


class Spool[T]:
    """Keeps converted rows in batches, and finds keys that occur twice, in bounded memory. Errors: OSError."""

    def __init__(self, batch_rows: int, batch_bytes: int, limits: ClientOptions) -> None:
        """A batch ends with the row that takes it to one of these sizes."""
        self._batch_rows, self._batch_bytes, self.limits = batch_rows, batch_bytes, limits
        self._file = SpooledTemporaryFile(BYTES_IN_MEMORY)  # noqa: SIM115
        self._filed = 0
        self._last: list[T] = []
        self._last_bytes = 0
        self._few: dict[bytes, Any] = {}
        self._few_bytes = 0
        self._many: Any = None
        self.rows = 0

    def add(self, rows: list[T], pairs: list[tuple[bytes, int]]) -> tuple[int, Exception] | None:
        """Append rows, given their keys and the sizes of their values. Returns the place and error of one too large."""
        key_max, write_max = self.limits.key_size_bytes_max, self.limits.write_size_bytes_max
        for at, (row, (key, size_bytes)) in enumerate(zip(rows, pairs, strict=True)):
            if len(key) > key_max or len(key) + size_bytes > write_max:
                try:
                    check_pair(key, bytes(size_bytes), self.limits)
                except LimitError as error:
                    return at, error
            if len(self._last) >= self._batch_rows or self._last_bytes >= self._batch_bytes:
                with _needing_room():
                    pickle.dump(self._last, self._file)
                self._filed, self._last, self._last_bytes = self._filed + 1, [], 0
            self._last.append(row)
            self._last_bytes += len(key) + size_bytes
        self.rows += len(rows)
        return None

    def __iter__(self) -> Iterator[list[T]]:
        with _needing_room():
            self._file.seek(0)
        for _ in range(self._filed):
            yield pickle.load(self._file)
        yield from [self._last] if self._last else []

    def claim(self, claims: list[tuple[bytes, Any]]) -> tuple[int, Any] | None:
        """Remember keys with their holders. Returns the place of the first that was taken, and its earlier holder."""
        if self._many is None:
            self._few_bytes += sum(len(holder) for _, holder in claims if type(holder) is bytes)
        if self._many is None and len(self._few) + len(claims) <= KEYS_IN_MEMORY and self._few_bytes <= BYTES_IN_MEMORY:
            for at, (key, holder) in enumerate(claims):
                if key in self._few:
                    return at, self._few[key]
                self._few[key] = holder
            return None
        with _needing_room():
            self._many = self._many or _temporary_keys(self._few)
            before = self._many.total_changes
            try:
                self._many.executemany("insert into keys values (?, ?)", claims)
            except self._many.IntegrityError:
                at = self._many.total_changes - before
                return at, self._many.execute("select holder from keys where key = ?", claims[at][:1]).fetchone()[0]
        return None

    def release(self, keys: Iterable[bytes]) -> dict[bytes, Any]:
        """Forget keys. Returns the holders of those that were claimed."""
        if self._many is None:
            return {key: self._few.pop(key) for key in keys if key in self._few}
        with _needing_room():
            found = {k: h for k in keys for (h,) in self._many.execute("select holder from keys where key = ?", (k,))}
            self._many.executemany("delete from keys where key = ?", zip(found))
        return found

    def claim_entries(
        self, layout: Layout, indexes: Iterable[StoredIndex], rows: list[tuple[bytes, Row, int]]
    ) -> tuple[int, Exception] | None:
        """Check rows, each with its key and size, against the indexes whose fields they have, and against earlier rows.

        Returns the place of one that is refused whatever the table has, and its error.
        """
        for index in indexes:
            is_unique, names = index.unique and index.ready, {column.name for column in index.columns}
            made: list[tuple[bytes, bytes, int]] = []
            for at, (key, row, size_bytes) in enumerate(rows):
                if (is_unique or index.is_nested or size_bytes > SMALL_ROW_BYTES) and names <= row.keys():
                    try:
                        entries = layout.entries(index, key, row, Room(self.limits.transaction_bytes_max))
                        made += [(*check_pair(entry, key, self.limits), at) for entry in entries]
                    except (CodecError, LimitError) as error:
                        return at, error
            if is_unique and (taken := self.claim([each[:2] for each in made])):
                entry, key, at = made[taken[0]]
                return at, layout.duplicate(index, entry, taken[1], key)
        return None

    def close(self) -> None:
        """Remove the temporary files."""
        if self._many is not None:
            self._many.close()
        with suppress(OSError):  # on a full disk it tries the failed write again, and closes the file all the same
            self._file.close()


@contextmanager
def _needing_room() -> Generator[None]:
    try:
        yield
    except Exception as error:  # Python may lack sqlite3, and so the class of its errors
        needs = "which needs room in TMPDIR and the module sqlite3"
        raise OSError(f"the rows are kept until the whole source is read, {needs}: {error}") from error


def _temporary_keys(first: dict[bytes, Any]) -> Any:
    import sqlite3

    database = sqlite3.connect("", check_same_thread=False)
    database.executescript("pragma cache_size = -8000; create table keys (key blob primary key, holder) without rowid")
    database.executemany("insert into keys values (?, ?)", first.items())
    return database
