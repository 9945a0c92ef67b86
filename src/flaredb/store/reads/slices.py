"""Long reads in slices that take about a millisecond each, whatever the size of the rows."""

import sys
from collections.abc import Generator, Mapping
from typing import Any

from flaredb.engine.base import KEY_SIZE_BYTES_MAX, Engine
from flaredb.model.commands import (
    DATA_CFS,
    BatchGet,
    BatchScan,
    Checksum,
    ChecksumResult,
    Command,
    Request,
    Scan,
    TxnRead,
)
from flaredb.model.errors import AnswerTooLarge
from flaredb.model.ids import RegionId
from flaredb.model.limits import KIB
from flaredb.model.pages import has_only_values, rows_in_page, size_of_rows
from flaredb.model.region import Region
from flaredb.store.config import StoreConfig
from flaredb.store.expiry.rows import is_expired, without_expired
from flaredb.store.reads.engine_view import DELETED_MAX, EngineView
from flaredb.store.reads.skipping import SkippingView
from flaredb.store.reads.sparse_ranges import SparseRanges
from flaredb.store.replicas.peer import Peer, Replica
from flaredb.txn.answers import Abort, PairsAnswer
from flaredb.txn.commands import CountKeys, EstimateSize, KvScan, RangeQuery, ScanLock
from flaredb.txn.range_records import RangeRecords
from flaredb.txn.range_view import for_readers
from flaredb.txn.reads import QuickStep, encoded_bounds, judged_at, read_slices
from flaredb.wire.crc64 import crc64_xz

Row = tuple[bytes, bytes]
Rows = list[Row]

SLICE_BYTES = 128 * KIB
"""Size of a slice: the bytes of its keys and values, plus a fixed cost per row (StoreConfig.scan_slice_rows)."""

STEP_BYTES = 4 * SLICE_BYTES
"""How much the reads of one step may take together. The last of them may exceed it."""

PACKED_BYTES_MAX, PACKED_ROW_BYTES_MAX = 1_536 * KIB, 16 * KIB
"""Larger responses are not packed, and larger values are sent without a copy (server/kv/long_answers.py)."""

ROOM_POLL_MS = 10
"""How often to check whether clients have read their answers, while reads wait for that."""

GET_BYTES = 512
"""Cost of looking up a key, in addition to its bytes."""

SCAN_BYTES = 8 * KIB
"""Cost of starting a scan, in bytes."""

QUICK_ROW_BYTES = 128
"""The cost of a row in a QuickStep, unless half of its size is more."""

KEYS_PER_GET = 8
"""How many keys of a batch are looked up at once, if their values are short. More would not be faster."""

_NOT_THE_LAST_REGION = (
    "a reverse scan without an upper bound must begin in the last region, or it skips rows; client-go begins in the "
    "first one: give IterReverse an upper bound"
)

PAGE_ROWS_MIN, PAGE_ROWS_MAX = 64, 512
"""Rows that a scan looks up at once to see whether they have expired. After expired rows it reads at least the first
number, however few it still needs."""

_ABOVE_EVERY_KEY = b"\xff" * (KEY_SIZE_BYTES_MAX + 1)


