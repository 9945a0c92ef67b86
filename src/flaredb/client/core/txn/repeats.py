"""The attempts of a transaction that is repeated after conflicts.

The first ones follow each other at once. After that it *takes its turn*: before it reads anything it queues for the
locks of the keys and ranges that it has lost on, and of a few keys that each attempt writes, so that it cannot lose on
them again. If it then loses on something else, it locks all that it has used. In an optimistic transaction these locks
last only about as long as an attempt needs. So one that hangs, or waits for another one that it has started, does not
hold up the others.
"""

from __future__ import annotations

from itertools import pairwise
from os.path import commonprefix

from flaredb.client.core.deadlines import conflicts
from flaredb.client.core.errors import ClientError, ConflictError, DeadlockError, RequestRefusedError, TransactionError
from flaredb.client.core.limits import overlap
from flaredb.client.core.retry import is_denial
from flaredb.client.core.steps import Plan, Wait
from flaredb.client.core.txn.keeping import prolong
from flaredb.client.core.txn.key_errors import AGAIN
from flaredb.client.core.txn.key_ranges import NO_RANGES, KeyRanges, Range, holds
from flaredb.client.core.txn.local_latches import Place
from flaredb.client.core.txn.locking import lock_keys
from flaredb.client.core.txn.range_locks import can_lock_ranges, protect
from flaredb.client.core.txn.regions import TxnCore, cut_range
from flaredb.client.core.txn.state import LOCK_TTL_MS, TxnState
from flaredb.client.core.txn.view import ReadView
from flaredb.txn.commands import RangeMode

CONFLICTS_BEFORE_TURN = 2
"""One is enough for a transaction that deletes a whole range, or has time for only a few attempts."""

REGIONS_BEFORE_TURN = 16
"""A commit that has read nothing, and deletes ranges in more regions, takes its turn at once."""

SLOW_ATTEMPTS = 4
"""With time for fewer attempts than this, the next one locks all that the last one has used."""

TURN_LOCKS_MAX = 16
TURN_KEYS_MAX = 8
"""Without range locks a turn is on so many keys at most."""

TURN_MS_MIN = 250

RETRY_MS_MIN = 2
RETRY_MS_MAX = 500


