"""Policies: small records that operators change at PD, and of which every store keeps a copy (docs/design/deploy.md).

A store asks ``EXCHANGE_POLICIES`` again and again. Each side takes what descends from its own version, so a PD that
was rebuilt gets them back from the stores. PD delays an answer that has no news.
"""

from __future__ import annotations

from collections.abc import Mapping

import msgspec

EXCHANGE_POLICIES = "/flaredb.PdPolicies/Exchange"
"""Request and response are an Exchange as a record (records.py)."""

HOLD_SECONDS = 3.0
POLICY_BYTES_MAX = 256 * 1024
ANCESTORS_MAX = 1024


class Policy(msgspec.Struct, array_like=True, frozen=True):
    """One policy. Only its users can read ``data``. Records of 0.4 lack the fields after that."""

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


class ConflictingPolicy(msgspec.Struct, array_like=True, frozen=True):
    """A policy that some stores have in the place of PD's, while neither descends from the other."""

    name: str
    policy: Policy
    store_ids: tuple[int, ...]


NO_POLICY = Policy()
Policies = dict[str, Policy]
"""By name."""


class Exchange(msgspec.Struct, array_like=True, frozen=True):
    """What one side has."""

    versions: dict[str, int]
    """PD asks for a store's policy by leaving its name out."""
    newer: Policies
    """Those that the other side is known to lack."""
    cluster_id: int = 0
    store_id: int = 0
    has_tls: bool = False
    """Whether the store asks its clients for certificates."""
    lacks_cipher: bool = False
    """The store has TLS, but its OpenSSL lacks what rights need (server/rights/sealing.py)."""


def versions_of(policies: Policies) -> dict[str, int]:
    """The version of each."""
    return {name: policy.version for name, policy in policies.items()}


def newer_than(policies: Policies, versions: Mapping[str, int]) -> Policies:
    """The policies that are newer than these versions."""
    return {name: policy for name, policy in policies.items() if policy.version > versions.get(name, 0)}