class ReadJob:
    """A read of many rows under way. ``slices`` yields after every slice and returns the result.

    Errors of a slice: AnswerTooLarge, TooManyDeleted.
    """

    __slots__ = (
        "_config",
        "_engine",
        "_replicas",
        "_sparse",
        "_wall_ms",
        "engine_view",
        "is_new",
        "is_single_scan",
        "left_bytes",
        "number",
        "peer",
        "region",
        "request",
        "result",
        "row_bytes",
        "rows",
        "size_bytes",
        "slices",
    )

    def __init__(
        self,
        engine: Engine,
        config: StoreConfig,
        sparse: SparseRanges,
        replicas: Mapping[RegionId, Replica],
        peer: Peer,
        request: Request,
        wall_ms: int,
    ) -> None:
        """``wall_ms``: Unix time when the read began; rows that had expired by then are left out."""
        self._engine = engine
        self._config = config
        self._wall_ms = wall_ms if peer.stats.has_expiring else 0
        self._sparse, self._replicas = sparse, replicas
        self.row_bytes = max(SLICE_BYTES // config.scan_slice_rows, 1)
        self.request = request
        self.peer = peer
        self.region = peer.region
        """As it was when the read began."""
        self.engine_view = EngineView(engine, DELETED_MAX)
        self.is_single_scan = isinstance(request.command, Scan) and not self._wall_ms
        """True if one iterator reads everything. It is a snapshot itself."""
        self.is_new = True
        """True during the step in which the read began."""
        self.number = 0
        """Reads that take several steps are numbered in the order in which they began."""
        self.rows: Rows = []
        self.size_bytes = 0
        """Of keys and values that were read."""
        self.left_bytes = SLICE_BYTES
        """Of the slice under way."""
        self.result: Any = None
        """The answer, while it waits to leave."""
        self.slices = self._run(request.command)

    def close(self) -> None:
        """Release the iterator and the snapshot."""
        self.slices.close()
        self.engine_view.close()

    def _run(self, command: Command) -> Generator[None, None, Any]:
        if isinstance(command, Checksum):
            return (yield from self._checksum(command))
        if isinstance(command, TxnRead):
            answer = yield from self._read_versions(command)
            if command.packs and type(answer) is PairsAnswer and not answer.commit_ts:
                is_small = self.size_bytes < min(PACKED_BYTES_MAX, len(answer.pairs) * PACKED_ROW_BYTES_MAX)
                answer.is_packed = is_small and has_only_values(answer.pairs)
            return answer
        if isinstance(command, BatchGet):
            yield from self._batch_get(command)
        elif isinstance(command, Scan):
            yield from self._scan(command)
        else:
            assert isinstance(command, BatchScan)
            for scan in command.scans:
                yield from self._scan(scan)
        return self.rows

    def _read_versions(self, command: TxnRead) -> Generator[None, None, Any]:
        asked = command.command
        if isinstance(asked, KvScan) and asked.reverse and not asked.end_key and self.region.end_key:
            return PairsAnswer([], error=Abort(_NOT_THE_LAST_REGION))
        bounds = (self.region.start_key, self.region.end_key)
        view = scanned = None
        if isinstance(asked, KvScan | RangeQuery | ScanLock):
            ts, version = (0, 0) if isinstance(asked, ScanLock) else (judged_at(asked), asked.version)
            view = SkippingView(self._engine, self.engine_view, self._sparse, ts, self._present_records, version)
            scanned = asked.start_key, asked.end_key
        sample = None
        if isinstance(asked, EstimateSize):
            sample = self.peer.stats.sample.of_database(*encoded_bounds(asked.start_key, asked.end_key, bounds))
        slices = read_slices(
            asked, for_readers(view or self.engine_view, self.peer.range_records, asked), bounds, sample
        )
        while True:
            try:
                size_bytes = next(slices)
            except StopIteration as done:
                return done.value
            if not isinstance(asked, CountKeys | EstimateSize):  # which keep no rows
                self.size_bytes += size_bytes
            if type(size_bytes) is QuickStep:
                self.left_bytes -= max(size_bytes.rows * QUICK_ROW_BYTES, size_bytes // 2)
            else:
                work_bytes = SLICE_BYTES if view is None else SCAN_BYTES + 4 * size_bytes  # rows can be few and short
                self.left_bytes -= size_bytes + min(work_bytes, SLICE_BYTES // 2)
            if self.left_bytes <= 0:
                self._check_size()
                if view is not None and scanned is not None:
                    view.keep(*encoded_bounds(*scanned, bounds))
                yield

    def _present_records(self) -> RangeRecords | None:
        """Those of ``peer`` are outdated once its region has merged, moved or hibernated."""
        replica = self._replicas.get(self.region.id)
        return None if replica is None else replica.range_records

    def _scan(self, scan: Scan) -> Generator[None]:
        start, end = clip(self.region, scan.start, scan.end)
        engine_view, found, row_bytes, unread_bytes = self.engine_view, self.rows, self.row_bytes, -1
        self.left_bytes -= SCAN_BYTES
        if self.left_bytes <= 0:
            yield
        if self._wall_ms and not scan.cf:
            yield from self._scan_live(scan, start, end)
            return
        page_bytes = scan.page_bytes or sys.maxsize
        for row in engine_view.scan(
            DATA_CFS[scan.cf], start, end, reverse=scan.reverse, limit=scan.limit, keys_only=scan.keys_only
        ):
            found.append(row)
            size_bytes = len(row[0]) + len(row[1])
            self.size_bytes += size_bytes
            if unread_bytes < 0:
                unread_bytes = self._unread_bytes(scan, row[0])
            self.left_bytes -= size_bytes + row_bytes + unread_bytes
            if self.size_bytes >= page_bytes:
                self._check_size()
                return
            if self.left_bytes <= 0:
                self._check_size()
                yield
                unread_bytes = -1

    def _unread_bytes(self, scan: Scan, key: bytes) -> int:
        """Size of the key's value if the scan returns keys only. The engine reads it from disk all the same, so in each
        slice the first one counts for all.
        """
        return len(self.engine_view.get(DATA_CFS[scan.cf], key) or b"") if scan.keys_only else 0

    def _scan_live(self, scan: Scan, start: bytes, end: bytes) -> Generator[None]:
        """Read up to ``scan.limit`` rows that have not expired."""
        left, wanted = scan.limit, scan.limit
        page: Rows = []
        last = b""
        while left > 0:
            count, unread_bytes = 0, -1
            for row in self.engine_view.scan(
                DATA_CFS[0], start, end, reverse=scan.reverse, limit=wanted, keys_only=scan.keys_only
            ):
                count += 1
                last = row[0]
                page.append(row)
                if unread_bytes < 0:
                    unread_bytes = self._unread_bytes(scan, last)
                self.left_bytes -= len(last) + len(row[1]) + 2 * self.row_bytes + unread_bytes
                if len(page) == PAGE_ROWS_MAX or self.left_bytes <= 0:
                    left -= self._take_live(page, left)
                    if left <= 0 or self._cut_page(scan.page_bytes):
                        return
                    if self.left_bytes <= 0:
                        self._check_size()
                        yield
                        unread_bytes = -1
            left -= self._take_live(page, left)
            if self._cut_page(scan.page_bytes) or count < wanted:
                return
            start, end = (start, last) if scan.reverse else (last + b"\0", end)
            wanted = max(left, PAGE_ROWS_MIN)

    def _take_live(self, page: Rows, limit: int) -> int:
        """Add the page's rows that have not expired to the result, at most ``limit``, and empty it."""
        live = without_expired(self.engine_view.reader, page, self._wall_ms)
        page.clear()
        del live[limit:]
        self.rows += live
        self.size_bytes += sum([len(key) + len(value) for key, value in live])
        return len(live)

    def _batch_get(self, command: BatchGet) -> Generator[None]:
        cf, keys = DATA_CFS[command.cf], command.keys
        at, count = 0, 1
        while at < len(keys):
            some = keys[at : at + count]
            at += count
            values = self.engine_view.reader.multi_get(cf, some)
            rows = [(key, value) for key, value in zip(some, values, strict=True) if value is not None]
            if self._wall_ms and not command.cf:
                rows = without_expired(self.engine_view.reader, rows, self._wall_ms)
            self.rows += rows
            size_bytes = sum([len(key) + len(value) for key, value in rows])
            self.size_bytes += size_bytes
            self.left_bytes -= size_bytes + GET_BYTES * len(some)
            count = KEYS_PER_GET if size_bytes * KEYS_PER_GET <= SLICE_BYTES * len(some) else 1
            if self._cut_page(command.page_bytes):
                return
            if self.left_bytes <= 0:
                self._check_size()
                yield

    def _cut_page(self, page_bytes: int) -> bool:
        """True if the page is full. Rows that were read beyond that are dropped."""
        if not 0 < page_bytes <= self.size_bytes:
            return False
        del self.rows[rows_in_page(self.rows, page_bytes) :]
        self.size_bytes = size_of_rows(self.rows)
        self._check_size()
        return True

    def _check_size(self) -> None:
        if self.size_bytes > self._config.answer_bytes_max:
            raise AnswerTooLarge(self.region.id, self.size_bytes, self._config.answer_bytes_max)

    def _checksum(self, command: Checksum) -> Generator[None, None, ChecksumResult]:
        checksum = total_kvs = total_bytes = 0
        engine_view = self.engine_view
        for range_start, range_end in command.ranges:
            start, end = clip(self.region, range_start, range_end)
            self.left_bytes -= SCAN_BYTES
            for key, value in engine_view.scan(DATA_CFS[0], start, end):
                if self._wall_ms and is_expired(engine_view.reader, key, self._wall_ms):
                    self.left_bytes -= GET_BYTES
                    continue
                checksum ^= crc64_xz(key, value)
                total_kvs += 1
                size_bytes = len(key) + len(value)
                total_bytes += size_bytes
                self.left_bytes -= size_bytes + self.row_bytes
                if self.left_bytes <= 0:
                    yield
            if self.left_bytes <= 0:
                yield
        return ChecksumResult(checksum, total_kvs, total_bytes)


def clip(region: Region, start: bytes, end: bytes) -> tuple[bytes, bytes]:
    """The part of [start, end) inside the region; an empty end is no bound."""
    lower = max(start, region.start_key)
    if not end or (region.end_key and end > region.end_key):
        return lower, region.end_key or _ABOVE_EVERY_KEY
    return lower, end
