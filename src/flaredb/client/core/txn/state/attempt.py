"""One attempt to commit a transaction: its timestamps, its locks, its sums, and how far its commit has got.

The stores know an attempt by its ``start_ts``. Nothing in it is ever reset: a retry makes a new one, and the plans that
still clean up after the old one keep that. What the caller is told follows from the attempt alone (``error_for``).
"""

from collections.abc import Iterable
from typing import NamedTuple

from msgspec import Struct, field

from flaredb.client.core.errors import UndeterminedError, shown
from flaredb.client.core.txn.state.key_ranges import NO_RANGES, KeyRanges
from flaredb.client.core.txn.state.read_view import Expiry
from flaredb.txn.commands import MAX_TS

LOCK_TTL_MS = 20_000
"""How long the locks of a pessimistic transaction outlive its client."""

TTL_MS_MIN = 3_000
"""The same for a single call, and for an optimistic commit of up to TTL_KEYS keys."""

TTL_KEYS = 100_000


class HeldLock(Struct):
    """A pessimistic lock that an attempt holds."""

    for_update_ts: int
    value: bytes | None = None
    """The newest value when the key was locked; meaningful if ``has_value``."""

    has_value: bool = False
    expires_ms: int = 0
    """Unix time at which that value expires; 0: never."""

    is_read: bool = False
    """The caller has seen that value."""


class Sum(NamedTuple):
    """What an attempt writes to a counter."""

    value: bytes
    expiry: Expiry | None
    valid_until_ms: int
    """Unix time at which the value expires that the sum, or a read of the counter, rests on; 0: never."""


