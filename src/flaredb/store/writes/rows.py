"""The rules of raw writes: what each operation does to the rows, what it answers, and what a watch sees of it.

Every replica runs them in log order (applier.py), and so do the clients in memory (testing/memory_raw.py). They depend
only on the operations, the rows and the time in the log entry. So compare-and-swap needs no lock, and has the same
result everywhere.
"""

from contextlib import suppress
from typing import Protocol

from xxhash import xxh3_64_intdigest

from flaredb.engine.base import CF_EXPIRY, BadBlock, Engine, WriteBatch
from flaredb.model.commands import (
    CHANGE_RANGES,
    COMPARE_AND_SWAP,
    DATA_CFS,
    DELETE,
    DELETE_RANGE,
    DROP_EXPIRED,
    EXPIRY,
    EXPIRY_BYTES,
    MODIFY,
    PUT,
    PUT_EXPIRING,
    SWAP_EXPIRING,
    TXN_LATEST,
    CasResult,
    Operation,
)
from flaredb.model.errors import DataDamaged
from flaredb.model.modify import Action, Modified, modify
from flaredb.model.region import Region
from flaredb.store.expiry.rows import decode_expiry, encode_expiry
from flaredb.store.index.change_index import ChangeIndex
from flaredb.store.replicas.byte_sample import HASH_SEED, ROW_WEIGHT, ByteSample
from flaredb.store.replicas.stats import RegionStats
from flaredb.store.watches.history import Recorder
from flaredb.store.writes.pending import PendingWrites, Written

LISTED_ROWS_MAX = 64
"""The keys of a deleted range leave the index at once if they are so few, and else in the background."""


_UNREADABLE = encode_expiry(0)

_READING_FIRST = (COMPARE_AND_SWAP, SWAP_EXPIRING, MODIFY, DROP_EXPIRED)
"""These read their rows before they write any."""

Result = CasResult | Modified | DataDamaged | None
"""The answer to one operation."""


class Target(Protocol):
    """The replica whose rows are written."""

    region: Region
    stats: RegionStats


