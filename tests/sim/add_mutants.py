"""Known bugs of adds to counters and of unchecked reads, inserted as mutant.py does it."""

from flaredb.client.core.txn.commit import sums
from flaredb.client.core.txn.operations import TxnOperations

from .database_mutants import DATABASE
from .mutant import Mutant


def _sum_of_an_older_value():
    true = sums._lock_in_order

    def lock_in_order(core, txn, keys, check, deadline_ms):
        reading = TxnOperations(core, False, None)
        older = yield from reading.get_many(keys)
        reading.abandon()
        yield from true(core, txn, keys, check, deadline_ms)
        for key, value in zip(keys, older, strict=True):
            txn.attempt.locks[key].value = value

    return [(sums, "_lock_in_order", lock_in_order)]


def _added_again_after_a_read():
    true = TxnOperations._get

    def get(self, key):
        value = yield from true(self, key)
        if add := self.txn.buffer.add_to(key):
            self.txn.add(key, *add)
        return value

    return [(TxnOperations, "_get", get)]


def _reads_of_counters_trusted():
    return [(sums, "read_among", lambda *_: set())]


def _trusted_with_snapshot_isolation():
    true = sums.read_among
    return [(sums, "read_among", lambda txn, keys: set() if txn.reads is None else true(txn, keys))]


def _exempt_for_good():
    true = TxnOperations.unchecked

    def unchecked(self):
        self.txn.reads = None
        return true(self)

    return [(TxnOperations, "unchecked", unchecked)]


ADD_MUTANTS = tuple(
    Mutant(name, patches, 20, told, DATABASE, seconds=4)
    for name, patches, told in [
        ("an add to a value from before the lock", _sum_of_an_older_value, "was reported as"),
        ("an add that a read doubles", _added_again_after_a_read, "was reported as"),
        ("a counter that was read and is not checked", _reads_of_counters_trusted, "not serializable"),
        ("a counter that only serializable reads check", _trusted_with_snapshot_isolation, "not serializable"),
        ("an unchecked read that exempts the others", _exempt_for_good, "not serializable"),
    ]
)
