"""Rule sets: the access rules (model/grants.py) and the rate limits (model/client_limits.py).

Each is a small record that operators change at PD, and of which every store keeps a copy (docs/design/deploy.md).

A store asks ``EXCHANGE_RULE_SETS`` again and again. Each side takes what descends from its own version, so a PD that
was rebuilt gets them back from the stores. PD delays an answer that has no news.
"""

from collections.abc import Mapping

import msgspec

EXCHANGE_RULE_SETS = "/flaredb.PdPolicies/Exchange"
"""Request and response are an Exchange as a record (records.py)."""

LONG_POLL_SECONDS = 3.0
RULE_SET_BYTES_MAX = 256 * 1024
ANCESTORS_MAX = 1024


class RuleSet(msgspec.Struct, array_like=True, frozen=True):
    """One rule set. Only its users can read ``data``. Records of 0.4 lack the fields after that."""

    version: int = 0
    """Unix milliseconds of its last change, or more; 0: there was none."""
    data: bytes = b""
    ancestors: tuple[int, ...] = ()
    """The latest versions that it has replaced, ascending."""
    author: str = ""
    change: str = ""
    """Who made the last change, and what it was."""

    def includes(self, version: int) -> bool:
        """True if it is that version or descends from it. So it does from all before its known history."""
        history = (*self.ancestors, self.version)
        return version in history or version < history[0]


class ConflictingRuleSet(msgspec.Struct, array_like=True, frozen=True):
    """A rule set that some stores have in the place of PD's, while neither descends from the other."""

    name: str
    rule_set: RuleSet
    store_ids: tuple[int, ...]


NO_RULE_SET = RuleSet()
RuleSets = dict[str, RuleSet]
"""By name."""


class Exchange(msgspec.Struct, array_like=True, frozen=True):
    """What one side has."""

    versions: dict[str, int]
    """PD asks for a store's rule set by leaving its name out."""
    newer: RuleSets
    """Those that the other side is known to lack."""
    cluster_id: int = 0
    store_id: int = 0
    has_tls: bool = False
    """Whether the store asks its clients for certificates."""
    lacks_cipher: bool = False
    """The store has TLS, but its OpenSSL lacks what rights need (server/rights/sealing.py)."""


def versions_of(rule_sets: RuleSets) -> dict[str, int]:
    """The version of each."""
    return {name: rule_set.version for name, rule_set in rule_sets.items()}


def newer_than(rule_sets: RuleSets, versions: Mapping[str, int]) -> RuleSets:
    """The rule sets that are newer than these versions."""
    return {name: rule_set for name, rule_set in rule_sets.items() if rule_set.version > versions.get(name, 0)}
