"""The ordered key-value engine under a store: Protocols, column families, errors and the durability contract.

Contract, held by every implementation and checked by `tests/engine/contract.py`:

1. Keys and values are bytes; keys order as unsigned bytes. The empty key and the empty value are legal.
   A key is at most `KEY_SIZE_BYTES_MAX` long; a longer one is refused by `ValueError` when it is put.
2. `Engine.write` applies a batch as a whole, over all column families, and later reads see it at once.
3. A written batch is *not* durable until a `sync` that began after the write has returned. A power cut keeps
   everything synced plus some prefix of the unsynced batches, in write order, never part of a batch.
   So does the end of a killed process. After opening, everything found is durable.
4. A read, a scan and a snapshot see the state at the moment of the call, whatever is written later.
5. One thread owns the engine: it alone writes, takes snapshots and closes. `sync` and `purge` may each run in one
   other thread at the same time. A snapshot may be handed to one other thread, which alone reads and closes it.
   Any threads may call `multi_get` before `close` begins; they may see a part of a batch.
6. After one failed `write` or `sync` the outcome of everything unsynced is unknown. The engine then refuses
   every call with `EngineFailed`, or with `EngineCorrupted` if damaged data was the cause (a compaction met it);
   the process must stop and never retry (a retried fsync can report success for data that the kernel has dropped).
"""

from collections.abc import Iterator, Sequence
from math import inf
from types import TracebackType
from typing import ClassVar, Final, Protocol, Self

from flaredb.model.commands import DATA_CFS
from flaredb.model.exits import EXIT_ENGINE_FAILED, EXIT_STATE_CORRUPT
from flaredb.model.space import DiskSpace
from flaredb.support.lazy_dataclasses import dataclass

CF_DEFAULT: Final = "default"
CF_LOCK: Final = "lock"
CF_WRITE: Final = "write"
CF_EXPIRY: Final = "expiry"
CF_RAFT: Final = "raft"
CF_META: Final = "meta"
ALL_CFS: Final = (*DATA_CFS, CF_RAFT, CF_META)

KEY_SIZE_BYTES_MAX: Final = 16 * 1024
"""Longest key in bytes. Keys of clients have at most 8 KiB; memcomparable encoding and a timestamp add an eighth."""


class EngineError(Exception):
    """Anything an engine raises on purpose, except `ValueError` for arguments outside the contract."""

    exit_status: ClassVar[int] = EXIT_ENGINE_FAILED
    """Exit status of a process that meets this error while it serves."""


class EngineCorrupted(EngineError):
    """Stored bytes fail their checks, or files are missing."""

    exit_status: ClassVar[int] = EXIT_STATE_CORRUPT


class BadBlock(EngineCorrupted):
    """A read has met damage. Only that read fails: the engine goes on, and returns no older row in its place."""


class BadTable(BadBlock):
    """Opening the engine has met such damage in a table file."""


class EngineLocked(EngineError):
    """Another process (or another engine of this one) has the directory open. The message names the path."""


class EngineClosed(EngineError):
    """The engine or the snapshot was closed, or the engine has crashed (simulated)."""


class EngineFailed(EngineError):
    """A write or a sync failed, now or earlier. The process must stop; never retry (contract, 6)."""


ScanPlace = tuple[bytes, bool]
"""How far a scan has come, and whether it descends."""


class TooManyDeleted(Exception):
    """A scan met more consecutive deleted rows than it may skip. `Engine.purge` of the range removes them."""

    def __init__(self, place: ScanPlace | None = None) -> None:
        super().__init__()
        self.place = place


@dataclass(frozen=True, slots=True)
class Pressure:
    """Backlog of an engine: flushes and compactions that are still to be done."""

    unflushed_memtables: int = 0
    """Full memtables that wait for their flush; the highest number of any column family."""

    level0_files: int = 0
    """Table files on level 0 that one read may have to search; the highest number of any column family."""

    pending_compaction_bytes: int = 0
    """Bytes that compactions still have to rewrite, in all column families."""


