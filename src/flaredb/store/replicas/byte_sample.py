"""The byte sample of a replica: a few of its rows, which give the size of any part of it (docs/design/regions.md).

    meta   0f 03 cf:1 key       size:u32be of the row's key and value

A row is in the sample if ``XXH3(key) % step < size + ROW_WEIGHT``. That depends on nothing but the row, so a write
keeps the sample current without reading what it replaces, and errors do not add up. The rows of a doubled step are a
subset, so a sample can always be thinned. Only a finer one needs the region's rows (resampling.py).

Release 0.9 hashed with CRC-32. Its sample stays in use as an *inherited* one: either hash takes a row with the same
probability, so the estimates hold while writes and a reading of the region judge one row after the other anew.
"""

from bisect import bisect_left, bisect_right, insort
from collections import Counter, defaultdict
from collections.abc import Sequence

from xxhash import xxh3_64_intdigest

from flaredb.engine.base import CF_META, WriteBatch
from flaredb.model.commands import EXPIRY, TXN_HISTORY, TXN_LATEST
from flaredb.model.keys import sample_key
from flaredb.store.settings import CoprocessorConfig
from flaredb.txn.estimates import Sample
from flaredb.wire.states import ApplyState, SampleCursor

ROW_WEIGHT = 67
"""What a row weighs beyond its bytes, so that tiny rows are counted too. It is also the first step, which takes every
row."""

HASH_SEED = 0x1D6F_2B47
"""An application may choose or shard its keys by XXH3 too, but not with this seed. Stored samples depend on it."""

FINE_STEP = ROW_WEIGHT << 8
"""Up to this step, a quarter of any size, or else 1 MiB, is four standard errors."""

ENOUGH_ROWS = 256
"""With so many rows in a sample, a quarter is four standard errors at any step."""

STORE_SLOTS = 1 << 18
SLOT_BYTES = 128
"""The regions of a store share so many slots. A sampled row takes one, and one more for so many bytes of its key."""

LISTED_ROWS_MAX = 64
"""More sampled rows are deleted as a range, which fits on a full disk."""

_KEY_PARTS = 256
"""Keys are counted in fractions, as integers, so that removing a row undoes exactly what adding it did."""

_STEP_MAX = 1 << 32
"""Thinning ends here, even for keys that were chosen to be in every sample."""

_START: SampleCursor = 0, b""

Weighted = tuple[bytes, int, float]
"""A sampled key, and the bytes and keys that it stands for."""


