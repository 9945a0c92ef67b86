"""What a store understands, by the version that it registers with. PD's cluster version is that of the oldest store."""

from __future__ import annotations

import re


def knows_all_bounds(version: str) -> bool:
    """True if such a store knows rounded region ids, and splits behind an encoded key (docs/adr/0034)."""
    return [int(number) for number in re.findall(r"[0-9]{1,9}", version)[:3]] >= [6, 5, 1]


def knows_expiring_versions(version: str) -> bool:
    """True if such a store knows transactional values that expire (docs/adr/0056)."""
    return knows_all_bounds(version)