class Repeats:
    """The attempts of one run_transaction, or of a commit that depends on no read."""

    def __init__(self, core: TxnCore, until_ms: int) -> None:
        self._core = core
        self.until_ms = until_ms
        self._first_ms = self._began_ms = core.now_ms()
        """When the first and the present attempt began."""
        self._lost = 0
        self._turn_ms = 0
        self._conflicts = 0
        self._pauses = 0
        self._deletes_ranges = self._has_deadlocked = False
        self._lost_on: list[bytes] = []
        """The keys of the last conflicts."""
        self._wanted = NO_RANGES
        """What a turn locks. A range that holds one key only stands for the lock of that key."""
        self._written: set[bytes] = set()
        """The keys that the last attempt wrote, if they were few."""
        self._place: Place | None = None

    @property
    def needs_turn(self) -> bool:
        """True if the next attempt is to begin with ``take_turn``."""
        return self._conflicts >= CONFLICTS_BEFORE_TURN

    @property
    def seconds_left(self) -> float:
        """How long ``take_turn`` may wait: a waiter that gave up earlier would lose its place."""
        return (self.until_ms - self._core.now_ms()) / 1000

    def begin(self, txn: TxnState) -> None:
        """Let an attempt take over the last one's place at the local latches, and keep it after a conflict."""
        txn.place, txn.is_repeated = self._place, True

    def pause(self, error: Exception, txn: TxnState | None = None) -> Plan[None]:
        """Prepare the next attempt. It waits only if there is no reason to expect a better outcome at once.

        ``txn``: the attempt that has failed. Errors: ``error`` if the deadline has passed or a repetition cannot help.
        """
        now_ms = self._core.now_ms()
        left_ms = self.until_ms - now_ms
        if not isinstance(error, TransactionError) or not error.retryable:
            raise error
        self._lost += 1
        self._place = None if txn is None else txn.place
        if left_ms <= 0:
            self._unlatch(txn)
            if isinstance(error, ConflictError | DeadlockError):
                last = str(error).replace(AGAIN, "nothing was applied")
                error.args = (f"the deadline passed after conflicts (attempts lost: {self._lost:,}); last: {last}",)
            raise error
        took_ms = now_ms - self._began_ms
        self._turn_ms = min(max(self._turn_ms, TURN_MS_MIN + 2 * took_ms), LOCK_TTL_MS)
        if not self._learn(error, txn, is_slow=left_ms < SLOW_ATTEMPTS * took_ms):
            full_ms = min(RETRY_MS_MIN << min(self._pauses, 10), RETRY_MS_MAX)
            self._pauses += 1
            self._unlatch(txn)
            yield Wait(max(1, min(left_ms, int(full_ms * self._core.rng.random()))))
        self._began_ms = self._core.now_ms()

    def _unlatch(self, txn: TxnState | None) -> None:
        if txn is not None:
            self._core.unlatch(txn)

    def explain(self, error: ClientError) -> ClientError:
        """The error to raise for one that ends all attempts. The earlier ones may have used up the time."""
        return conflicts(error, self._lost, self._began_ms - self._first_ms)

    def _learn(self, error: TransactionError, txn: TxnState | None, is_slow: bool) -> bool:
        """Note what an attempt has lost on. True if the next one avoids that conflict."""
        if not isinstance(error, ConflictError | DeadlockError) or (key := error.key) is None:
            return False
        had_turn, is_new = self.needs_turn, key not in self._wanted
        self._deletes_ranges |= txn is not None and bool(txn.deleted)
        self._has_deadlocked |= isinstance(error, DeadlockError)
        self._conflicts += CONFLICTS_BEFORE_TURN if is_slow or self._deletes_ranges else 1
        if key and key not in self._lost_on:
            self._lost_on = [*self._lost_on, key][-TURN_KEYS_MAX:]
        used = [_alone(key)] if key else []
        if txn is not None:
            wants_all = is_slow or (had_turn and is_new)
            used += [each for each in _ranges_of(self._core, txn, key) if wants_all or holds(each, key)]
            written = set(txn.writes) if len(txn.writes) <= TURN_KEYS_MAX else set()
            used += map(_alone, _keys_of(txn) if wants_all else written & self._written)
            self._written = written
        self._wanted = _fewer(self._wanted.plus(sorted(used)))
        return not had_turn or (is_new and self._conflicts <= TURN_KEYS_MAX)

    def expect_writers(self, txn: TxnState, turn_ms: int) -> Plan[None]:
        """Let a wide range delete begin with its turn: one writer anywhere would undo its work in all regions."""
        regions = 1
        for each in txn.deleted:
            regions += len((yield from cut_range(self._core, *each, self.until_ms))) - 1
        if regions > REGIONS_BEFORE_TURN and not self.needs_turn:
            self._conflicts, self._deletes_ranges, self._turn_ms = CONFLICTS_BEFORE_TURN, True, turn_ms
            self._wanted = _fewer(txn.deleted)

    def take_turn(self, txn: TxnState) -> Plan[None]:
        """Lock what earlier attempts have lost on. Pre: ``txn`` has not begun. Errors: those of lock_keys."""
        core, wanted = self._core, list(self._wanted)
        if not txn.is_pessimistic:  # else the work's own locks would lapse with the first of these
            txn.lock_ttl_ms = self._turn_ms
        has_ranges = not all(map(_is_key, wanted))
        if has_ranges:  # it will probably write other keys, and those behind its place would wait for nothing
            core.unlatch(txn)
        if has_ranges and not (yield from can_lock_ranges(core, wanted[0][0], self.until_ms)):
            wanted, has_ranges = [_alone(key) for key in sorted(self._lost_on)], False
        # A range delete has nothing else to do in each region, so locking them in order would take most of its time.
        is_waiting, in_order = has_ranges, self._has_deadlocked or not self._deletes_ranges
        try:
            if has_ranges and not txn.is_pessimistic:
                txn.start_ts, txn.began_ms = (yield from core.timestamp(self.until_ms)), core.now_ms()
                yield prolong(core, txn, self._turn_ms, lambda: is_waiting)
            for each in wanted:  # one after the other and in key order, so that turns cannot deadlock
                if _is_key(each):
                    yield from _lock_if_allowed(core, txn, each[0], self.until_ms)
                else:
                    yield from protect(core, txn, each, RangeMode.EXCLUSIVE, self.until_ms, in_order)
        finally:
            is_waiting = False
        if not txn.is_pessimistic:
            for lock in txn.locks.values():
                lock.has_value = False  # it reads its snapshot, which holds even if the turn ends too early
            txn.ordered = None


