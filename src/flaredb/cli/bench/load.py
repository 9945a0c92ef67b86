"""The load: kinds of calls, keys, values and schedule, and the results. Pure."""

from collections.abc import Iterator
from dataclasses import dataclass
from random import Random

from flaredb.cli.bench.latency import Latencies

NAMESPACE = b"flaredb-bench/"
"""Prefix of all keys that the benchmark writes or deletes."""

VALUE_POOL_BYTES = 1 << 20
CLOSED_CONCURRENCY = 64
OPEN_CONCURRENCY = 1024


@dataclass(frozen=True, slots=True)
class Load:
    """The parameters of a benchmark."""

    workload: str
    concurrency: int = CLOSED_CONCURRENCY
    """Closed loop: number of callers, each with one call in flight. Open loop: maximum number of calls in flight."""

    rate: float = 0.0
    """Calls per second, independent of the answers (open loop); 0: as fast as answers arrive (closed loop)."""

    keys: int = 10_000
    value_bytes: int = 128
    seconds: float = 10.0
    warm_up_s: float = 2.0
    read_percent: float = 50.0
    """Share of gets in the mixed workload."""

    scan_rows: int = 100
    name: str = "default"
    seed: int = 1
    is_database: bool = False

    @property
    def prefix(self) -> bytes:
        """The prefix of this load's keys."""
        return NAMESPACE + self.name.encode() + b"/"

    @property
    def needs_rows(self) -> bool:
        """True for workloads that read: all keys must be written first."""
        return self.workload != "put"

    @property
    def duration_s(self) -> float:
        """Total time including the warm-up."""
        return self.warm_up_s + self.seconds

    @property
    def calls_due(self) -> int:
        """The number of scheduled calls of an open loop, warm-up included."""
        return int(self.rate * self.duration_s)

    def key(self, index: int) -> bytes:
        """The key of a row. Keys sort like their numbers."""
        return self.prefix + b"%012d" % index


@dataclass(frozen=True, slots=True)
class BenchCall:
    """One call: ``value`` for put, a first key for scan."""

    kind: str
    key: bytes
    value: bytes = b""


class Calls:
    """The calls of a load, one after the other: the same seed makes the same ones."""

    def __init__(self, load: Load) -> None:
        self._load = load
        self._rng = Random(load.seed)
        # Random bytes do not compress; slices of one pool cost nothing to make.
        self._pool = self._rng.randbytes(max(VALUE_POOL_BYTES, load.value_bytes * 2))

    def next(self) -> BenchCall:
        """The next call, with a key drawn uniformly at random."""
        load, rng = self._load, self._rng
        kind = load.workload
        if kind == "mixed":
            kind = "get" if rng.random() * 100 < load.read_percent else "put"
        key = load.key(rng.randrange(load.keys))
        return BenchCall(kind, key, self.value() if kind == "put" else b"")

    def value(self) -> bytes:
        """A value of the configured size."""
        size = self._load.value_bytes
        start = self._rng.randrange(len(self._pool) - size + 1)
        return self._pool[start : start + size]


class Results:
    """The results of the calls, without those of the warm-up."""

    def __init__(self) -> None:
        self.latencies: dict[str, Latencies] = {}
        """Latencies of successful calls, by kind."""

        self.errors: dict[str, int] = {}
        """Number of failed calls by error."""

        self.seconds: list[Second] = []
        self.late = Latencies()
        """Open loop: how late calls started compared with the schedule."""

        self.unsent = 0
        """Open loop: scheduled calls that were never started."""

        self.rows = 0
        """Rows returned by scans."""

        self.measured_s = 0.0

    @property
    def done(self) -> int:
        """The number of successful calls."""
        return sum(item.count for item in self.latencies.values())

    @property
    def failed(self) -> int:
        """The number of failed calls."""
        return sum(self.errors.values())

    def succeeded(self, kind: str, took_s: float, at_s: float) -> None:
        """Record a successful call, ``at_s`` after the start of the measurement."""
        found = self.latencies.get(kind)
        if found is None:
            found = self.latencies[kind] = Latencies()
        found.add(took_s)
        self._second(at_s).latencies.add(took_s)

    def failed_of(self, what: str, at_s: float) -> None:
        """Record a failed call, ``at_s`` after the start of the measurement."""
        self.errors[what] = self.errors.get(what, 0) + 1
        self._second(at_s).errors += 1

    def all(self) -> Latencies:
        """Latencies of all kinds together."""
        total = Latencies()
        for item in self.latencies.values():
            total.merge(item)
        return total

    def _second(self, at_s: float) -> Second:
        number = max(0, int(at_s))
        while len(self.seconds) <= number:
            self.seconds.append(Second())
        return self.seconds[number]


class Second:
    """One second of the measurement."""

    __slots__ = ("errors", "latencies")

    def __init__(self) -> None:
        self.latencies = Latencies()
        self.errors = 0


def batches(
    load: Load, calls: Calls, rows_max: int = 512, bytes_max: int = 1 << 20
) -> Iterator[list[tuple[bytes, bytes]]]:
    """All rows of a load, in batches."""
    rows = max(1, min(rows_max, bytes_max // max(1, load.value_bytes)))
    for first in range(0, load.keys, rows):
        yield [(load.key(index), calls.value()) for index in range(first, min(first + rows, load.keys))]
