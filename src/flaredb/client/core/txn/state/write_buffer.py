"""The writes of a transaction until its commit. Only its calls change them, so a commit can be retried."""

from bisect import bisect_left, insort
from collections.abc import Iterable
from itertools import islice

from msgspec import Struct, field

from flaredb.client.core.errors import TransactionTooLargeError
from flaredb.client.core.limits import ClientOptions
from flaredb.client.core.txn.state.adds import Add, Summing, decimal_sum
from flaredb.client.core.txn.state.key_ranges import NO_RANGES, KeyRanges, Range, holds
from flaredb.client.core.txn.state.read_view import Changes, Expiry
from flaredb.txn.clauses import Change, Take
from flaredb.txn.commands import Mutation

PAIR_OVERHEAD_BYTES = 64
COUNTER_BYTES = 20

KeyChange = tuple[Mutation, Change | None, Expiry | None]
"""The write of one key, as a conditional write has it."""


class WriteBuffer(Struct):
    """What a commit is to do."""

    options: ClientOptions
    writes: Changes = field(default_factory=dict)
    expiries: dict[bytes, Expiry] = field(default_factory=dict)
    """Of the writes that expire."""

    adds: dict[bytes, Add] = field(default_factory=dict)
    """What it adds to counters. Those of keys in ``writes`` are void."""

    add_order: list[bytes] | None = None
    """The keys of ``adds`` in order, once a scan has needed that."""

    deleted: KeyRanges = NO_RANGES
    """Ranges that its commit empties, but for ``writes``. Then it has at least one of these."""

    cleared: list[Range] = field(default_factory=list)
    """All ranges that it was asked to delete, also those that it deletes key by key."""

    checked: set[bytes] = field(default_factory=set)
    """Optimistic: keys to lock at the commit although they are not written."""

    change: KeyChange | None = None
    """In place of all these: a single call's change of the newest value, which only a conditional write can make."""

    take: Take | None = None
    """What goes with that change."""

    size_bytes: int = 0

    @property
    def is_empty(self) -> bool:
        """True if a commit would write nothing."""
        return not self.writes and not self.adds and self.change is None

    def write_all(self, pairs: Changes, expiry: Expiry | None) -> None:
        """Take all of these writes or, after TransactionTooLargeError, none."""
        self.size_bytes = self.size_with(pairs)
        self.writes.update(pairs)
        for key, value in pairs.items() if expiry is not None or self.expiries else ():
            if expiry is not None and value is not None:
                self.expiries[key] = expiry
            else:
                self.expiries.pop(key, None)

    def add(self, key: bytes, amount: int, expiry: Expiry | None, summing: Summing) -> None:
        """Take an add to a key that is neither written nor deleted. Errors: ClientError; nothing is taken then."""
        if (earlier := self.adds.get(key)) is not None:
            self.adds[key] = Add(int(decimal_sum(key, b"%d" % earlier.amount, amount)), earlier.expiry, summing)
        else:
            self.size_bytes = self.size_with({key: bytes(COUNTER_BYTES)})
            self.adds[key] = Add(amount, expiry, summing)
            if self.add_order is not None:
                insort(self.add_order, key)

    def note_cleared(self, wanted: Range) -> None:
        """Note that the delete of a range begins."""
        self.cleared.append(wanted)

    def delete_range(self, wanted: Range) -> None:
        """Take the delete of a whole range. Pre: the writes in it are deletes."""
        self.adds, self.add_order = {key: add for key, add in self.adds.items() if not holds(wanted, key)}, None
        self.deleted = self.deleted.plus([wanted])

    def check_at_commit(self, keys: Iterable[bytes]) -> None:
        """Have the commit fail if one of these keys has changed."""
        self.checked.update(keys)

    def counters(self) -> list[bytes]:
        """The keys whose adds are not void, in order."""
        return sorted(self.adds.keys() - self.writes.keys())

    def add_to(self, key: bytes) -> Add | None:
        """What is to be added to the value that the cluster has for a key."""
        return None if key in self.writes else self.adds.get(key)

    def adds_between(
        self, low: bytes, high: bytes, reverse: bool = False, limit: int | None = None
    ) -> dict[bytes, Add]:
        """The same for a range, as far as a scan can get. An empty ``high`` means no bound."""
        adds, order = self.adds, self.add_order
        if order is None or len(order) != len(adds):  # another thread may have added while they were sorted
            order = self.add_order = sorted(adds)
        keys = order[bisect_left(order, low) : bisect_left(order, high) if high else None]
        wanted = (key for key in (reversed(keys) if reverse else keys) if key in adds and key not in self.writes)
        return {key: adds[key] for key in islice(wanted, limit)}

    def size_with(self, pairs: Changes) -> int:
        """What ``size_bytes`` would be after these writes. Errors: TransactionTooLargeError."""
        size_bytes, writes, key = self.size_bytes, self.writes, b""
        for key, value in pairs.items():
            size_bytes += len(value or b"")
            size_bytes += -len(writes[key] or b"") if key in writes else len(key) + PAIR_OVERHEAD_BYTES
        self.check_size(size_bytes, key)
        return size_bytes

    def collect(self, given: Iterable[tuple[bytes, bytes | None]]) -> Changes:
        """The writes of one call. Errors: TransactionTooLargeError, without reading further than the limit."""
        pairs: Changes = {}
        size_bytes, size_bytes_max = self.size_bytes, self.options.transaction_bytes_max
        for key, value in given:
            writes = pairs if key in pairs else self.writes
            size_bytes += len(value or b"")
            size_bytes += -len(writes[key] or b"") if key in writes else len(key) + PAIR_OVERHEAD_BYTES
            if size_bytes > size_bytes_max:
                self.check_size(size_bytes, key)
            pairs[key] = value
        return pairs

    def check_size(self, size_bytes: int, key: bytes, advice: str = "split the work into several transactions") -> None:
        """Errors: TransactionTooLargeError if a transaction cannot have writes of this size."""
        if size_bytes > self.options.transaction_bytes_max:
            raise TransactionTooLargeError(
                "this transaction",
                size_bytes,
                self.options.transaction_bytes_max,
                f"client option transaction_bytes_max; {advice}",
                key=key,
            )
