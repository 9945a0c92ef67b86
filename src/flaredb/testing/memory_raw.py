"""Raw commands on rows in memory: the stores' own rules (store/writes/rows.py), one command after the other."""

import threading
from collections.abc import Callable
from heapq import heappop, heappush
from typing import Any

from flaredb.engine.memory import MemoryEngine
from flaredb.model.commands import (
    DATA_CFS,
    DROP_EXPIRED,
    EXPIRY,
    BatchGet,
    Checksum,
    ChecksumResult,
    Command,
    Get,
    GetTtl,
    Operation,
    Scan,
    Write,
)
from flaredb.model.region import Region
from flaredb.model.watch import Watch
from flaredb.store.expiry.rows import decode_expiry, read_ttl
from flaredb.store.replicas.stats import RegionStats
from flaredb.store.writes.rows import Result, RowWriter
from flaredb.testing.memory_watch import MemoryHistory
from flaredb.wire.crc64 import crc64_xz


class MemoryRaw:
    """The raw rows of a MemoryStore. Expired ones are deleted before each command. Thread-safe."""

    def __init__(self, region: Region, clock: Callable[[], float]) -> None:
        """``clock`` returns the seconds by which values expire."""
        self.region = region
        self.stats = RegionStats()
        self._clock = clock
        self._engine = MemoryEngine()
        self._history = MemoryHistory()
        self._lock = threading.Lock()
        self._due: list[tuple[int, bytes]] = []
        """A heap of (time, key) at which a key may have expired."""

    def answer(self, command: Command) -> Any:
        """Carry out a command. A watch gets None if nothing has changed yet."""
        with self._lock:
            now_ms = int(self._clock() * 1000)
            while self._due and self._due[0][0] <= now_ms:
                self._write([(DROP_EXPIRED, 0, heappop(self._due)[1])], now_ms)
            if isinstance(command, Write):
                return self._write(command.operations, now_ms)
            return self._read(command, now_ms)

    def _write(self, operations: list[Operation], now_ms: int) -> Result:
        batch = self._engine.batch()
        rows = RowWriter(self._engine, batch)
        if self._history.is_watched:
            results, recorder = rows.apply_recorded(self, operations, now_ms, self._history.with_old)
            self._history.add(recorder.items)
        else:
            results = rows.apply(self, operations, now_ms)
        self._engine.write(batch)
        self._engine.sync()  # or it keeps what it needs to undo the write
        for (cf, key), value in rows.written.items():
            if cf == EXPIRY and value is not None:
                heappush(self._due, (decode_expiry(value), key))
        return results[0]

    def _read(self, command: Command, now_ms: int) -> Any:
        engine = self._engine
        if isinstance(command, Get):
            return engine.get(DATA_CFS[command.cf], command.key)
        if isinstance(command, GetTtl):
            return read_ttl(engine, command.key, now_ms)
        if isinstance(command, BatchGet):
            values = engine.multi_get(DATA_CFS[command.cf], command.keys)
            return [(key, value) for key, value in zip(command.keys, values, strict=True) if value is not None]
        if isinstance(command, Scan):
            bounds = (DATA_CFS[command.cf], command.start, command.end or None)
            return list(engine.scan(*bounds, reverse=command.reverse, limit=command.limit, keys_only=command.keys_only))
        if isinstance(command, Watch):
            return self._history.read(command)
        assert isinstance(command, Checksum), command
        return self._checksum(command)

    def _checksum(self, command: Checksum) -> ChecksumResult:
        checksum = count = size_bytes = 0
        for start, end in command.ranges:
            for key, value in self._engine.scan(DATA_CFS[0], start, end or None):
                checksum ^= crc64_xz(key, value)
                count += 1
                size_bytes += len(key) + len(value)
        return ChecksumResult(checksum, count, size_bytes)
