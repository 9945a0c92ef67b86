"""Known bugs of transactional values that expire, inserted as mutant.py does it."""

from dataclasses import replace

from flaredb.client.core.txn.operations import TxnOperations
from flaredb.sim.options import Workload
from flaredb.store.txn.expiring import Expiring
from flaredb.txn import effects, reads, rows

from .mutant import Mutant
from .shapes import with_faults


def EXPIRING_VERSIONS(options):
    load = Workload(writers=1, once=0, pinned=0, think_ms=10, serializable=1, expiring=1)
    return replace(with_faults()(options), workload=load)


def _judged_at(shift_ms):
    true = reads.judged_at
    return [(reads, "judged_at", lambda command: true(command) + (shift_ms << 18))]


def _long_values_stay():
    true = rows.has_value
    return [(reads, "has_value", lambda row, ts: row[0] == rows.PUT_LONG_EXPIRING or true(row, ts))]


EXPIRING_VERSION_MUTANTS = tuple(
    Mutant(name, patches, 6, told, EXPIRING_VERSIONS, seconds=8)
    for name, patches, told in (
        ("versions expire by a clock that is ahead", lambda: _judged_at(50), "missing before its time"),
        ("long values do not expire", _long_values_stay, "had expired"),
        ("a newest read by an old timestamp", lambda: [(Expiring, "is_in_doubt", lambda *_: False)], "had expired"),
        ("a commit after a lease has ended", lambda: [(TxnOperations, "_rely_on", lambda *_: None)], "committed after"),
        ("garbage collection misses what expires", lambda: [(effects, "_move_mark", lambda *_: [])], "lacks the marks"),
    )
)
