"""Known bugs of transactional values that expire, inserted as mutant.py does it."""

from flaredb.client.core.txn.operations import TxnOperations
from flaredb.sim.workloads import expiring_versions
from flaredb.store.txn.expiring import Expiring
from flaredb.txn import effects, reads, rows

from .mutant import Mutant
from .shapes import lean, with_clients, with_faults

EXPIRING_VERSIONS = lean(with_clients(with_faults(), think_ms=20, serializable=1, expiring=1), 2)
ALONE = lean(with_clients(with_faults(order_ms=0), think_ms=5_000, serializable=1, expiring=1), step_delay_us=50)
BRIEF_VALUES = tuple(
    (expiring_versions, *each) for each in {"CLIENTS": 1, "KEYS_OF_A_PREFIX": 1, "TTLS_MS": (20,)}.items()
)
"""With these, no read with a timestamp tells the store that a value has expired before the next newest read."""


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
        ("a commit after a lease has ended", lambda: [(TxnOperations, "_rely_on", lambda *_: None)], "committed after"),
        ("garbage collection misses what expires", lambda: [(effects, "_move_mark", lambda *_: [])], "lacks the marks"),
    )
)
EXPIRING_VERSION_MUTANTS += (
    Mutant(
        "a newest read by an old timestamp",
        lambda: [(Expiring, "is_in_doubt", lambda *_: False)],
        6,
        "had expired",
        ALONE,
        seconds=8,
        setup=BRIEF_VALUES,
    ),
)