class Attempt(Struct, eq=False):
    """All that a transaction has done in the cluster under one ``start_ts``."""

    lock_ttl_ms: int = LOCK_TTL_MS
    """How long its pessimistic locks last without a heartbeat."""

    start_ts: int = 0
    """0 until it first reads, locks or prewrites."""

    began_ms: int = 0
    for_update_ts: int = 0
    """The newest timestamp of its pessimistic locks."""

    # ------------------------------------------------ locks on keys (locking/pessimistic.py)

    locks: dict[bytes, HeldLock] = field(default_factory=dict)
    asked: set[bytes] = field(default_factory=set)
    """Keys whose lock was asked for without an answer yet. If the caller gave up, they may be locked."""

    is_withdrawn: bool = False
    """Its locks are being released, so it must neither ask for another nor use one that it gets."""

    primary: bytes | None = None
    """The key whose lock tells others whether the attempt lives; None while it needs no heartbeats."""

    sums: dict[bytes, Sum] = field(default_factory=dict)
    """The new values of the counters that it has locked (commit/sums.py)."""

    # ------------------------------------------------ locks on ranges (locking/range_locks.py)

    shared: KeyRanges = NO_RANGES
    """The ranges that it protects from other writers."""

    exclusive: KeyRanges = NO_RANGES
    """Those of them that no other transaction may protect too."""

    asked_ranges: KeyRanges = NO_RANGES
    """All ranges that it may have locked in order to protect them."""

    range_primary: bytes | None = None
    """Like ``primary``, for these locks. It is a key in the first range."""

    missing_right: str = ""
    """The refusal of a lock that would have protected its reads."""

    # ------------------------------------------------ the commit (commit/protocol.py)

    commit_key: bytes | None = None
    """The primary that its prewrites name; None before they begin."""

    beats: int = 0
    next_beat_ms: int = 0
    """How many heartbeats it has sent, and until when the last one makes another needless."""
    unanswered_ms: int = 0
    """When it sent the first heartbeat since the last one ended; 0: none is under way."""

    prewrite_ttl_ms: int = 0
    """How long their locks last without a heartbeat; 0 before they begin."""

    leased: tuple[bytes, ...] = ()
    leased_until_ts: int = MAX_TS
    """Keys that it need not check if it commits by this timestamp (reads/read_leases.py)."""

    prewritten: set[bytes] = field(default_factory=set)
    """Keys that are prewritten, or may be."""

    has_response: bool = False
    """Some prewrite is known to have been carried out."""

    async_keys: int = 0
    """Once so many keys are prewritten, it is committed; 0: it is no async commit, or a server has declined that."""

    max_commit_ts: int = 0
    """The largest commit timestamp that any of its requests lets a store choose."""

    is_unanswered: bool = False
    """A request that commits it by itself has got no response."""

    is_refused: bool = False
    """A server has answered that it is not committed and never can be."""

    commit_ts: int = 0
    """Other than 0: it is known to be committed."""

    result: bytes | None = None
    """What the leader has returned for the change of a single call."""

    def begin(self, ts: int, now_ms: int) -> None:
        """Take a timestamp as ``start_ts``, unless another call of the transaction was quicker."""
        if not self.start_ts:
            self.start_ts, self.began_ms = ts, now_ms

    def advance(self, ts: int) -> None:
        """Let later locks, the commit, and a snapshot that is not taken yet come after ``ts``."""
        self.for_update_ts = max(self.newest_ts, ts)

    def withdraw(self) -> None:
        """Let it take no more locks."""
        self.is_withdrawn = True

    def note_missing_right(self, refusal: str) -> None:
        """Remember why it could not lock what it reads."""
        self.missing_right = refusal

    def limit_locks(self, ttl_ms: int) -> None:
        """Let the locks that it takes from now on last only so long."""
        self.lock_ttl_ms = ttl_ms

    def rely_on_lease(self, key: bytes, last_ts: int) -> None:
        """Note that a key has the value which the transaction has read, from ``start_ts`` up to ``last_ts``."""
        self.leased, self.leased_until_ts = (*self.leased, key), min(self.leased_until_ts, last_ts)

    @property
    def newest_ts(self) -> int:
        """The largest of its timestamps so far."""
        return max(self.start_ts, self.for_update_ts)

    @property
    def primaries(self) -> list[bytes]:
        """The keys whose locks need heartbeats."""
        return [key for key in (self.primary, self.range_primary) if key is not None]

    def note_beat_ended(self) -> None:
        """Note that a heartbeat has got its outcome."""
        self.unanswered_ms = 0

    def note_beat(self, now_ms: int, next_ms: int) -> None:
        """Count a heartbeat of its primaries."""
        self.unanswered_ms = (self.unanswered_ms or now_ms) if self.primaries else 0
        self.beats, self.next_beat_ms = self.beats + 1, next_ms if self.primaries else 0

    def begin_prewrite(self, primary: bytes, async_keys: int, ttl_ms: int) -> None:
        """Note that the first phase begins."""
        self.commit_key = self.primary = primary
        self.async_keys, self.prewrite_ttl_ms, self.next_beat_ms = async_keys, ttl_ms, 0

    def note_prewrite(self, keys: Iterable[bytes]) -> None:
        """Note a prewrite that was carried out."""
        self.prewritten.update(keys)
        self.has_response = True

    def note_unanswered_prewrite(self, keys: Iterable[bytes], may_have_committed: bool) -> None:
        """Note one that may have been."""
        self.prewritten.update(keys)
        self.is_unanswered |= may_have_committed

    def allow_until(self, ts: int) -> int:
        """Note the ``max_commit_ts`` of a request, and return it."""
        self.max_commit_ts = max(self.max_commit_ts, ts)
        return ts

    def note_conditional_write(self, keys: set[bytes], commit_ts: int, result: bytes | None) -> None:
        """Note the commit of these keys by one request, or with 0 that it had nothing to change."""
        self.prewritten, self.commit_ts, self.result = keys, commit_ts, result

    def note_unanswered_write(self, primary: bytes) -> None:
        """Note a conditional write whose outcome is unknown."""
        self.commit_key, self.is_unanswered = primary, True

    @property
    def may_be_committed(self) -> bool:
        """False only if it is certain that nobody will ever find it committed (txn/status_rule.py).

        Pre: none of its requests is under way.
        """
        if self.commit_ts or self.is_refused:
            return bool(self.commit_ts)
        return self.is_unanswered or 0 < self.async_keys == len(self.prewritten)

    def error_for(self, cause: Exception) -> Exception:
        """What to tell the caller if ``cause`` has stopped the attempt. Only UndeterminedError allows for a commit."""
        if self.commit_key is None or not self.may_be_committed:
            return cause
        error = UndeterminedError(
            f"the outcome of the transaction that began at {self.start_ts} is unknown, because its commit got no "
            f"response: either all of its writes are applied or none. Read one of its keys, such as "
            f"{shown(self.commit_key)}, to find out, once new_id() is above {self.max_commit_ts} ({cause})",
            key=self.commit_key,
            region_id=getattr(cause, "region_id", 0),
            history=getattr(cause, "history", ""),
        )
        error.__cause__, error.last_commit_ts = cause, self.max_commit_ts
        return error
