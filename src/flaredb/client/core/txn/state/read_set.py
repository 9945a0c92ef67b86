"""What a serializable transaction has read, in a form that its commit can compare with a second read.

See docs/design/txn.md#validation.
"""

from collections.abc import Callable, Iterable
from dataclasses import field

from flaredb.client.core.results import Row
from flaredb.client.core.scan_spec import KEYS_ONLY, ScanSpec
from flaredb.client.core.txn.state.key_ranges import NO_RANGES, KeyRanges, Range
from flaredb.client.core.txn.state.own_rows import NO_ROWS, OwnKeys, OwnRows
from flaredb.client.core.txn.state.read_view import Changes
from flaredb.support.lazy_dataclasses import dataclass
from flaredb.txn.clauses import ROW_OVERHEAD_BYTES, Mark, RangeCondition, RowsDigest, ValueCondition, mark_of


@dataclass(slots=True, eq=False)
class ReadRange:
    """A scan, and the rows that it has found."""

    spec: ScanSpec
    own_keys: OwnKeys
    """Where the scan saw the transaction's writes and locks in place of the snapshot's rows."""

    digest: RowsDigest = field(default_factory=RowsDigest)
    last: bytes | None = None
    """The last key that it has returned; None: it has reached the end."""

    counted_beside: OwnRows | None = None
    """Of a count: the own rows that it left out. Of the others only the number is known, ``digest.rows``."""

    deleted: KeyRanges = NO_RANGES
    """Ranges that the scan left out, because the transaction had deleted them."""

    only: Callable[[bytes], bool] | None = None
    """Only the rows with such a value count. No store can check that."""

    def add_page(self, rows: list[Row], is_last: bool) -> None:
        """Take the next rows. ``is_last``: there are no more."""
        self.digest.add(rows, self.own_keys)
        self.last = None if is_last else rows[-1][0]

    def condition(self) -> RangeCondition:
        """That the same scan finds the same rows, for a store to check."""
        spec, found = self.spec, self.digest
        return RangeCondition(*self.passed(), spec.reverse, spec.projection.keys_only, found.rows, found.value())

    def passed(self) -> tuple[bytes, bytes]:
        """The part of the range on which its rows depend."""
        if self.last is None:
            return self.spec.low, self.spec.high
        return (self.last, self.spec.high) if self.spec.reverse else (self.spec.low, self.last + b"\x00")


@dataclass(slots=True)
class ReadSet:
    """All that a transaction has read from its snapshot."""

    keys: dict[bytes, Mark] = field(default_factory=dict)
    ranges: dict[ReadRange, None] = field(default_factory=dict)
    expiries: dict[bytes, int] = field(default_factory=dict)
    """Of the keys whose ttl was read: the Unix time in milliseconds at which they expire; 0: never."""

    required: set[bytes] = field(default_factory=set)
    """Keys whose values count even if the commit locks them, because their expiry is not known."""

    stable: set[bytes] = field(default_factory=set)
    """Those of them that rarely change, and so are worth a lease (reads/read_leases.py)."""

    has_guesses: bool = False
    """The ``required`` values were assumed instead of read, and nothing has confirmed them yet."""

    key_bytes: int = 0
    is_outdated: bool = False
    """A validation has found a change, so another one would too."""

    def note(self, key: bytes, value: bytes | None) -> None:
        """Remember the value of a key."""
        if key not in self.keys:
            self.keys[key] = mark_of(value)
            self.key_bytes += len(key) + len(value or b"") + ROW_OVERHEAD_BYTES

    @classmethod
    def guessed(cls, values: Changes, empty: Iterable[Range], stable: bytes | None) -> ReadSet:
        """What a Guess with these fields would have read."""
        reads = cls(dict.fromkeys(values), required=set(values), has_guesses=bool(values))
        reads.key_bytes = sum(map(len, values)) + len(values) * ROW_OVERHEAD_BYTES
        for key, value in values.items():
            if value is not None:
                reads.keys[key] = mark_of(value)
                reads.key_bytes += len(value)
        for low, high in empty:
            reads.require_empty(low, high)
        if stable is not None:
            reads.stable.add(stable)
        return reads

    def require_empty(self, low: bytes, high: bytes) -> None:
        """Let the commit fail if [low, high) has a key then."""
        self.note_page(ReadRange(ScanSpec(low, high, projection=KEYS_ONLY), NO_ROWS.keys), [], is_last=True)

    def conditions(self, keys: list[bytes]) -> list[ValueCondition]:
        """That these keys are as they were read."""
        return [ValueCondition(key, self.keys[key], self.expiries.get(key)) for key in keys]

    def note_page(self, scan: ReadRange, rows: list[Row], is_last: bool) -> None:
        """Remember the next rows of a scan. ``is_last``: it has found that there are no more."""
        self.ranges[scan] = None
        scan.add_page(rows, is_last)

    @property
    def size_bytes(self) -> int:
        """About how much it takes to read all of it again."""
        return self.key_bytes + (sum(each.digest.size_bytes for each in self.ranges) if self.ranges else 0)
