"""What a conditional write has beside its mutations: conditions, and changes that the leader computes.

A check of reads has conditions alone (docs/design/txn.md#validation).
The structs are sent as MessagePack arrays. A store refuses more fields than it knows.
See docs/design/txn.md#one-request.
"""

from collections.abc import Container, Iterable, Sequence
from hashlib import blake2b

from msgspec import Struct

from flaredb.model.modify import Action

WRITTEN_ROWS_MAX = 3_072
"""Of one write, in which a key that has a version counts twice, because that moves to its history. The store's other
clients wait while it is decided, and while it is applied (``python -m bench neighbour``)."""

CHECKED_ROWS_MAX = 256
RANGES_MAX = 32
"""Of the conditions of one write."""

KEPT_BYTES_MAX = 1_024
"""Of longer values only a digest is kept."""

TAKEN_BYTES_MAX = 16 * 1024
"""Of the row that a Take returns."""

ROW_OVERHEAD_BYTES = 64

Mark = bytes | tuple[bytes] | None
"""Stands for a value: the value itself, its digest in a tuple, or None for no value."""


def mark_of(value: bytes | None) -> Mark:
    """Equal values, and no others, have equal marks."""
    return value if value is None or len(value) <= KEPT_BYTES_MAX else (blake2b(value).digest(),)


class RowsDigest:
    """A digest of rows in their order."""

    def __init__(self) -> None:
        self.rows = 0
        self.size_bytes = 0
        self._hash = blake2b()

    def add(self, rows: Iterable[tuple[bytes, bytes]], left_out: Container[bytes]) -> None:
        """Add the next rows, except those of the keys ``left_out``."""
        parts = [b"%d,%d:%b%b" % (len(key), len(value), key, value) for key, value in rows if key not in left_out]
        data = b"".join(parts)
        self.rows += len(parts)
        self.size_bytes += len(data) + len(parts) * ROW_OVERHEAD_BYTES
        self._hash.update(data)

    def value(self) -> bytes:
        """Equal for the same rows, and for no others."""
        return self._hash.digest()


class ValueCondition(Struct, array_like=True, forbid_unknown_fields=True):
    """A key has this value, or none."""

    key: bytes
    mark: Mark
    expires_ms: int | None = None
    """When the value must expire; 0: never; None: at any time."""

    def holds(self, value: bytes | None, expires_ms: int) -> bool:
        """Whether a read that finds this meets the condition."""
        mark = (blake2b(value).digest(),) if value is not None and type(self.mark) is tuple else value
        return mark == self.mark and self.expires_ms in (None, expires_ms)


class RangeCondition(Struct, array_like=True, forbid_unknown_fields=True):
    """A scan of [low, high) finds these rows. An empty ``high`` is no bound."""

    low: bytes
    high: bytes
    reverse: bool
    keys_only: bool
    rows: int
    digest: bytes
    """Empty: only the number of rows matters."""

    def holds(self, rows: Sequence[tuple[bytes, bytes]]) -> bool:
        """Whether a scan that finds these rows meets the condition."""
        found = RowsDigest()
        found.add(rows if self.digest else (), ())
        return len(rows) == self.rows and self.digest in (b"", found.value())


class Change(Struct, array_like=True, forbid_unknown_fields=True, frozen=True):
    """Applies a mutation to the key's newest value. Without one, a version after ``start_ts`` is a conflict."""

    action: Action | None = None
    """The mutation's value is its operand. None: the mutation is written as it is."""

    expected: tuple[bytes | None] | None = None
    """Of a compare-and-swap, whose result is the value before."""

    size_bytes_max: int = 0
    """Of the value that an action makes; 0: any."""

    @property
    def reads(self) -> bool:
        """False for a plain put or delete."""
        return self.action is not None or self.expected is not None


class Take(Struct, array_like=True, forbid_unknown_fields=True):
    """Deletes the first free entry of [start, end), which the leader chooses. Its key has a name from ``name_at`` on.

    The result is the entry's key and the value of its row, as a MessagePack array. A repeated request has none.
    """

    low: bytes
    high: bytes
    """All that it reads and writes lies in [low, high)."""

    start: bytes
    end: bytes
    name_at: int
    row_prefix: bytes
    """This and the name make the key of the entry's row, which must have a value."""

    inserts: list[tuple[bytes, bytes]]
    """The prefixes of keys that must have no value, and what they get. The name replaces the first ``*`` of a value."""


class Clauses(Struct, array_like=True, forbid_unknown_fields=True):
    """The keys of ``changes`` and ``ttls_ms`` are positions of mutations. A ttl counts from the commit."""

    changes: dict[int, Change] = {}
    ttls_ms: dict[int, int] = {}
    values: list[ValueCondition] = []
    ranges: list[RangeCondition] = []
    wants_result: bool = False
    """It is a single call with one change, which writes nothing if it changes nothing."""

    cancels: bool = False
    """Do not commit. Unless an earlier request with this ``start_ts`` has done so, make sure that none will."""

    take: Take | None = None
    """It comes alone, with a LOCK of the key that will record the outcome. The leader adds the rest (taking.py)."""

    @property
    def has_conditions(self) -> bool:
        """True if it reads more than its changes do."""
        return bool(self.values or self.ranges or self.take)

    def read_ranges(self) -> list[tuple[bytes, bytes]]:
        """What the conditions read, with each key as a range."""
        keys = [(each.key, each.key + b"\x00") for each in self.values]
        taken = [] if self.take is None else [(self.take.low, self.take.high)]
        return keys + [(each.low, each.high) for each in self.ranges] + taken
