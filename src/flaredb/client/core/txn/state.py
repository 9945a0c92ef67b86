"""What the client keeps of one running transaction: its timestamps, its writes and its locks."""

from __future__ import annotations

from bisect import bisect_left, insort
from collections.abc import Iterable, Mapping
from dataclasses import field
from enum import Enum
from itertools import islice

from flaredb.client.core.errors import ClosedError, ConflictError, TransactionTooLargeError, shown
from flaredb.client.core.limits import ClientOptions
from flaredb.client.core.txn.adds import Add, Summing, decimal_sum
from flaredb.client.core.txn.key_errors import AGAIN
from flaredb.client.core.txn.key_ranges import NO_RANGES, KeyRanges, Range, holds
from flaredb.client.core.txn.local_latches import Place
from flaredb.client.core.txn.own_rows import NO_ROWS, Entry, OwnRows
from flaredb.client.core.txn.read_set import ReadSet
from flaredb.client.core.txn.view import Changes, Expiry, ReadView
from flaredb.lazy_dataclasses import dataclass

PAIR_OVERHEAD_BYTES = 64
COUNTER_BYTES = 20
READ_KEYS_MAX = 100_000
READ_RANGES_MAX = 10_000
LOCK_TTL_MS = 20_000
"""How long the locks of a pessimistic transaction outlive its client."""


class Phase(Enum):
    """How far a transaction is."""

    OPEN = "is open"
    COMMITTING = "is being committed"
    COMMITTED = "has been committed"
    ROLLED_BACK = "has been rolled back"
    UNKNOWN = "has ended with an unknown outcome"
    TOO_OLD = "is too old: versions that it reads may have been removed"


@dataclass(slots=True)
class HeldLock:
    """A lock that a pessimistic transaction holds."""

    for_update_ts: int
    value: bytes | None = None
    """The newest value when the key was locked; meaningful if ``has_value``."""

    has_value: bool = False
    expires_ms: int = 0
    """Unix time at which that value expires; 0: never."""

    is_read: bool = False
    """The caller has seen that value."""


@dataclass(slots=True)
class Barrier:
    """The GC barrier that all transactions, snapshots and watches of a client share (keeping.py)."""

    name: str = ""
    ts: int = 0
    """Where it was last set, or tried to; 0: it is not set."""

    renew_ms: int = 0
    """PD has confirmed ``ts``, and need not be asked again before this time; 0: it has not."""

    asking_until_ms: int = 0
    """The deadline of the request under way; 0: there is none."""

    refused_until_ms: int = 0
    """PD has refused it: when to try again."""

    kept_from: int = 0
    """PD's txn safe point at its last response."""


