"""How a commit turns adds into sums: it waits in the stores' lines for the locks of the counters (docs/design/txn.md).

These locks bring the newest values, and the sums are written as ordinary puts. All other keys are locked first, and the
counters in key order. So a commit that holds a counter waits for nothing but later counters.

A counter that the transaction has also read is an ordinary write: it must be unchanged since the snapshot.
"""

from flaredb.client.core.batches import cut
from flaredb.client.core.errors import DeadlockError
from flaredb.client.core.steps import Plan, Wait
from flaredb.client.core.txn.cluster.expiry import expiry_read
from flaredb.client.core.txn.locking.keepalive import beat_soon
from flaredb.client.core.txn.locking.pessimistic import Check, lock_keys, unlock_keys
from flaredb.client.core.txn.shared.txn_core import TxnCore
from flaredb.client.core.txn.state.attempt import Attempt, Sum
from flaredb.client.core.txn.state.key_ranges import NO_RANGES
from flaredb.client.core.txn.state.read_view import Expiry
from flaredb.client.core.txn.state.transaction import TxnState
from flaredb.txn.times import physical_ms

EXPIRING_MS = 100
"""A commit lets a counter expire first that has no longer than this to live."""


def compute_sums(core: TxnCore, txn: TxnState, counters: list[bytes], deadline_ms: int) -> Plan[None]:
    """Lock the counters, and give the attempt their new values. Pre: the other keys of the commit are locked.

    Errors: RequestRefusedError for a value that is no counter, or an overflow; those of lock_keys.
    """
    attempt, read = txn.attempt, read_among(txn, counters)
    unlocked = [key for key in counters if key not in attempt.locks]
    yield from _lock_in_order(core, txn, unlocked, read.__contains__, deadline_ms)
    now_ms = yield from _time_for_expiry(core, attempt, counters, deadline_ms)
    for key in counters:
        held, add = attempt.locks[key], txn.buffer.adds[key]
        value, expiry, valid_until_ms = held.value, None, held.expires_ms
        if held.expires_ms > now_ms:
            expiry = Expiry(held.expires_ms, is_from_commit=False)
        elif held.expires_ms or value is None:
            value, expiry, valid_until_ms = None, add.expiry, expiry_read(txn, key) if key in read else 0
        attempt.sums[key] = Sum(add.to(key, value), expiry, valid_until_ms)


def read_among(txn: TxnState, counters: list[bytes]) -> set[bytes]:
    """The counters that it has read. The scans of a serializable transaction are left to their validation."""
    passed, noted = NO_RANGES.plus(txn.passed), () if txn.reads is None else txn.reads.keys
    read = {key for key in counters if key in txn.read_keys or key in noted or key in passed}
    return read | {key for key, lock in txn.attempt.locks.items() if lock.is_read}


def _lock_in_order(core: TxnCore, txn: TxnState, keys: list[bytes], check: Check, deadline_ms: int) -> Plan[None]:
    """Lock one region's counters after the other's.

    A transaction that had locked a counter before its commit can still close a cycle. Then this one gives its counters
    up, and asks for the contested one first. Only a deadlock in which it holds no counter is an error.
    """
    while True:
        asked: list[bytes] = []
        try:
            parts = (yield from cut(core, [(key,) for key in keys[1:]], deadline_ms)) if keys[1:] else []
            for part in [[(key,) for key in keys[:1]], *parts]:
                asked += [key for (key,) in part]
                if txn.attempt.locks:
                    beat_soon(core, txn)
                yield from lock_keys(core, txn, [key for (key,) in part], check, deadline_ms)
            return
        except DeadlockError as error:
            if len(asked) == 1:
                raise
            first = error.key if error.key in asked[1:] else asked[-1]
        yield from unlock_keys(core, txn, asked, deadline_ms)
        keys = [first, *sorted(key for key in keys if key != first)]


def _time_for_expiry(core: TxnCore, attempt: Attempt, counters: list[bytes], deadline_ms: int) -> Plan[int]:
    """Result: the time by which to judge whether counters have expired; 0 if none expires.

    No lock keeps a value from expiring, and a sum that had expired at its own commit would lose the add. Nor may a
    counter restart before its time, so ``for_update_ts``, above which the commit lies, moves up to that time.
    """
    times = [expires_ms for key in counters if (expires_ms := attempt.locks[key].expires_ms)]
    if not times:
        return 0
    now_ts = yield from core.timestamp(deadline_ms)
    now_ms = physical_ms(now_ts)
    last_ms = max((each for each in times if each <= now_ms + EXPIRING_MS), default=0)
    if last_ms > now_ms:
        yield Wait(last_ms - now_ms + 1)
        now_ts = yield from core.timestamp(deadline_ms)
    attempt.advance(now_ts)
    return physical_ms(now_ts)
