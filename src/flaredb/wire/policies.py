"""Policies: small records that operators change at PD, and of which every store keeps a copy (ADR 73).

A store asks ``EXCHANGE_POLICIES`` again and again. Each side takes what the other has in a newer version, so a PD that
was rebuilt gets them back from the stores. PD delays an answer that has no news.
"""

from __future__ import annotations

from collections.abc import Mapping

import msgspec

EXCHANGE_POLICIES = "/flaredb.PdPolicies/Exchange"
"""Request and response are an Exchange as a record (records.py)."""

HOLD_SECONDS = 3.0
POLICY_BYTES_MAX = 256 * 1024


class Policy(msgspec.Struct, array_like=True, frozen=True):
    """One policy. Only its users can read ``data``."""

    version: int = 0
    """Unix milliseconds of its last change, or more; 0: there was none."""
    data: bytes = b""


NO_POLICY = Policy()
Policies = dict[str, Policy]
"""By name."""


class Exchange(msgspec.Struct, array_like=True, frozen=True):
    """What one side has."""

    versions: dict[str, int]
    newer: Policies
    """Those that the other side is known to lack."""
    cluster_id: int = 0
    store_id: int = 0
    has_tls: bool = False
    """Whether the store asks its clients for certificates."""


def versions_of(policies: Policies) -> dict[str, int]:
    """The version of each."""
    return {name: policy.version for name, policy in policies.items()}


def newer_than(policies: Policies, versions: Mapping[str, int]) -> Policies:
    """The policies that are newer than these versions."""
    return {name: policy for name, policy in policies.items() if policy.version > versions.get(name, 0)}
