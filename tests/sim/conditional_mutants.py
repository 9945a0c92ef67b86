"""Known bugs of conditional writes, inserted as mutant.py does it."""

from dataclasses import replace

from flaredb.client.core.txn.attempt import Attempt
from flaredb.sim.machines.disk import DiskSpeed
from flaredb.sim.machines.network import Weather
from flaredb.sim.options import Workload
from flaredb.store.txn import hot_keys, leasing
from flaredb.store.txn.region_txns import RegionTxns
from flaredb.txn import conditional, decide, prewriting
from flaredb.txn.versions import UNKNOWN

from .database_mutants import DATABASE
from .mutant import Mutant
from .shapes import with_faults


def IMPATIENT(options):
    """Clients repeat many requests before their responses come."""
    load = Workload(writers=1, once=0, pinned=0, think_ms=20, serializable=8, read_try_ms=5)
    return replace(with_faults()(options), workload=load)


def TABLES(options):
    """Only a busy writer takes read leases, so all is fast. It is alone: the lease of another would protect it."""
    load = Workload(writers=1, once=0, pinned=0, table_writers=1)
    return replace(with_faults()(options), workload=load, weather=Weather(), disk=DiskSpeed())


def SHARED_TABLES(options):
    return replace(TABLES(options), workload=Workload(writers=1, once=0, pinned=0, table_writers=3))


CONDITIONAL_MUTANTS = tuple(
    Mutant(name, lambda patch=patch: [patch], 20, told, shape, seconds=8)
    for name, patch, told, shape in [
        (
            "conditions that always hold",
            (conditional._Conditions, "failing", lambda *_: ()),
            "not serializable",
            DATABASE,
        ),
        (
            "a condition beside a commit under way",
            (RegionTxns, "is_committing", lambda *_: False),
            "was decided as",
            DATABASE,
        ),
        (
            "a hot key's writes that miss each other",
            (hot_keys._WithoutHistory, "apply", lambda *_: None),
            "was decided as",
            DATABASE,
        ),
        ("a repeated conditional write", (conditional, "outcome", lambda *_: UNKNOWN), "was reported as", IMPATIENT),
        (
            "a read lease that ends by force",
            (decide, "honouring_leases", lambda operations, *_: operations),
            "was not the definition",
            TABLES,
        ),
        ("an insert that checks nothing", (prewriting._Prewriting, "_exists", lambda *_: False), "twice", TABLES),
    ]
)
CONDITIONAL_MUTANTS += tuple(
    Mutant(name, lambda patch=patch: [patch], 30, "was not the definition", SHARED_TABLES, seconds=8, first_seed=seed)
    for name, patch, seed in [
        ("a lease for any value", (leasing, "is_certain", lambda *_: True), 7),
        (
            "a prewrite's lease that never ends",
            (Attempt, "note_assured", lambda attempt, key, ts: attempt.assured_until_ts.update({key: 2 * ts})),
            2,
        ),
    ]
)