@dataclass(slots=True, eq=False)
class TxnState:
    """One transaction.

    An optimistic one locks nothing before its commit, which then fails if a key that it writes or locks has changed
    since ``start_ts``. A pessimistic one locks each key when it writes it.
    """

    options: ClientOptions
    is_pessimistic: bool
    timeout_ms: int
    """What each call may take."""

    until_ms: int | None = None
    """No call goes on after this time; None: not limited."""

    phase: Phase = Phase.OPEN
    start_ts: int = 0
    """Identifies the transaction; 0 until it first reads or locks."""

    began_ms: int = 0
    commit_ts: int = 0
    view: ReadView | None = None
    """What its plain reads see; None until the first one."""

    writes: Changes = field(default_factory=dict)
    expiries: dict[bytes, Expiry] = field(default_factory=dict)
    """Of the writes that expire."""

    adds: dict[bytes, Add] = field(default_factory=dict)
    """What it adds to counters. Those of keys in ``writes`` are void until the commit writes the sums there."""

    add_order: list[bytes] | None = None
    """The keys of ``adds`` in order, once a scan has needed that."""

    deleted: KeyRanges = NO_RANGES
    """Ranges that its commit empties, but for ``writes``. Then it has at least one of these."""

    relies_on: dict[bytes, int] = field(default_factory=dict)
    """Key -> Unix time in milliseconds, of values that it has read and that must not expire before its commit."""

    version: int = 0
    """Counts the changes of ``writes`` and of the values in ``locks``."""

    ordered: OwnRows | None = None
    """These in key order, once a scan has needed that. They hold if they are of this ``version``."""

    size_bytes: int = 0
    checked: set[bytes] = field(default_factory=set)
    """Optimistic: keys to lock at the commit although they are not written."""

    locks: dict[bytes, HeldLock] = field(default_factory=dict)
    """Pessimistic, or taking its turn (repeats.py): the locks held, by key."""

    lock_ttl_ms: int = LOCK_TTL_MS
    """How long these locks last without a heartbeat."""

    asked: set[bytes] = field(default_factory=set)
    """Pessimistic: keys whose lock was asked for without an answer yet. If the caller gave up, they may be locked."""

    shared: KeyRanges = NO_RANGES
    """The ranges that it protects from other writers (range_locks.py)."""

    exclusive: KeyRanges = NO_RANGES
    """Those of them that no other transaction may protect too."""

    asked_ranges: KeyRanges = NO_RANGES
    """All ranges that it may have locked in order to protect them."""

    range_primary: bytes | None = None
    """Like ``primary``, for these locks. It is a key in the first range."""

    unprotected: bytes | None = None
    """A key that a scan has read under a lock which a failed call then gave up. Nothing checks that read."""

    primary: bytes | None = None
    """The key whose lock tells others whether the transaction lives; None while it needs no heartbeats."""

    for_update_ts: int = 0
    """Pessimistic: the newest timestamp of its locks."""

    read_keys: set[bytes] = field(default_factory=set)
    """Keys read without a lock, unless it is optimistic and has ``reads``. No write may pass over a change since."""

    read_ranges: list[tuple[bytes, bytes]] = field(default_factory=list)
    """Pessimistic: the same for scans."""

    scanned: list[Range] = field(default_factory=list)
    """With snapshot isolation: the ranges that its scans and counts were asked for."""

    is_snapshot: bool = False
    """It cannot write, so it need not remember its reads."""

    reads: ReadSet | None = None
    """Serializable: what it has read. None: snapshot isolation."""

    tried_ts: int = 0
    """start_ts of a one-phase commit of the same writes that may have taken effect: the commit goes on with that."""

    place: Place | None = None
    """Its place at the client's local latches, which may be that of an earlier attempt."""

    is_repeated: bool = False
    """After a conflict another attempt follows, and takes ``place`` over."""

    is_abandoned: bool = False
    """Its caller has left it, or its object was collected: the keeper gives up what it still has."""

    id: str = ""
    """Unique in the cluster."""

    kept_ms: int = 0
    """When its lock was last prolonged."""

    kept_until_ms: int | None = None
    """When it counts as abandoned; None: never."""

    past_ts: int = 0
    """Of a snapshot of the past: the timestamp whose versions PD is asked to keep."""

    keeps_versions: bool = False
    """PD has confirmed that."""

    @property
    def commit_bytes(self) -> int:
        """The size of what its commit writes, and of what it reads again."""
        return self.size_bytes if self.reads is None else self.size_bytes + self.reads.size_bytes

    @property
    def primaries(self) -> list[bytes]:
        """The keys whose locks need heartbeats."""
        return [key for key in (self.primary, self.range_primary) if key is not None]

    @property
    def protects_scans(self) -> bool:
        """Whether it locks the ranges that it reads. With snapshot isolation a change there is no conflict."""
        return self.is_pessimistic and self.reads is not None

    def check_open(self) -> None:
        """Errors: ClosedError if the transaction has ended."""
        if self.phase is not Phase.OPEN:
            if self.is_snapshot and self.phase is Phase.ROLLED_BACK:
                raise ClosedError("this snapshot has ended with its block; take another")
            raise ClosedError(f"this transaction {self.phase.value}; begin another")

    def deadline_ms(self, now_ms: int, timeout_ms: int | None = None) -> int:
        """When a call that begins now must end. ``timeout_ms``: the call's own."""
        due_ms = now_ms + (timeout_ms or self.timeout_ms)
        return due_ms if self.until_ms is None else min(due_ms, self.until_ms)

    def write(self, key: bytes, value: bytes | None, expiry: Expiry | None = None) -> None:
        """Buffer a write; None deletes. Errors: TransactionTooLargeError; nothing is buffered then."""
        self.write_all({key: value}, expiry)

    def write_all(self, pairs: Changes, expiry: Expiry | None = None) -> None:
        """Buffer all of these writes or, after TransactionTooLargeError, none."""
        self.size_bytes = self.size_with(pairs)
        self.writes.update(pairs)
        if self.ordered is None:
            self.version += 1
        else:
            self._note_own(pairs)
        for key, value in pairs.items() if expiry is not None or self.expiries else ():
            if expiry is not None and value is not None:
                self.expiries[key] = expiry
            else:
                self.expiries.pop(key, None)

    def add(self, key: bytes, amount: int, expiry: Expiry | None, summing: Summing) -> None:
        """Buffer an add. Errors: TransactionTooLargeError, and those of ``summing``; nothing is buffered then."""
        self.check_open()
        if key in self.writes or key in self.deleted:
            value = self.writes.get(key)
            self.write(key, summing(key, value, amount), expiry if value is None else self.expiries.get(key))
        elif (earlier := self.adds.get(key)) is not None:
            self.adds[key] = Add(int(decimal_sum(key, b"%d" % earlier.amount, amount)), earlier.expiry, summing)
        else:
            self.size_bytes = self.size_with({key: bytes(COUNTER_BYTES)})
            self.adds[key] = Add(amount, expiry, summing)
            if self.add_order is not None:
                insort(self.add_order, key)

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
        size_bytes, key = self.size_bytes, b""
        for key, value in pairs.items():
            size_bytes += _growth(self.writes, key, value)
        self.check_size(size_bytes, key)
        return size_bytes

    def collect(self, given: Iterable[tuple[bytes, bytes | None]]) -> Changes:
        """The writes of one call. Errors: TransactionTooLargeError, without reading further than the limit."""
        pairs: Changes = {}
        size_bytes = self.size_bytes
        for key, value in given:
            size_bytes += _growth(pairs if key in pairs else self.writes, key, value)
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

    def hold(self, locks: Mapping[bytes, HeldLock]) -> None:
        """Take new locks."""
        for key, lock in locks.items() if self.deleted else ():
            lock.has_value &= key not in self.deleted
        self.locks.update(locks)
        self._note_own({key: lock for key, lock in locks.items() if lock.has_value and key not in self.writes})

    def drop_lock(self, key: bytes) -> None:
        """Forget a lock, if it is held, that is being given up while the transaction goes on."""
        if (held := self.locks.pop(key, None)) is not None:
            self.version += 1
            if held.is_read:
                self.unprotected = key

    def _note_own(self, entries: Mapping[bytes, Entry]) -> None:
        ordered, version = self.ordered, self.version
        if ordered is not None and ordered.keys.version == version:
            self.ordered = ordered.updated(entries, version + 1)
        self.version = version + 1

    def own_rows(self) -> OwnRows:
        """What this transaction sees in place of its snapshot: values that it has locked, and its writes.

        Another thread may be writing. That is why each table is copied in one step, after the version was read.
        """
        version, ordered = self.version, self.ordered
        if ordered is not None and ordered.keys.version >= version:
            return ordered
        entries: dict[bytes, Entry] = {key: lock for key, lock in self.locks.copy().items() if lock.has_value}
        entries.update(self.writes)
        if not entries:
            return NO_ROWS
        self.ordered = ordered = OwnRows.of(entries, version)
        return ordered

    def own_values(self, keys: Iterable[bytes]) -> Changes:
        """The same for some keys."""
        found: Changes = {}
        for key in keys if self.writes or self.locks else ():
            if key in self.writes or (self.deleted and key in self.deleted):
                found[key] = self.writes.get(key)
            elif (held := self.locks.get(key)) is not None and held.has_value:
                found[key] = held.value
        return found

    def note_scanned_locks(self, locks: Iterable[tuple[bytes, HeldLock]]) -> None:
        """Remember that a scan has used the values of locks, which were held when it began."""
        for key, held in locks:
            held.is_read = True
            if self.locks.get(key) is not held:
                self.unprotected = key
            if self.reads is not None and held.expires_ms:
                self.relies_on.setdefault(key, held.expires_ms)

    def note_read(self, keys: list[bytes]) -> None:
        """Remember keys that were read without a lock."""
        if self.is_pessimistic or (self.reads is None and not self.is_snapshot):
            self.read_keys.update(keys)
            if len(self.read_keys) > READ_KEYS_MAX:
                self.read_keys.clear()
                self.read_ranges = [(b"", b"")]

    def note_scan(self, low: bytes, high: bytes) -> None:
        """Remember a range that is being read."""
        if self.is_pessimistic:
            self.read_ranges.append((low, high))
        if self.reads is None and not self.is_snapshot:
            self.scanned.append((low, high))
            if len(self.scanned) > READ_RANGES_MAX:
                self.scanned = [(b"", b"")]

    def has_read_in(self, wanted: Range) -> bool:
        """With snapshot isolation: whether it may have read a key of the range that it has not deleted since."""
        ranges = NO_RANGES.plus([*self.scanned, *self.read_ranges])
        if any(ranges.outside(*part) != [part] for part in self.deleted.outside(*wanted)):
            return True
        return any(holds(wanted, key) for key in self.read_keys.copy())

    def was_read(self, key: bytes) -> bool:
        """Whether a plain read has seen the key."""
        return key in self.read_keys or any(low <= key and (not high or key < high) for low, high in self.read_ranges)


def _growth(writes: Changes, key: bytes, value: bytes | None) -> int:
    """By how many bytes ``writes`` grow if the key gets this value."""
    before = len(writes[key] or b"") if key in writes else -len(key) - PAIR_OVERHEAD_BYTES
    return len(value or b"") - before


def changed_since_read(key: bytes) -> ConflictError:
    """The error for a key that changed between a plain read and its lock."""
    return ConflictError(
        f"another transaction has changed key {shown(key)} since this one read it: {AGAIN}. "
        "get_for_update reads and locks in one step",
        key=key,
    )
