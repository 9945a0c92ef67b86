"""Samples the requests that a store takes: their region, their keys and their work (store/costs.py)."""

import sys
from bisect import bisect_left
from collections.abc import Sequence
from itertools import accumulate
from random import Random
from typing import NamedTuple

from flaredb.model.cluster import KEY_SAMPLES_MAX, KeySample
from flaredb.model.commands import Command, Request, TxnRead, TxnWrite
from flaredb.model.ids import RegionId
from flaredb.model.keys import encode_memcomparable
from flaredb.model.limits import KEY_SIZE_BYTES_MAX
from flaredb.store.costs import READ_WORK, WRITE_WORK, scanned_rows, work_of
from flaredb.store.footprints import SCAN, WRITE, describe, footprint_of
from flaredb.txn.commands import ConditionalWrite, KvBatchGet, KvGet, KvScan, Prewrite

SAMPLES_MAX = 256
"""In one period. Beyond that, half of them are dropped and requests are sampled half as often."""

SHOWN_KEY_BYTES_MAX = 128
"""Longer keys are cut for the console."""


class Sample(NamedTuple):
    """One request. Keys of transactions are not encoded yet."""

    region_id: RegionId
    low: bytes
    key: bytes
    """One of its keys, at random."""

    high: bytes
    work: float
    spanning_work: float
    """The work that is added if a region's bound lies between ``low`` and ``high``."""

    is_write: bool
    is_txn: bool
    is_alone: bool
    """No other request came with it or waited."""

    keys: int = 1
    """The keys that it reads or writes for its client. Of a transaction's writes only the prewrite counts, because
    the number of the others depends on the regions' bounds."""

    primary: bytes | None = None
    """The key that decides its commit, if that has two phases. Empty for a check of reads, which does not name it."""

    is_replica_read: bool = False


class Sampler:
    """Takes one of ``stride`` requests, on average. It takes none before the first call of ``begin``."""

    __slots__ = ("_rng", "_samples", "_skip", "_stride", "_thinning_rng")

    def __init__(self) -> None:
        self._rng, self._thinning_rng = Random(0), Random(0)
        self._samples: list[Sample] = []
        self._stride = 1
        self._skip = sys.maxsize

    def offer(self, requests: Sequence[Request], waiting: int) -> None:
        """See requests that have arrived together while ``waiting`` others wait."""
        self._skip -= len(requests)
        while self._skip < 0:
            sample = _sample_of(requests[self._skip], self._rng, is_alone=len(requests) + waiting == 1)
            if sample is not None:
                self._samples.append(sample)
            if len(self._samples) >= SAMPLES_MAX:
                self._samples = [self._samples[at + self._rng.getrandbits(1)] for at in range(0, SAMPLES_MAX, 2)]
                self._stride *= 2
            self._skip += self._rng.randrange(1, 2 * self._stride)

    def begin(self) -> tuple[list[Sample], int]:
        """Begin a period. Returns the samples of the last one in their order, and how many requests each stands for."""
        samples, stride = self._samples, self._stride
        self._samples = []
        self._stride = max(1, stride * len(samples) // SAMPLES_MAX)
        self._skip = 0
        return samples, stride

    def merged(self, kept: Sequence[KeySample], samples: Sequence[Sample], stride: int) -> tuple[KeySample, ...]:
        """Add a period's samples to those for a region's next heartbeat, and thin them out if they are too many."""
        new = (KeySample(_shown(each.key, each.is_txn), each.is_write, each.keys * stride) for each in samples)
        every = [*kept, *(each for each in new if each.weight)]
        if len(every) <= KEY_SAMPLES_MAX:
            return tuple(every)
        kinds = (sorted(each for each in every if each.is_write == is_write) for is_write in (False, True))
        return tuple(each for kind in kinds if kind for each in _quantiles(kind, self._thinning_rng.random()))


def _quantiles(ordered: list[KeySample], offset: float) -> list[KeySample]:
    """Fewer samples with the same distribution. A random ``offset`` below 1 keeps errors from adding up."""
    sums, count = list(accumulate(each.weight for each in ordered)), KEY_SAMPLES_MAX // 2
    step = sums[-1] / count
    picked = (ordered[bisect_left(sums, (at + offset) * step, hi=len(sums) - 1)] for at in range(count))
    return [KeySample(each.key, each.is_write, step) for each in picked]


def first_key(command: Command) -> bytes:
    """A request's first key for the console, in the form of a region's bound; empty if it has none."""
    footprint = describe(command)
    return _shown(footprint.keys[0], footprint.is_txn) if footprint.keys else b""


def _shown(key: bytes, is_txn: bool) -> bytes:
    return encode_memcomparable(key[:SHOWN_KEY_BYTES_MAX]) if is_txn and key else key[:SHOWN_KEY_BYTES_MAX]


def _is_check(read: object) -> bool:
    """A commit that checks its reads has to pass its own locks. Other reads seldom pass an older transaction's."""
    return isinstance(read, KvGet | KvBatchGet | KvScan) and any(ts < read.version for ts in read.resolved_locks)


def _sample_of(request: Request, rng: Random, *, is_alone: bool) -> Sample | None:
    """A scan counts at its first key."""
    command, footprint = request.command, footprint_of(request)
    keys, rows, is_txn, is_write = footprint.keys, footprint.rows, footprint.is_txn, footprint.access is WRITE
    if not keys:
        return None
    work, spanning_work = work_of(footprint), WRITE_WORK if is_write else READ_WORK
    rows = scanned_rows(footprint) if footprint.access is SCAN else rows
    spanned = keys
    if isinstance(command, TxnWrite) and isinstance(command.command, Prewrite) and command.command.try_one_pc:
        spanning_work += work  # it would need a second phase
        if isinstance(command.command, ConditionalWrite):  # also if only its reads were in another region
            spanned = [*keys, *(start for start, _ in command.command.clauses.read_ranges())]
            if (take := command.command.clauses.take) is not None:
                spanned.append(take.high)
    # Reads may name keys of any length, which must neither be kept nor become a region's bound.
    low, key, high = (each[:KEY_SIZE_BYTES_MAX] for each in (min(spanned), rng.choice(keys), max(spanned)))
    counted, primary = 0 if isinstance(command, TxnWrite) else rows, None
    if isinstance(command, TxnWrite) and isinstance(command.command, Prewrite):
        counted, primary = rows, None if command.command.try_one_pc else command.command.primary[:KEY_SIZE_BYTES_MAX]
    elif isinstance(command, TxnRead) and _is_check(command.command):
        primary = b""
    kinds, is_replica_read = (is_write, is_txn, is_alone), request.replica_read and is_txn and not is_write
    return Sample(request.region_id, low, key, high, work, spanning_work, *kinds, counted, primary, is_replica_read)