def _lock_if_allowed(core: TxnCore, txn: TxnState, key: bytes, deadline_ms: int) -> Plan[None]:
    """A transaction can lose on a key that it may only read."""
    try:
        yield from lock_keys(core, txn, [key], False, deadline_ms)
    except RequestRefusedError as error:
        if not is_denial(error):
            raise


def _alone(key: bytes) -> Range:
    return key, key + b"\x00"


def _is_key(key_range: Range) -> bool:
    return bool(key_range[0]) and key_range == _alone(key_range[0])


def _keys_of(txn: TxnState) -> set[bytes]:
    """The keys on which the transaction can conflict."""
    return {*txn.writes, *txn.adds, *txn.checked, *txn.locks, *(txn.reads.keys if txn.reads is not None else ())}


def _ranges_of(core: TxnCore, txn: TxnState, lost_on: bytes) -> list[Range]:
    """The same for ranges.

    The first rows of a range may be others next time. So a scan that has stopped early counts with all that it was
    asked for, up to the end of the region in which it has stopped. With snapshot isolation a scan matters only because
    it chooses the keys to write, so it counts within the region of the conflict.
    """
    near = _region_of(core, lost_on)
    ranges = [*txn.deleted, *(overlap(each, near) for each in txn.scanned if holds(each, lost_on))]
    for scan in list(txn.reads.ranges) if txn.reads is not None else ():
        start, end = (b"", b"") if scan.last is None else _region_of(core, scan.last)
        ranges.append(overlap((scan.low, scan.high), (start, b"") if scan.reverse else (b"", end)))
    return ranges


def _region_of(core: TxnCore, key: bytes) -> Range:
    route = core.cache.find(key, core.now_ms())
    return (b"", b"") if route is None else (route.region.start_key, route.region.end_key)


def _fewer(ranges: KeyRanges) -> KeyRanges:
    """At most TURN_LOCKS_MAX ranges that cover these. Neighbours with the longest common prefix are joined."""
    if len(ranges) <= TURN_LOCKS_MAX:
        return ranges
    gaps = [(high, low) for (_, high), (low, _) in pairwise(ranges)]
    gaps.sort(key=lambda gap: len(commonprefix(gap)))  # noqa: RUF071
    first, *_, last = ranges
    return NO_RANGES.plus(NO_RANGES.plus(gaps[: TURN_LOCKS_MAX - 1]).outside(first[0], last[1]))


def lock_rest(core: TxnCore, txn: TxnState, has_read: bool, deadline_ms: int) -> Plan[None]:
    """Lock the other keys of an optimistic transaction that has taken its turn: it commits as a pessimistic one.

    Errors: ConflictError if ``has_read`` and one of them has changed since the snapshot; those of lock_keys.
    """
    if has_read:
        txn.view = txn.view or ReadView(max(txn.start_ts, txn.for_update_ts))
        txn.read_ranges = [(b"", b"")]
    yield from lock_keys(core, txn, [*txn.writes, *txn.checked], False, deadline_ms)
