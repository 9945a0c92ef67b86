"""The locks that a transaction takes before a retry, so that it cannot lose for ever: its *turn*.

Before it reads anything it queues for the locks of the keys and ranges that it has lost on, and of a few keys that each
attempt writes. If it then loses on something else, it locks all that it has used. In an optimistic transaction these
locks last only about as long as an attempt needs. So one that hangs, or waits for another one that it has started, does
not hold up the others. retries.py decides when a turn is taken.
"""

from __future__ import annotations

from itertools import pairwise
from os.path import commonprefix

from flaredb.client.core.errors import RequestRefusedError
from flaredb.client.core.limits import overlap
from flaredb.client.core.retry import is_denial
from flaredb.client.core.steps import Plan
from flaredb.client.core.txn.keeping import prolong
from flaredb.client.core.txn.key_ranges import NO_RANGES, KeyRanges, Range, holds
from flaredb.client.core.txn.locking import lock_keys
from flaredb.client.core.txn.range_locks import can_lock_ranges, protect
from flaredb.client.core.txn.regions import TxnCore
from flaredb.client.core.txn.state import TxnState
from flaredb.txn.commands import RangeMode

TURN_LOCKS_MAX = 16
TURN_KEYS_MAX = 8
"""Without range locks a turn is on so many keys at most."""


class Turn:
    """What the next attempt locks, by what the earlier ones have lost on."""

    def __init__(self, deleted: KeyRanges = NO_RANGES) -> None:
        """``deleted``: the ranges of a range delete that takes its turn before it has lost."""
        self.wanted = _fewer(deleted)
        """A range that holds one key only stands for the lock of that key."""
        self.deletes_ranges = bool(deleted)
        self._has_deadlocked = False
        self._lost_on: list[bytes] = []
        """The keys of the last conflicts."""
        self._written: set[bytes] = set()
        """The keys that the last attempt wrote, if they were few."""

    @property
    def has_ranges(self) -> bool:
        """True if it locks more than single keys."""
        return not all(map(_is_key, self.wanted))

    def learn(self, core: TxnCore, txn: TxnState, key: bytes, is_deadlock: bool, wants_all: bool) -> None:
        """Note that an attempt has lost on a key. ``wants_all``: the next one locks all that this one has used."""
        self.deletes_ranges |= bool(txn.buffer.deleted)
        self._has_deadlocked |= is_deadlock
        if key and key not in self._lost_on:
            self._lost_on = [*self._lost_on, key][-TURN_KEYS_MAX:]
        used = [_alone(key)] if key else []
        used += [each for each in _ranges_of(core, txn, key) if wants_all or holds(each, key)]
        written = set(txn.buffer.writes) if len(txn.buffer.writes) <= TURN_KEYS_MAX else set()
        used += map(_alone, _keys_of(txn) if wants_all else written & self._written)
        # A lock on a key that others lease would wait for all of them, and such a key rarely changes.
        stable = set() if txn.reads is None else txn.reads.stable - txn.buffer.writes.keys()
        used = [each for each in used if not (_is_key(each) and each[0] in stable)]
        self._written = written
        self.wanted = _fewer(self.wanted.plus(sorted(used)))

    def take(self, core: TxnCore, txn: TxnState, turn_ms: int, deadline_ms: int) -> Plan[None]:
        """Take the locks, for ``turn_ms``. Pre: the attempt has not begun. Errors: those of lock_keys."""
        wanted, has_ranges = list(self.wanted), self.has_ranges
        if not txn.is_pessimistic:  # else the work's own locks would lapse with the first of these
            txn.attempt.limit_locks(turn_ms)
        if has_ranges and not (yield from can_lock_ranges(core, wanted[0][0], deadline_ms)):
            wanted, has_ranges = [_alone(key) for key in sorted(self._lost_on)], False
        # A range delete has nothing else to do in each region, so locking them in order would take most of its time.
        is_waiting, in_order = has_ranges, self._has_deadlocked or not self.deletes_ranges
        try:
            if has_ranges and not txn.is_pessimistic:
                txn.attempt.begin((yield from core.timestamp(deadline_ms)), core.now_ms())
                yield prolong(core, txn, turn_ms, lambda: is_waiting)
            for each in wanted:  # one after the other and in key order, so that turns cannot deadlock
                if _is_key(each):
                    yield from _lock_if_allowed(core, txn, each[0], deadline_ms)
                else:
                    yield from protect(core, txn, each, RangeMode.EXCLUSIVE, deadline_ms, in_order)
        finally:
            is_waiting = False
        if not txn.is_pessimistic:
            txn.read_past_locks()


def _lock_if_allowed(core: TxnCore, txn: TxnState, key: bytes, deadline_ms: int) -> Plan[None]:
    """A transaction can lose on a key that it may only read."""
    try:
        yield from lock_keys(core, txn, [key], txn.was_read, deadline_ms)
    except RequestRefusedError as error:
        if not is_denial(error):
            raise
        txn.attempt.note_missing_right(str(error))


def _alone(key: bytes) -> Range:
    return key, key + b"\x00"


def _is_key(key_range: Range) -> bool:
    return bool(key_range[0]) and key_range == _alone(key_range[0])


def _keys_of(txn: TxnState) -> set[bytes]:
    """The keys on which the transaction can conflict."""
    return {
        *txn.buffer.writes,
        *txn.buffer.adds,
        *txn.buffer.checked,
        *txn.attempt.locks,
        *(txn.reads.keys if txn.reads is not None else ()),
    }


def _ranges_of(core: TxnCore, txn: TxnState, lost_on: bytes) -> list[Range]:
    """The same for ranges.

    The first rows of a range may be others next time. So a scan that has stopped early counts with all that it was
    asked for, up to the end of the region in which it has stopped. With snapshot isolation a scan matters only because
    it chooses the keys to write, so it counts within the region of the conflict.
    """
    near = _region_of(core, lost_on)
    ranges = [*txn.buffer.deleted, *(overlap(each, near) for each in txn.scanned if holds(each, lost_on))]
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
