"""How a commit turns adds into sums: it waits in the stores' lines for the locks of the counters (ADR 69).

These locks bring the newest values, and the sums are written as ordinary puts. All other keys are locked first, and the
counters in key order. So a commit that holds a counter waits for nothing but later counters.
"""

from __future__ import annotations

from flaredb.client.core.batches import cut
from flaredb.client.core.errors import DeadlockError
from flaredb.client.core.steps import Plan, Wait
from flaredb.client.core.txn.keeping import beat_soon
from flaredb.client.core.txn.locking import lock_keys
from flaredb.client.core.txn.regions import TxnCore
from flaredb.client.core.txn.releasing import release
from flaredb.client.core.txn.state import TxnState
from flaredb.client.core.txn.view import Expiry
from flaredb.txn.times import physical_ms

EXPIRING_MS = 100
"""A commit lets a counter expire first that has no longer than this to live."""


def write_sums(core: TxnCore, txn: TxnState, deadline_ms: int) -> Plan[None]:
    """Lock the counters, and write their new values. Pre: the other keys of the commit are locked.

    Errors: RequestRefusedError for a value that is no counter, or an overflow; those of lock_keys.
    """
    # A counter that was read is left to the validation, so that its lock waits like the others.
    txn.read_keys, txn.read_ranges = set(), []
    if txn.reads is not None:
        txn.reads.required.update(key for key in txn.adds if key in txn.reads.keys and key not in txn.locks)
    yield from _lock_in_order(core, txn, sorted(key for key in txn.adds if key not in txn.locks), deadline_ms)
    now_ms = yield from _time_for_expiry(core, txn, deadline_ms)
    for key, add in txn.adds.items():
        held = txn.locks[key]
        value, expiry = held.value, None
        if held.expires_ms > now_ms:
            expiry = Expiry(held.expires_ms, is_from_commit=False)
            txn.relies_on.setdefault(key, held.expires_ms)
        elif held.expires_ms or value is None:
            value, expiry = None, add.expiry
        txn.writes[key] = add.to(key, value)
        if expiry is not None:
            txn.expiries[key] = expiry


def forget_sums(txn: TxnState) -> None:
    """Undo write_sums, before another attempt of a commit that depends on no read."""
    for key in txn.adds:
        txn.writes.pop(key, None)
        txn.expiries.pop(key, None)
        txn.relies_on.pop(key, None)


def _lock_in_order(core: TxnCore, txn: TxnState, keys: list[bytes], deadline_ms: int) -> Plan[None]:
    """Lock one region's counters after the other's.

    A transaction that had locked a counter before its commit can still close a circle. Then this one gives its counters
    up, and asks for the contested one first. Only a deadlock in which it holds no counter is an error.
    """
    while True:
        asked: list[bytes] = []
        try:
            parts = (yield from cut(core, [(key,) for key in keys[1:]], deadline_ms)) if keys[1:] else []
            for part in [[(key,) for key in keys[:1]], *parts]:
                asked += [key for (key,) in part]
                if txn.locks:
                    beat_soon(core, txn)
                yield from lock_keys(core, txn, [key for (key,) in part], False, deadline_ms)
            return
        except DeadlockError as error:
            if len(asked) == 1:
                raise
            first = error.key if error.key in asked[1:] else asked[-1]
        for key in asked:
            txn.drop_lock(key)
        if not txn.locks:
            txn.primary = None
        txn.asked.update(asked)
        yield from release(core, txn, asked, deadline_ms=deadline_ms)
        txn.asked.difference_update(asked)
        keys = [first, *sorted(key for key in keys if key != first)]


def _time_for_expiry(core: TxnCore, txn: TxnState, deadline_ms: int) -> Plan[int]:
    """Result: the time by which to judge whether counters have expired; 0 if none expires.

    No lock keeps a value from expiring, and a sum that had expired at its own commit would lose the add. Nor may a
    counter restart before its time, so ``for_update_ts``, above which the commit lies, moves up to that time.
    """
    times = [expires_ms for key in txn.adds if (expires_ms := txn.locks[key].expires_ms)]
    if not times:
        return 0
    now_ts = yield from core.timestamp(deadline_ms)
    now_ms = physical_ms(now_ts)
    last_ms = max((each for each in times if each <= now_ms + EXPIRING_MS), default=0)
    if last_ms > now_ms:
        yield Wait(last_ms - now_ms + 1)
        now_ts = yield from core.timestamp(deadline_ms)
    txn.for_update_ts = max(txn.for_update_ts, now_ts)
    return physical_ms(now_ts)