class RowWriter:
    """Stages operations of any number of regions in one batch. Each sees what the earlier ones did."""

    __slots__ = ("_batch", "_index", "_pending", "_wall_ms", "read_bytes")

    def __init__(self, engine: Engine, batch: WriteBatch, index: ChangeIndex | None = None) -> None:
        self._batch = batch
        self._index = index
        self._pending = PendingWrites(engine)
        self._wall_ms = 0
        self.read_bytes = 0
        """Of the stored values that swaps and other changes have read, or that are recorded for watches."""

    @property
    def written(self) -> Written:
        """Every row that the batch writes, though it may delete it again as part of a range."""
        return self._pending.keys

    def apply_recorded(
        self, target: Target, operations: list[Operation], wall_ms: int, with_old: bool
    ) -> tuple[list[Result], Recorder]:
        """Like ``apply``, and also returns the changes for watches; ``with_old``: with the values that they replace."""
        batch = self._batch
        is_expired = (lambda key: self._is_expired(target, 0, key)) if target.stats.has_expiring else None
        self._batch = recorder = Recorder(batch, self._pending, is_expired, with_old)
        try:
            return self.apply(target, operations, wall_ms), recorder
        finally:
            if with_old:
                self.read_bytes += recorder.items_bytes
            self._batch = batch

    def apply(
        self, target: Target, operations: list[Operation], wall_ms: int, keeps_expiry: bool = False
    ) -> list[Result]:
        """Stage operations in order. Returns the answer to each. ``keeps_expiry``: puts leave the expiry as it is.

        ``wall_ms``: Unix time in the log entry; 0: it has none, and nothing has expired.

        Most operations are puts, so these are handled inline, without a call for each.
        """
        self._wall_ms = wall_ms
        put, noted, stats = self._batch.put, self._pending.keys, target.stats
        outcomes: list[Result] = [None] * len(operations)
        puts = size_bytes = 0
        sample = stats.sample
        sampled = sample.row_sizes
        has_expiring = stats.has_expiring and not keeps_expiry
        for at, operation in enumerate(operations):
            if operation[0] != PUT:
                try:
                    outcomes[at] = self._apply_other(target, operation)
                except BadBlock as error:
                    if len(target.region.peers) > 1 or operation[0] not in _READING_FIRST:
                        raise  # other replicas apply it, or a part of it is staged
                    sample.read_again()  # the reading meets it again, and reports it
                    outcomes[at] = DataDamaged(target.region.id, target.region.peers[0].store_id, str(error))
                noted = self._pending.keys
                has_expiring = stats.has_expiring
                continue
            _, cf, key, value = operation
            taken_bytes = len(key) + len(value)
            if xxh3_64_intdigest(key, HASH_SEED) % sample.step < taken_bytes + ROW_WEIGHT or key in sampled[cf]:
                self._sample(sample, cf, key, taken_bytes)
            put(DATA_CFS[cf], key, value)
            noted[cf, key] = value
            if cf:
                if cf == EXPIRY:  # a backup is being restored
                    stats.note_expiry()
                    if self._index is not None:
                        self._index.note_expiry(key, decode_expiry(value), self._batch)
                    has_expiring = True
            elif has_expiring:
                self._set_expiry(target, key, 0)
            puts += 1
            size_bytes += taken_bytes
        stats.count_puts(puts, size_bytes)
        return outcomes

    def _apply_other(self, target: Target, operation: Operation) -> Result:
        cf, key = operation[1], operation[2]
        if operation[0] == DELETE:
            self._delete(target, cf, key)
        elif operation[0] == DELETE_RANGE:
            self._delete_range(target, cf, key, operation[3])
        elif operation[0] == PUT_EXPIRING:
            self._put_expiring(target, cf, key, operation[3], operation[4])
        elif operation[0] == DROP_EXPIRED:
            if self._is_expired(target, cf, key):
                self._delete(target, cf, key)
        elif operation[0] == MODIFY:
            return self._modify(target, cf, key, operation[3], operation[4], operation[5])
        elif operation[0] == SWAP_EXPIRING:
            return self._compare_and_swap(target, cf, key, operation[3], operation[4], operation[5])
        elif operation[0] != CHANGE_RANGES:
            assert operation[0] == COMPARE_AND_SWAP, f"unknown operation {operation[0]}"
            return self._compare_and_swap(target, cf, key, operation[3], operation[4])
        return None

    def _modify(self, target: Target, cf: int, key: bytes, action: int, operand: bytes, ttl_ms: int) -> Modified:
        before = None if self._is_expired(target, cf, key) else self._pending.get(cf, key)
        self.read_bytes += len(before or b"")
        result = modify(action, before, operand)
        if result.error:
            return Modified(None, None, result.error)
        if action == Action.EXPIRE:
            if before is not None:
                self._set_expiry(target, key, ttl_ms and self._wall_ms + ttl_ms)
        elif result.value is None:
            if before is not None:
                self._delete(target, cf, key)
        elif before is None or action == Action.REPLACE:
            self._put_expiring(target, cf, key, result.value, ttl_ms)
        elif action != Action.CREATE and result.value != before:
            self.apply(target, [(PUT, cf, key, result.value)], self._wall_ms, keeps_expiry=True)
        return Modified(result.answer, None)  # the value is not sent, and would stay in memory

    def _put_expiring(self, target: Target, cf: int, key: bytes, value: bytes, ttl_ms: int) -> None:
        self.apply(target, [(PUT, cf, key, value)], self._wall_ms, keeps_expiry=ttl_ms > 0)
        if ttl_ms:
            self._set_expiry(target, key, self._wall_ms + ttl_ms)

    def _set_expiry(self, target: Target, key: bytes, expiry_ms: int) -> None:
        """Set when a key of the first family expires; 0: never."""
        try:
            known = self._pending.get(EXPIRY, key) if target.stats.has_expiring else None
        except BadBlock:  # whatever is there gets replaced
            known = _UNREADABLE
        if self._index is not None:
            if known is not None:
                self._index.cancel_expiry(key, decode_expiry(known), self._wall_ms, self._batch)
            if expiry_ms:
                self._index.note_expiry(key, expiry_ms, self._batch)
        if expiry_ms:
            if known in (None, _UNREADABLE):
                target.stats.note_expiry()
                self._sample(target.stats.sample, EXPIRY, key, len(key) + EXPIRY_BYTES)
            value = encode_expiry(expiry_ms)
            self._batch.put(CF_EXPIRY, key, value)
            self._pending.keys[EXPIRY, key] = value
        elif known is not None:
            self._batch.delete(CF_EXPIRY, key)
            self._pending.keys[EXPIRY, key] = None
            target.stats.sample.delete(EXPIRY, key, self._batch)

    def _is_expired(self, target: Target, cf: int, key: bytes) -> bool:
        if cf or not target.stats.has_expiring:
            return False
        expiry = self._pending.get(EXPIRY, key)
        return expiry is not None and decode_expiry(expiry) <= self._wall_ms

    def _delete(self, target: Target, cf: int, key: bytes) -> None:
        target.stats.sample.delete(cf, key, self._batch)
        self._batch.delete(DATA_CFS[cf], key)
        self._pending.keys[cf, key] = None
        if target.stats.has_expiring and not cf:
            self._set_expiry(target, key, 0)

    def _sample(self, sample: ByteSample, cf: int, key: bytes, size: int) -> None:
        """Tell the sample of a put that is about to be staged. An incomplete one must learn what it replaces."""
        if self._index is None:  # these rows belong to no store
            return
        if not sample.is_complete and sample.cursor and (cf, key) >= sample.cursor and sample.takes(key, size):
            with suppress(BadBlock):  # the reading meets it again, and reports it
                if (value := self._pending.get(cf, key)) is not None:
                    sample.add_read(cf, [(key, value)], self._batch)
        sample.put(cf, key, size, self._batch)

    def _delete_range(self, target: Target, cf: int, start: bytes, end: bytes) -> None:
        bound = end or target.region.end_key or None
        for family in (cf, EXPIRY) if target.stats.has_expiring and not cf else (cf,):
            if self._index is not None and family in (EXPIRY, TXN_LATEST):
                self._unindex(self._index, family, start, bound)
            self._batch.delete_range(DATA_CFS[family], start, bound)
            self._pending.delete_range(family, start, bound)
            target.stats.sample.delete_range(family, start, bound, self._batch)

    def _unindex(self, index: ChangeIndex, cf: int, start: bytes, end: bytes | None) -> None:
        with suppress(BadBlock):  # damaged rows can be deleted too
            if (keys := self._pending.keys_of(cf, start, end, LISTED_ROWS_MAX)) is not None:
                for key in keys:
                    if row := self._pending.get(cf, key):
                        index.note_deleted(cf, key, row, self._batch)
                return
        index.add_stale(start, end or b"", self._batch)

    def _compare_and_swap(
        self, target: Target, cf: int, key: bytes, expected: bytes | None, value: bytes | None, ttl_ms: int = 0
    ) -> CasResult:
        current = None if self._is_expired(target, cf, key) else self._pending.get(cf, key)
        self.read_bytes += len(current or b"")
        if current != expected:
            return CasResult(False, current)
        if value is not None:
            self._put_expiring(target, cf, key, value, ttl_ms)
        elif current is not None:
            self._delete(target, cf, key)
        return CasResult(True, current)
