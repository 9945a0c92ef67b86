"""The transaction that takes a lock or a semaphore's slot in a database: one read and one commit.

See docs/design/tables.md#recipes.
"""

from typing import NamedTuple

from flaredb.client.interface import Plan, ScanSpec, decimal_sum
from flaredb.client.interface.plans import KEYS_ONLY, Expiry, TxnOperations
from flaredb.recipes.tokens import least_token_at
from flaredb.txn.times import physical_ms


class WaitQueueKeys(NamedTuple):
    """The keys of a wait queue; see QueueWait."""

    first: bytes
    last: bytes
    waiters: bytes

    def of(self, ticket: int) -> bytes:
        """The key of a waiter."""
        return self.waiters + b"%020d" % ticket


class Acquisition:
    """Takes one of several leases."""

    def __init__(
        self, owners: dict[bytes, bytes], ttl_ms: int, queue: WaitQueueKeys | None, counter: bytes | None
    ) -> None:
        """``owners``: the value for each lease's key. ``queue``: one that must be empty. ``counter``: of the tokens."""
        self._owners, self._ttl_ms, self._queue, self._counter = owners, ttl_ms, queue, counter
        self.key: bytes | None = None
        """The lease that the last run has chosen, if any."""

    def run(self, txn: TxnOperations) -> Plan[int]:
        """Result: the token; 0 without a lease or a counter."""
        owners, queue, counter = self._owners, self._queue, self._counter
        has_lost, self.key = self.key is not None, None
        txn.txn.is_one_call = True
        # Only the keys that it writes must stay as they are, and a change of those is a conflict in any transaction.
        keys = [*owners, *([counter] if counter else []), *([queue.first, queue.last] if queue else [])]
        found = yield from txn.unchecked().get_dict(keys)
        own = [key for key in owners if found.get(key) == owners[key]]  # after a commit with an unknown outcome
        free = own or [key for key in owners if not found.get(key)]
        if not free or (queue and not own and not (yield from _pass_queue(txn, queue, found))):
            return 0
        self.key, start_ts = txn.core.rng.choice(free) if has_lost else free[0], txn.txn.attempt.start_ts
        # The holder counts from before start_ts. A ttl that counted from the commit would need another timestamp.
        yield from txn.put(self.key, owners[self.key], Expiry(physical_ms(start_ts) + self._ttl_ms, False))
        if counter is None:
            return 0
        token = max(int(decimal_sum(counter, found.get(counter), 1)), least_token_at(start_ts))
        yield from txn.put(counter, b"%d" % token)
        return token


def _pass_queue(txn: TxnOperations, queue: WaitQueueKeys, found: dict[bytes, bytes]) -> Plan[bool]:
    """Result: False if somebody waits. Otherwise the first ticket moves behind those that have left."""
    first, last = (int(found.get(key) or 0) for key in (queue.first, queue.last))
    if last and first <= last:
        reading = txn.unchecked()
        spec = ScanSpec(queue.of(first), queue.of(last + 1), limit=1, reverse=True, projection=KEYS_ONLY)
        if (yield from reading.page(reading.cursor(spec))):
            return False
        yield from txn.put(queue.first, b"%d" % (last + 1))
    return True
