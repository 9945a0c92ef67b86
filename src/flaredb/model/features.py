"""The features that may be used only once all stores of a cluster have them, and the versions that bring them (ADR 41).

A store registers with a version. PD's cluster version is that of the oldest store.
"""

from __future__ import annotations

import re
from enum import IntEnum, auto
from typing import NamedTuple


class Feature(IntEnum):
    """In the order of their introduction. A store that has one has all before it."""

    BASE = auto()
    """What FlareDB 0.2 has."""
    RAW_BOUNDS = auto()
    """A region may begin at a raw key that continues an encoded one (ADR 34)."""
    ROUNDED_IDS = auto()
    """A store finds a region by its rounded id (ADR 34)."""
    EXPIRING_VERSIONS = auto()
    """Transactional values expire (ADR 56)."""
    SINGLE_GETS = auto()
    """A get without a timestamp is ordered before later commits of its key (ADR 53)."""
    COMMIT_WATCHES = auto()
    """Replicas note gaps, so transactional data can be watched (ADR 57)."""
    WATCHED_MERGES = auto()
    """Regions with a history for raw watches can be merged (ADR 45)."""
    COUNTS = auto()
    """Stores count the keys of a range, and estimate its size (ADR 71)."""
    RANGE_LOCKS = auto()
    """Transactions lock and delete whole ranges (ADR 68)."""
    POLICIES = auto()
    """Stores keep PD's policies, and enforce rights by prefix (ADR 73)."""
    FRAGMENTS = auto()
    """Range tombstones are stored as fragments that do not overlap (ADR 68). It is the first feature of 0.5."""
    LOGGED_RANGES = auto()
    """The continuous backup stores a range delete as one record (ADR 75)."""
    CONDITIONAL_WRITES = auto()
    """A leader checks the conditions of a write, and computes its values (ADR 87)."""


class StoreVersion(NamedTuple):
    """A version with which stores register."""

    number: str
    """That of the TiKV whose protocol a store speaks (wire facts 4.2), but the last part counts FlareDB's additions."""
    newest: Feature


VERSIONS = {
    "0.2": StoreVersion("6.5.0", Feature.BASE),
    "0.3": StoreVersion("6.5.1", Feature.WATCHED_MERGES),
    "0.4": StoreVersion("6.5.2", Feature.POLICIES),
    "0.5": StoreVersion("6.5.3", Feature.CONDITIONAL_WRITES),
}
"""By the first release that has them, oldest first. A release without a new feature needs no entry."""

STORE_VERSION = list(VERSIONS.values())[-1].number
"""The version of this code."""


class Features:
    """The features of a store, or those that all stores of a cluster have."""

    __slots__ = ("_newest", "version")

    def __init__(self, version: str = "") -> None:
        self.version = ""
        """Empty while it is unknown."""
        self._newest = Feature.BASE
        self.learn(version)

    def learn(self, version: str) -> None:
        """Take the version. It can fall, because a store may go back to the release before."""
        reached = (each.newest for each in VERSIONS.values() if _parts(each.number) <= _parts(version))
        self.version, self._newest = version, max(reached, default=Feature.BASE)

    def has(self, feature: Feature) -> bool:
        """True if the feature may be used."""
        return feature <= self._newest


def _parts(version: str) -> list[int]:
    return [int(number) for number in re.findall(r"[0-9]{1,9}", version)[:3]]
