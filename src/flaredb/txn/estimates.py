"""Estimates the keys and bytes of a range from its region's byte sample, or else reads them (docs/design/mvcc.md).

Each key is represented by the row that holds its value. If that row is in the sample and still current, it stands for
as many keys as the inverse of its chance to be there (Horvitz and Thompson). The same rows give the standard error, and
a figure whose error is too large is replaced by reading.
"""

from collections.abc import Generator, Mapping
from dataclasses import dataclass
from random import Random
from typing import NamedTuple

from flaredb.txn.answers import Tally
from flaredb.txn.rows import (
    HEAD_BYTES,
    LONG_KINDS,
    SUFFIX_BYTES,
    decode_key,
    decode_version,
    encode_key,
    has_value,
    is_value_key,
    value_key,
)
from flaredb.txn.versions import value_of
from flaredb.txn.view import View

ERROR_MAX = 0.05
"""The largest standard error of a figure. So the promised quarter is five of them."""

MISSED_ROWS = 2
"""The error is computed as if the sample had so many more rows of the worst kind, because it may have missed those."""

KEYS_MIN = 2_048
"""A range that seems to have fewer keys is read."""

ROUND_ROWS = 1_024
"""So many sampled rows are looked up before each check of the error."""

STOP_BYTES = 16 * 1024 * 1024
"""A request that may stop ends after reading so much, so that its client sees progress."""

STEP_ROWS = 256

_SMALLEST_ROW_BYTES = len(encode_key(b"")) + HEAD_BYTES


class Sample(NamedTuple):
    """Rows of a range with their sizes. Each row is in it with a chance of ``(size + row_weight) / step``, up to 1."""

    step: int
    row_weight: int
    latest: Mapping[bytes, int]
    history: Mapping[bytes, int]


class _Found(NamedTuple):
    """A present key in the sample."""

    key: bytes
    weight: int
    size_bytes: int


@dataclass(slots=True)
class _Sum:
    total: float = 0
    variance: float = 0

    def add(self, amount: int, stands_for: float) -> None:
        self.total += amount * stands_for
        self.variance += amount * amount * stands_for * (stands_for - 1)

    def if_accurate(self, share_max: float) -> int | None:
        """``share_max``: the most that one more sampled row could add."""
        is_accurate = self.variance + MISSED_ROWS * share_max**2 <= (ERROR_MAX * self.total) ** 2
        return round(self.total) if is_accurate else None


def estimate(
    view: View, start: bytes, end: bytes | None, ts: int, sample: Sample | None, *, may_stop: bool
) -> Generator[int, None, Tally]:
    """Of the newest committed values in an encoded range that have not expired at ``ts``. Yields the bytes read."""
    if sample is None:
        return (yield from _read(view, start, end, ts, {}, may_stop))
    found: list[_Found] = []
    keys, size_bytes = yield from _from_sample(view, ts, sample, found)
    if size_bytes is None:
        return (yield from _read(view, start, end, ts, sample.history, may_stop))
    if keys is not None:
        return Tally(keys, size_bytes)
    counted = yield from _read(view, start, end, ts, None, may_stop)
    if counted.rest is not None:
        size_bytes = round(_sums([each for each in found if each.key < counted.rest], sample.step)[1].total)
    return Tally(counted.keys, size_bytes, counted.rest)


def _read(
    view: View, start: bytes, end: bytes | None, ts: int, known: Mapping[bytes, int] | None, may_stop: bool
) -> Generator[int, None, Tally]:
    """``known`` has the sizes of some rows of long values. Without it, only the keys are counted."""
    keys = size_bytes = read_bytes = 0
    while True:
        rows = list(view.scan("txn-latest", start, end, limit=STEP_ROWS))
        yield (step_bytes := sum([len(encoded) + len(row) for encoded, row in rows]))
        for encoded, row in rows:
            if read_bytes > STOP_BYTES and may_stop:
                return Tally(keys, size_bytes, decode_key(encoded))
            if not has_value(row, ts):
                continue
            keys += 1
            if known is None:
                continue
            if row[0] not in LONG_KINDS:
                value_bytes = len(value_of(view, encoded, row) or b"")
            elif (place := _value_place(encoded, row)) in known:
                value_bytes = known[place] - len(place)
            else:
                yield (value_bytes := len(value_of(view, encoded, row) or b""))
                read_bytes += value_bytes
            size_bytes += len(decode_key(encoded)) + value_bytes
        if len(rows) < STEP_ROWS:
            return Tally(keys, size_bytes)
        start, read_bytes = rows[-1][0] + b"\x00", read_bytes + step_bytes


def _from_sample(
    view: View, ts: int, sample: Sample, found: list[_Found]
) -> Generator[int, None, tuple[int | None, int | None]]:
    """The keys and the bytes, each None if the sample is too coarse for it. Adds the keys that it uses to ``found``.

    Each row draws the largest step at which it would stay in the sample. So the rows that are looked up first are a
    sample themselves, at the step of the next one (priority sampling).
    """
    rng = Random(0)  # the same rows give the same result
    rows = [(key, key, size) for key, size in sample.latest.items()]
    rows += [(key[:-SUFFIX_BYTES], key, size) for key, size in sample.history.items() if is_value_key(key)]
    waiting = sorted((max(row[2] + sample.row_weight, sample.step) / (1 - rng.random()), *row) for row in rows)
    result: tuple[int | None, int | None] = None, None
    while waiting and None in result:
        batch, waiting = sorted(each[1:] for each in waiting[-ROUND_ROWS:]), waiting[:-ROUND_ROWS]
        for at in range(0, len(batch), STEP_ROWS):
            some = batch[at : at + STEP_ROWS]
            latest = view.multi_get("txn-latest", [encoded for encoded, _, _ in some])
            for (encoded, key, size), row in zip(some, latest, strict=True):
                if (value_bytes := _held_bytes(view, ts, encoded, row, key, size)) is not None:
                    plain = decode_key(encoded)
                    found.append(_Found(plain, size + sample.row_weight, len(plain) + value_bytes))
            yield sum(len(encoded) + HEAD_BYTES for encoded, _, _ in some)
        result = _extrapolate(found, waiting[-1][0] if waiting else sample.step, sample.row_weight)
    return result


def _held_bytes(view: View, ts: int, encoded: bytes, latest: bytes | None, key: bytes, size: int) -> int | None:
    """The size of the present value of ``encoded``, if the sampled row with this key and size holds it."""
    if latest is None or not has_value(latest, ts):
        return None
    if latest[0] in LONG_KINDS:
        return size - len(key) if key == _value_place(encoded, latest) else None
    return len(value_of(view, encoded, latest) or b"") if key == encoded else None


def _sums(found: list[_Found], step: float) -> tuple[_Sum, _Sum]:
    keys, size_bytes = _Sum(), _Sum()
    for each in found:
        stands_for = max(step / each.weight, 1)
        keys.add(1, stands_for)
        size_bytes.add(each.size_bytes, stands_for)
    return keys, size_bytes


def _extrapolate(found: list[_Found], step: float, row_weight: int) -> tuple[int | None, int | None]:
    keys, size_bytes = _sums(found, step)
    if keys.total < KEYS_MIN:
        return None, None
    return keys.if_accurate(step / (_SMALLEST_ROW_BYTES + row_weight)), size_bytes.if_accurate(step)


def _value_place(encoded: bytes, row: bytes) -> bytes:
    return value_key(encoded, decode_version(row).start_ts)