class SampleLimits:
    """How fine the samples of a store must be, and how large they may be."""

    __slots__ = ("fine_slots", "fine_step", "slots")

    def __init__(self, config: CoprocessorConfig) -> None:
        piece_weight = min(config.region_split_size_bytes, config.split_keys * ROW_WEIGHT)
        self.fine_step = FINE_STEP
        """No sample needs a smaller step. It is lower if regions split at a small size."""
        while piece_weight and self.fine_step > max(piece_weight // (4 * ENOUGH_ROWS), ROW_WEIGHT):
            self.fine_step //= 2
        self.fit(1)

    def fit(self, regions: int) -> None:
        """Share the slots among so many regions. A sample that is finer than it has to be gets few."""
        share = STORE_SLOTS // max(regions, 1)
        self.slots = min(max(share, 8 * ENOUGH_ROWS), 32 * ENOUGH_ROWS)
        self.fine_slots = min(max(share, ENOUGH_ROWS // 2), 4 * ENOUGH_ROWS)


class ByteSample:
    """The sample of one region. Its methods stage their changes in the batch, if they get one.

    Invariant: each of its rows exists with that size, and before ``cursor`` it has exactly those that its step takes.
    """

    __slots__ = (
        "_bytes", "_churn", "_key_parts", "_slots", "_sorted", "_unread", "cursor", "is_complete", "row_sizes", "step",
    )  # fmt: skip

    def __init__(self, step: int = ROW_WEIGHT, cursor: SampleCursor | None = None, is_complete: bool = True) -> None:
        self.step = step
        self.cursor = cursor
        """The column family and key from which the region has yet to be read; None: nothing is left."""
        self.is_complete = is_complete
        """False if it lacks rows from the cursor on. A complete sample with a cursor is inherited."""
        self.row_sizes: defaultdict[int, dict[bytes, int]] = defaultdict(dict)
        """By column family and key."""
        self._sorted: defaultdict[int, list[bytes]] = defaultdict(list)
        self._bytes = self._key_parts = self._slots = 0
        self._churn = 0
        """How often rows of it were deleted or resized at this step."""
        self._unread = 0, 0
        """A guess of the bytes and key parts that an incomplete sample lacks."""

    @classmethod
    def stored_in(cls, state: ApplyState) -> ByteSample | None:
        """The sample that an apply state vouches for, still without its rows."""
        if state.sample is not None:
            return cls(*state.sample)
        if state.crc_sample is None:
            return None
        step, cursor = state.crc_sample
        return cls(step, cursor if step == ROW_WEIGHT else _START, is_complete=cursor is None)

    # ------------------------------------------------ estimates

    @property
    def size_bytes(self) -> int:
        """The estimated bytes of the region's keys and values."""
        return self._bytes + self._unread[0]

    @property
    def keys(self) -> int:
        """The estimated number of its rows, except those of the family ``expiry``."""
        return (self._key_parts + self._unread[1]) // _KEY_PARTS

    def weighted(self) -> list[Weighted]:
        """The rows of all column families, in key order."""
        rows: list[Weighted] = []
        for cf, sizes in self.row_sizes.items():
            worths = {size: self._worth(cf, size) for size in set(sizes.values())}
            rows += [(key, (worth := worths[sizes[key]])[0], worth[1] / _KEY_PARTS) for key in self._sorted[cf]]
        return sorted(rows)

    def of_database(self, start: bytes, end: bytes | None) -> Sample | None:
        """A copy of its versions and values in an encoded range; None while it is incomplete."""

        def part(cf: int) -> dict[bytes, int]:
            keys, sizes = self._sorted[cf], self.row_sizes[cf]
            return {key: sizes[key] for key in keys[_places(keys, start, end)]}

        return Sample(self.step, ROW_WEIGHT, part(TXN_LATEST), part(TXN_HISTORY)) if self.is_complete else None

    def is_accurate(self, limits: SampleLimits) -> bool:
        """False if the size may be wrong by more than is documented."""
        return self.is_complete and (self.step <= limits.fine_step or self._is_worth(ENOUGH_ROWS))

    def is_sparse(self) -> bool:
        """True if the region has shrunk to so few rows that the sample may miss them all."""
        return not self._is_worth(ENOUGH_ROWS // 16)

    def can_halve(self) -> bool:
        """True if there are enough rows to find the middle, even beside one that has most of the bytes."""
        return self.step == ROW_WEIGHT or self._count() >= max(ENOUGH_ROWS // 4, 2)

    def _is_worth(self, rows: int) -> bool:
        is_heavy = self.size_bytes + ROW_WEIGHT * self.keys >= rows * self.step
        return is_heavy or self.step == ROW_WEIGHT or self._count() >= rows

    def _count(self) -> int:
        return sum(map(len, self.row_sizes.values()))

    def _worth(self, cf: int, size: int) -> tuple[int, int]:
        """The bytes and key parts that a sampled row stands for."""
        weight = size + ROW_WEIGHT
        step = self.step if self.step > weight else weight
        return size * step // weight, 0 if cf == EXPIRY else _KEY_PARTS * step // weight

    def _tally(self, cf: int, key: bytes, size: int, sign: int) -> None:
        size_bytes, key_parts = self._worth(cf, size)
        self._bytes += sign * size_bytes
        self._key_parts += sign * key_parts
        self._slots += sign * (1 + len(key) // SLOT_BYTES)

    # ------------------------------------------------ writes

    def takes(self, key: bytes, size: int) -> bool:
        """True if a row belongs into the sample. The loops over many rows repeat this test."""
        return xxh3_64_intdigest(key, HASH_SEED) % self.step < size + ROW_WEIGHT

    def put(self, cf: int, key: bytes, size: int, batch: WriteBatch | None) -> None:
        """Note that a row has this size now."""
        if not self.takes(key, size):
            self.delete(cf, key, batch)
            return
        sizes = self.row_sizes[cf]
        if (before := sizes.get(key)) == size:
            return
        if before is None:
            insort(self._sorted[cf], key)
        else:
            self._tally(cf, key, before, -1)
            self._churn += 1
        sizes[key] = size
        self._tally(cf, key, size, 1)
        if batch is not None:
            batch.put(CF_META, sample_key(cf, key), size.to_bytes(4, "big"))

    def delete(self, cf: int, key: bytes, batch: WriteBatch | None) -> None:
        """Note that a row is gone."""
        if key in self.row_sizes[cf]:
            self.delete_range(cf, key, key + b"\x00", batch)

    def delete_range(self, cf: int, start: bytes, end: bytes | None, batch: WriteBatch | None) -> None:
        """Note that the rows of [start, end) are gone."""
        keys, sizes = self._sorted[cf], self.row_sizes[cf]
        part = _places(keys, start, end)
        gone = keys[part]
        if batch is not None and len(gone) > LISTED_ROWS_MAX:
            batch.delete_range(CF_META, sample_key(cf, gone[0]), sample_key(cf, gone[-1] + b"\x00"))
            batch = None
        for key in gone:
            self._tally(cf, key, sizes.pop(key), -1)
            if batch is not None:
                batch.delete(CF_META, sample_key(cf, key))
        self._churn += bool(gone)
        del keys[part]

    def is_excessive(self, limits: SampleLimits) -> bool:
        """True if the sample is too large, or if it is finer than it has to be and that burdens the writes."""
        if self.step < limits.fine_step:
            return self._slots > limits.fine_slots or self._churn > 4 * ENOUGH_ROWS
        return self._slots > limits.slots and self._count() > 3 * ENOUGH_ROWS and self.step < _STEP_MAX

    def trim(self, limits: SampleLimits, batch: WriteBatch | None) -> None:
        """Thin the sample until it is within its limits."""
        while self.is_excessive(limits):
            self._set_step(2 * self.step, batch)

    def describe(self, state: ApplyState) -> None:
        """Put into an apply state what it keeps of the sample. The caller stages it with the sample's changes."""
        size_bytes, key_parts = self._unread
        state.size = self._bytes + size_bytes, (self._key_parts + key_parts) // _KEY_PARTS, 0.0, 0
        state.crc_sample, state.sample = None, (self.step, self.cursor, self.is_complete)

    def _set_step(self, step: int, batch: WriteBatch | None) -> None:
        """Only the bits of the hash that the new step adds decide, so inherited rows stay as often as the others."""
        former, self.step = self.step, step
        self._bytes = self._key_parts = self._slots = self._churn = 0
        for cf, sizes in list(self.row_sizes.items()):
            kept = {}
            for key in self._sorted[cf]:
                if xxh3_64_intdigest(key, HASH_SEED) % step < max((size := sizes[key]) + ROW_WEIGHT, former):
                    kept[key] = size
                elif batch is not None:
                    batch.delete(CF_META, sample_key(cf, key))
            self.row_sizes[cf], self._sorted[cf] = {}, []
            self.extend(cf, kept)

    def extend(self, cf: int, sizes: dict[bytes, int]) -> None:
        """Add rows that the step takes, and that are stored already. Pre: the sample has none of them."""
        self.row_sizes[cf].update(sizes)
        self._sorted[cf] = sorted([*self._sorted[cf], *sizes])
        for size, count in Counter(sizes.values()).items():
            size_bytes, key_parts = self._worth(cf, size)
            self._bytes += count * size_bytes
            self._key_parts += count * key_parts
        self._slots += sum([1 + len(key) // SLOT_BYTES for key in sizes])

    def stage(self, batch: WriteBatch) -> None:
        """Stage all rows of a sample that was made without a batch."""
        for cf, sizes in self.row_sizes.items():
            for key, size in sizes.items():
                batch.put(CF_META, sample_key(cf, key), size.to_bytes(4, "big"))

    # ------------------------------------------------ splits and merges

    def split(self, keys: Sequence[bytes]) -> list[ByteSample]:
        """The samples of the pieces between ascending split keys. The stored rows serve them as they are."""
        pieces = [ByteSample(self.step, self.cursor, self.is_complete) for _ in range(len(keys) + 1)]
        for cf, sizes in self.row_sizes.items():
            ordered = self._sorted[cf]
            places = [bisect_left(ordered, key) for key in keys]
            for piece, low, high in zip(pieces, [0, *places], [*places, len(ordered)], strict=True):
                if low < high:
                    piece.extend(cf, {key: sizes[key] for key in ordered[low:high]})
        for piece in pieces:
            piece._unread = self._unread[0] // len(pieces), self._unread[1] // len(pieces)
        return pieces

    def merge(self, source: ByteSample, batch: WriteBatch) -> None:
        """Add the sample of a neighbouring range. The larger step wins, and thins the other sample."""
        if source.step != self.step:
            finer = self if self.step < source.step else source
            finer._set_step(max(self.step, source.step), batch)
        for cf, sizes in source.row_sizes.items():
            self.extend(cf, sizes)
        self.is_complete &= source.is_complete
        self.cursor = min(filter(None, (self.cursor, source.cursor)), default=None)
        self._unread = self._unread[0] + source._unread[0], self._unread[1] + source._unread[1]

    # ------------------------------------------------ reading the region

    def reopen(self) -> None:
        """Have the region read again, for the finest sample that fits. The size stays as it is meanwhile."""
        size_bytes, keys, step = self.size_bytes, self.keys, self.step
        while step > ROW_WEIGHT and size_bytes + ROW_WEIGHT * keys < 16 * ENOUGH_ROWS * step:
            step //= 2
        self._set_step(step, None)
        self.read_again()
        self.assume(size_bytes, keys)

    def assume(self, size_bytes: int, keys: int) -> None:
        """Take a guess of the region's size, if the sample is incomplete."""
        if not self.is_complete:
            self._unread = max(size_bytes - self._bytes, 0), max(keys * _KEY_PARTS - self._key_parts, 0)

    def add_read(self, cf: int, rows: Sequence[tuple[bytes, bytes]], batch: WriteBatch | None) -> None:
        """Take adjacent rows that were there before, so they are part of the guess, or of what is inherited."""
        size_bytes, key_parts, step = self.size_bytes, self._key_parts + self._unread[1], self.step
        if rows and self.cursor is not None:
            keys = self._sorted[cf]
            for key in keys[bisect_left(keys, rows[0][0]) : bisect_right(keys, rows[-1][0])]:
                self.put(cf, key, self.row_sizes[cf][key], batch)
        for key, value in rows:
            if xxh3_64_intdigest(key, HASH_SEED) % step < len(key) + len(value) + ROW_WEIGHT:
                self.put(cf, key, len(key) + len(value), batch)
        if not self.is_complete:
            self._unread = max(size_bytes - self._bytes, 0), max(key_parts - self._key_parts, 0)

    def advance(self, cursor: SampleCursor | None) -> None:
        """Note how far the region was read; None: to its end."""
        self.cursor = cursor
        if cursor is None:
            self._unread, self.is_complete = (0, 0), True

    def read_again(self) -> None:
        """Have the whole region read, at the present step."""
        self.cursor, self.is_complete = _START, False


def _places(keys: list[bytes], start: bytes, end: bytes | None) -> slice:
    return slice(bisect_left(keys, start), None if end is None else bisect_left(keys, end))
