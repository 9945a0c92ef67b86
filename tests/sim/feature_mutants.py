"""Known bugs of clusters with mixed versions, inserted as mutant.py does it."""

from dataclasses import replace
from types import SimpleNamespace

from flaredb.client.core.txn import operations, single_calls
from flaredb.model.features import STORE_VERSION, Feature, Features
from flaredb.pd.cluster.stores import Stores
from flaredb.pd.cluster.version import parse_version
from flaredb.sim.faults.upgrades import NUMBERS, Upgrades
from flaredb.sim.options import Workload
from flaredb.store.ranges import merging, split
from flaredb.store.watches import commits

from .mutant import Mutant
from .shapes import lean, with_clients, with_faults


def UPGRADES(options):
    """Three stores without other faults, and clients that want every feature."""
    shaped = with_faults(upgrade_ms=1_500, merge_ms=200, split_ms=500, order_ms=0)(replace(options, stores=3))
    load = Workload(writers=1, once=0, pinned=0, watchers=1, serializable=1, expiring=1, database_watchers=1)
    return replace(shaped, stores_max=3, workload=replace(load, ranges=1))


MANY_SPLITS = lean(with_clients(with_faults(upgrade_ms=3_000, split_ms=50, order_ms=0)), regions_max=40)
MANY_GETS = lean(with_clients(with_faults(upgrade_ms=3_000), serializable=4, think_ms=20))


def _not_asked_in(module):
    return lambda: [(module, "Feature", SimpleNamespace(**dict.fromkeys(Feature.__members__, Feature.BASE)))]


def _pd_tells_its_own_version():
    return [(Stores, "version", parse_version(STORE_VERSION))]


def _version_is_learned_once():
    true = Features.learn
    return [(Features, "learn", lambda self, version: self.version or true(self, version))]


def _just_before(feature):
    """A setup whose stores begin with the last version that lacks the feature."""
    return (
        (Upgrades, "_first_version", lambda _: sum(not Features(each).has(Feature[feature]) for each in NUMBERS) - 1),
    )


FEATURE_MUTANTS = (
    *(
        Mutant(name, patches, 4, feature, shape, seconds=8, setup=_just_before(feature))
        for name, patches, feature, shape in (
            ("a merge that old stores cannot apply", _not_asked_in(merging), "WATCHED_MERGES", UPGRADES),
            ("a watch beside stores that note no gaps", _not_asked_in(commits), "COMMIT_WATCHES", UPGRADES),
            ("a ttl sent to old stores", _not_asked_in(operations), "EXPIRING_VERSIONS", UPGRADES),
            ("a single get sent to old stores", _not_asked_in(single_calls), "SINGLE_GETS", MANY_GETS),
            ("a split that old stores cannot apply", _not_asked_in(split), "RAW_BOUNDS", MANY_SPLITS),
        )
    ),
    Mutant(
        "PD overlooks old stores",
        _pd_tells_its_own_version,
        4,
        "needs the feature",
        MANY_GETS,
        seconds=8,
        setup=_just_before("SINGLE_GETS"),
    ),
    Mutant("a version that is learned once", _version_is_learned_once, 4, "features stay off", UPGRADES, seconds=8),
)