class WriteBatch(Protocol):
    """Operations that take effect together, in the order they were added.

    Writing a batch empties it; it can then be filled again. Belongs to the engine whose `batch()` made it.
    An unknown column family raises `ValueError`.
    """

    def put(self, cf: str, key: bytes, value: bytes) -> None:
        """Set `key`. Errors: ValueError for a key over `KEY_SIZE_BYTES_MAX`."""
        ...

    def delete(self, cf: str, key: bytes) -> None:
        """Remove `key`; removing a missing key is allowed."""
        ...

    def delete_range(self, cf: str, start: bytes, end: bytes | None) -> None:
        """Remove every key in [start, end), earlier puts of this batch included.

        `end` None means to the end of the column family; a range with start >= end adds no operation.
        The cost does not depend on the number of rows, but each range slows later scans across it. Delete a few
        known keys one by one instead.
        """
        ...

    def __len__(self) -> int:
        """Number of operations; a range counts as one."""
        ...

    @property
    def size_bytes(self) -> int:
        """Approximate size in bytes of keys and values, as a write-ahead log would hold them."""
        ...

    def clear(self) -> None:
        """Remove all operations."""
        ...


class BulkLoad(Protocol):
    """Loads many rows at once into ranges that hold no row, without the log and the memtables.

    Much cheaper than batches for many rows, more expensive for few. A load that is not finished changes nothing; the
    next start removes its files. An unknown column family raises `ValueError`.
    """

    def add(self, cf: str, rows: Sequence[tuple[bytes, bytes]]) -> None:
        """Add rows in ascending order of keys, also from call to call; one column family after the other.

        Errors: EngineFailed, after which every call of the engine raises it.
        """
        ...

    def prepare(self) -> None:
        """Begin the flushes that `finish` would wait for, because the range was deleted after rows were added."""
        ...

    def finish(self, size_bytes: float = inf) -> bool:
        """Make the rows so far visible, or the first ``size_bytes`` of them and a few more. False if some are left.

        More rows may follow. It blocks until these, and every earlier batch, are durable.
        A crash during the call leaves any part of the rows. Pre: in each column family, the engine has no row between
        the first and the last key added. Errors: EngineFailed, after which every call of the engine raises it.
        """
        ...

    def abandon(self) -> None:
        """Drop the rows that are not visible yet. It may be called twice."""
        ...


class Reader(Protocol):
    """Reads. An unknown column family raises `ValueError`."""

    def get(self, cf: str, key: bytes) -> bytes | None:
        """The value, or None for a missing key (an empty value is b"")."""
        ...

    def multi_get(self, cf: str, keys: Sequence[bytes]) -> list[bytes | None]:
        """The values in the order of `keys`, which may repeat."""
        ...

    def scan(
        self,
        cf: str,
        start: bytes,
        end: bytes | None,
        *,
        reverse: bool = False,
        limit: int | None = None,
        keys_only: bool = False,
        deleted_max: int | None = None,
        ahead_bytes: int = 0,
    ) -> Iterator[tuple[bytes, bytes]]:
        """Rows (key, value) of [start, end), ascending, or the same set descending when `reverse`.

        `end` None means no upper bound. At most `limit` rows. With `keys_only` every value is b"".
        With `deleted_max` the call and the iterator raise TooManyDeleted if they meet more consecutive deleted rows
        than that; without it they may take long. An engine may ignore it if deleted rows cost it nothing.
        Rows under a range deletion do not count. RocksDB skips them at once, except within the deletion's own memtable,
        or in a file that was compacted while a snapshot kept them. It rewrites that file after the snapshot.
        `ahead_bytes` says how much to read from a file at once; with 0 the engine begins small. It may ignore that.
        The scan shows the state at the moment of this call. Pass a limit if one is known, because an engine may read
        ahead. Finish or drop the iterator before the engine is closed; advancing it later raises `EngineClosed`.
        """
        ...


class Snapshot(Reader, Protocol):
    """A consistent view of all column families, until it is closed."""

    def close(self) -> None:
        """Release the memory and files that it pins; closing twice is allowed."""
        ...

    def __enter__(self) -> Self: ...

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None: ...


