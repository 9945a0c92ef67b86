"""What a serializable transaction has read, in a form that its commit can compare with a second read (ADR 53)."""

from __future__ import annotations

from dataclasses import field

from flaredb.client.core.results import Row
from flaredb.client.core.txn.key_ranges import NO_RANGES, KeyRanges
from flaredb.client.core.txn.own_rows import OwnKeys, OwnRows
from flaredb.lazy_dataclasses import dataclass
from flaredb.txn.terms import ROW_OVERHEAD_BYTES, Mark, RowsDigest, mark_of


@dataclass(slots=True, eq=False)
class ReadRange:
    """A scan of [low, high), and the rows that it has found."""

    low: bytes
    high: bytes
    reverse: bool
    keys_only: bool
    own_keys: OwnKeys
    """Keys for which the scan saw the transaction's own writes or locks, not the snapshot."""

    digest: RowsDigest = field(default_factory=RowsDigest)
    last: bytes | None = None
    """The last key that it has returned; None: it has reached the end."""

    counted_beside: OwnRows | None = None
    """Of a count: the transaction's own rows then. Of the others only the number is known, ``digest.rows``."""

    deleted: KeyRanges = NO_RANGES
    """Ranges that the scan left out, because the transaction had deleted them."""

    def passed(self) -> tuple[bytes, bytes]:
        """The part of the range on which its rows depend."""
        if self.last is None:
            return self.low, self.high
        return (self.last, self.high) if self.reverse else (self.low, self.last + b"\x00")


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
    """Those of them that rarely change, and so are worth a lease (read_leases.py)."""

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

    def note_page(self, scan: ReadRange, rows: list[Row], is_last: bool) -> None:
        """Remember the next rows of a scan. ``is_last``: it has found that there are no more."""
        self.ranges[scan] = None
        scan.digest.add(rows, scan.own_keys)
        scan.last = None if is_last else rows[-1][0]

    @property
    def size_bytes(self) -> int:
        """About how much it takes to read all of it again."""
        return self.key_bytes + (sum(each.digest.size_bytes for each in self.ranges) if self.ranges else 0)
