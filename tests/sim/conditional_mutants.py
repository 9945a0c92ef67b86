"""Known bugs of conditional writes, inserted as mutant.py does it."""

from dataclasses import replace

from flaredb.client.core.txn.shared.leased_keys import KnownValue
from flaredb.client.core.txn.state.attempt import Attempt
from flaredb.sim.options import Workload
from flaredb.sim.system.network import Weather
from flaredb.store import intake, store
from flaredb.store.txn import hot_keys
from flaredb.store.txn.region_txns import RegionTxns
from flaredb.txn import conditional, decide, prewriting, reads
from flaredb.txn.versions import UNKNOWN

from .database_mutants import DATABASE
from .mutant import Mutant
from .shapes import lean, with_clients, with_faults


def REPEATING(options):
    """Clients repeat many requests whose responses are lost."""
    load = Workload(writers=1, once=0, pinned=0, think_ms=20, serializable=8)
    return replace(with_faults()(options), workload=load, weather=Weather(loss=0.3))


TABLES = lean(with_clients(with_faults(order_ms=0), table_writers=2), 2)
"""Only busy clients take read leases, so all is fast."""

BURSTS = lean(with_clients(with_faults(order_ms=0), transactional=4, bursts=0.5), 2)


CONDITIONAL_MUTANTS = tuple(
    Mutant(name, lambda patch=patch: [patch], 20, told, shape, seconds=4 if shape is DATABASE else 8)
    for name, patch, told, shape in [
        (
            "conditions that always hold",
            (conditional.ShortReads, "failing", lambda *_: ()),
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
        ("a repeated conditional write", (conditional, "outcome", lambda *_: UNKNOWN), "was reported as", REPEATING),
        (
            "a read lease that ends by force",
            (decide, "honouring_leases", lambda operations, *_: operations),
            "definition",
            TABLES,
        ),
        ("an insert that checks nothing", (prewriting._Prewriting, "_exists", lambda *_: False), "twice", TABLES),
    ]
)
CONDITIONAL_MUTANTS += (
    Mutant(
        "a leader that does not wait for PD",
        lambda: [(module, "takes_timestamp", lambda _request: False) for module in (intake, store)],
        5,
        "was issued before",
        BURSTS,
        seconds=4,
    ),
    Mutant(
        "a leader that takes an earlier response of PD",
        lambda: [(intake, "_needs_new_timestamp", lambda _request: False)],
        20,
        "was issued before",
        BURSTS,
        seconds=4,
    ),
)
CONDITIONAL_MUTANTS += tuple(
    Mutant(name, lambda patch=patch: [patch], 30, told, TABLES, seconds=8, first_seed=seed)
    for name, patch, told, seed in [
        (
            "a reader's lease that never ends",
            (KnownValue, "covers", lambda known, ts: known.first_ts <= ts),
            "read the wrong definition",
            0,
        ),
        (
            "a writer's lease that never ends",
            (Attempt, "rely_on_lease", lambda attempt, key, _ts: setattr(attempt, "leased", (key,))),
            "was not the definition",
            1,
        ),
        ("a lease for an old version", (reads, "_lasts", lambda *_: True), "definition", 0),
    ]
)