class RangeReader(Protocol):
    """A consistent view of one range, whose rows can be read once and in order. Cheaper than scans.

    It may be handed to one other thread, which alone reads and closes it. An unknown column family raises `ValueError`.
    """

    def take(self, cf: str, count: int) -> list[tuple[bytes, bytes]]:
        """The next rows (key, value) of a column family, ascending; fewer than `count` only at the end of the range.

        Errors: EngineCorrupted; EngineClosed once this reader or the engine is closed.
        """
        ...

    def close(self) -> None:
        """Release the memory and files that it pins; closing twice is allowed."""
        ...


class Engine(Reader, Protocol):
    """An ordered key-value engine with the column families `ALL_CFS`. The module states the contract."""

    def scan_each(
        self, cf: str, ranges: Sequence[tuple[bytes, bytes]], reverse: bool, limit: int, deleted_max: int
    ) -> list[list[tuple[bytes, bytes]]]:
        """What `scan` returns for each of several ascending ranges, by one iterator. Pre: `limit` is at least 1.

        Errors: those of `scan`, also for deleted rows and bad blocks beside the ranges.
        """
        ...

    @property
    def path(self) -> str:
        """Directory of the data; a made-up name for an engine in memory."""
        ...

    def batch(self) -> WriteBatch:
        """A new, empty batch for this engine."""
        ...

    def write(self, batch: WriteBatch) -> None:
        """Apply the batch at once and as a whole, not durable until `sync`. Empties the batch.

        Errors: EngineFailed, after which every call raises it. It is unknown then whether the batch survives.
        """
        ...

    def bulk_load(self) -> BulkLoad:
        """A new, empty load into this engine. The engine's owner uses it; finish or abandon it before the next."""
        ...

    def sync(self) -> None:
        """Return only when every batch written before this call is durable. Blocks; releases the interpreter.

        Errors: EngineFailed, after which every call raises it.
        """
        ...

    def snapshot(self, deleted_max: int | None = None, *, fills_cache: bool = True) -> Snapshot:
        """A view of the current state of all column families. Close it soon: it pins memory and files.

        `deleted_max` applies to all its scans, whose own `deleted_max` is ignored. Without `fills_cache`, what they
        read is not kept in memory.
        """
        ...

    def range_reader(self, start: bytes, end: bytes | None) -> RangeReader:
        """A view of the current rows of [start, end) in all families. Close it soon: it pins memory and files."""
        ...

    def purge(self, cf: str, start: bytes, end: bytes | None) -> None:
        """Remove deleted rows of [start, end) from the files, so that scans need not skip them. No row changes.

        Blocks, for seconds if the range holds much; releases the interpreter. Deleted rows that an open snapshot still
        shows may stay. Errors: EngineFailed, EngineClosed.
        """
        ...

    def approximate_size_bytes(self, cf: str, start: bytes, end: bytes | None) -> int:
        """Estimated bytes stored in [start, end). Good for comparing regions, not for accounting."""
        ...

    def stats(self) -> dict[str, int]:
        """Numbers for flow control and status: `STATS_KEYS`."""
        ...

    def pressure(self) -> Pressure:
        """The backlog of flushes and compactions; cheap enough to call several times per second."""
        ...

    def space(self) -> DiskSpace:
        """Look at the disk, and adapt to what is left of it; cheap enough to call several times per second."""
        ...

    def make_room(self, size_bytes: int = 0) -> bool:
        """Get room for the next sync and so many bytes more. False: there is none now, and a sync might fail."""
        ...

    def range_to_purge(self, cf: str, start: bytes, end: bytes | None, place: ScanPlace) -> tuple[bytes, bytes | None]:
        """The part of a range that a scan is about to read, and that a `purge` rewrites within about a second."""
        ...

    def make_room_to_purge(self, cf: str, start: bytes, end: bytes | None) -> bool:
        """Get room for a `purge`. False: there is none, and scans ignore `deleted_max` for a while."""
        ...

    def close(self) -> None:
        """Release the directory. Open snapshots are closed. Closing twice is allowed. Implies no sync.

        Errors: EngineFailed if the last flush fails and no earlier call has failed. Even then the directory is
        released, and everything synced is safe.
        """
        ...


STATS_KEYS: Final = (
    "wal_bytes",
    "sst_bytes",
    "memtable_bytes",
    "pending_compaction_bytes",
    "level0_files_max",
    "running_compactions",
)
"""Keys of `Engine.stats`. `level0_files_max` is the largest count of any column family."""
