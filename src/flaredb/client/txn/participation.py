"""How recipes take part in a transaction (docs/design/tables.md#recipes)."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any, Generic, Protocol, TypeVar, cast

from flaredb.client.core.deadlines import Deadline
from flaredb.client.core.errors import ClosedError, ConflictError, shown
from flaredb.client.core.limits import Timeout, check_timeout
from flaredb.client.core.scan_spec import ScanSpec
from flaredb.client.core.txn.cluster.expiry import expiry_of
from flaredb.client.core.txn.shared.txn_core import TxnCore
from flaredb.client.core.txn.state.key_errors import AGAIN
from flaredb.client.core.txn.state.own_rows import NO_ROWS
from flaredb.client.core.txn.state.read_set import ReadRange, ReadSet
from flaredb.client.core.txn.state.read_view import Expiry
from flaredb.client.core.txn.state.transaction import Phase, TxnState
from flaredb.txn.clauses import mark_of

Order = TypeVar("Order")


class Participant(Protocol):
    """A recipe that has work to do when the commit begins."""

    def prepare(self, txn: Any) -> Any:
        """Write to ``txn``, or add conditions to its commit. A coroutine if the transaction is asyncio's."""


class Participation(Generic[Order]):
    """A transaction as recipes see it. The commit checks their conditions at its timestamp, whatever the isolation."""

    __slots__ = ("_core", "_is_closed", "_participants", "_txn", "order")

    def __init__(self, core: TxnCore, txn: TxnState, order: Order) -> None:
        self._core = core
        self._txn = txn
        self.order = order
        """Its ``alone`` lets several calls count as one."""
        self._participants: dict[object, Participant] = {}
        self._is_closed = False

    def add[P: Participant](self, name: object, participant: P) -> P:
        """The participant of this name; the first one stays. Errors: ClosedError if the commit has begun."""
        found = self._participants.setdefault(name, participant)
        if self._is_closed:  # only now, so that a commit in another thread either finds it or is noticed
            raise ClosedError(f"this transaction {Phase.COMMITTING.value}; begin another")
        return cast(P, found)

    def close(self) -> Iterator[Participant]:
        """Take no more participants, and hand out those that there are."""
        self._is_closed = True
        while self._participants:
            yield self._participants.popitem()[1]

    @contextmanager
    def limited(self, timeout: Timeout) -> Iterator[None]:
        """Give the calls of the block this timeout, all together. Pre: inside ``order.alone``."""
        txn = self._txn
        before = txn.timeout_ms, txn.limit
        if timeout is not None:
            txn.timeout_ms = check_timeout(timeout, self._core.options)
            txn.limit = Deadline(self._core.now_ms, txn.timeout_ms, True, txn.limit)
        try:
            yield
        finally:
            txn.timeout_ms, txn.limit = before

    @property
    def has_work(self) -> bool:
        """True if the commit has writes to apply, or recipes to prepare."""
        return not self._txn.buffer.is_empty or bool(self._participants)

    @property
    def commit_bytes(self) -> int:
        """The size of what the commit writes, and of what it reads again."""
        return self._txn.commit_bytes

    def use_reserve(self) -> None:
        """Let full stores take this transaction like a delete."""
        self._txn.may_use_reserve = True

    def make_one_call(self) -> None:
        """Say that the whole transaction runs within one call of the program. That saves its commit a timestamp."""
        self._txn.is_one_call = True

    def prefetch(self, key: bytes) -> None:
        """Let the next get also fetch this key, if that takes no other request. This is no read of the key."""
        if (cache := self._txn.cache) is not None:
            cache.wanted = key

    def has_written(self, key: bytes) -> bool:
        """True if the transaction puts or deletes the key."""
        return key in self._txn.buffer.writes or key in self._txn.buffer.deleted

    def has_covered(self, key: bytes) -> bool:
        """True if the transaction writes the key, or its commit checks a range that has it."""
        scanned = (each.passed() for each in (self._txn.reads.ranges if self._txn.reads else ()))
        return self.has_written(key) or any(low <= key and (not high or key < high) for low, high in scanned)

    def expiry_of(self, key: bytes) -> Any:
        """When the value expires that was just read or written, as a ``ttl`` for that very moment; None: never."""
        return expiry_of(self._txn, key)

    def expiry_at(self, unix_ms: int | None) -> Any:
        """A ``ttl`` for this very Unix time. Pre: the transaction has read, so it knows the offset of timestamps."""
        return (
            None
            if unix_ms is None
            else Expiry(self._core.local.pd_news.offset.physical_ms(unix_ms), is_from_commit=False)
        )

    def require_value(self, key: bytes, value: bytes | None, is_stable: bool = False) -> None:
        """Let the commit fail unless the key has this value then. Errors: ConflictError if it has read another.

        ``is_stable``: the key rarely changes, and whoever changes it can wait for the end of a read lease.
        """
        reads = self._reads()
        reads.note(key, value)
        reads.required.add(key)
        if is_stable:
            reads.stable.add(key)
        if reads.keys[key] != mark_of(value):
            raise ConflictError(f"key {shown(key)} has changed since this transaction read it: {AGAIN}", key=key)

    def require_empty(self, low: bytes, high: bytes) -> None:
        """Let the commit fail if [low, high) has a key then."""
        self._reads().require_empty(low, high)

    def require_none(self, low: bytes, high: bytes, matches: Callable[[bytes], bool]) -> None:
        """Let the commit fail if [low, high) has such a value then. It reads the whole range for that."""
        self._reads().note_page(ReadRange(ScanSpec(low, high), NO_ROWS.keys, only=matches), [], is_last=True)

    def _reads(self) -> ReadSet:
        """Pre: the transaction reads no more, or with snapshot isolation those reads are checked too."""
        if self._txn.reads is None:
            self._txn.reads = ReadSet()
        return self._txn.reads
