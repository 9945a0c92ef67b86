"""The releases that this one runs together with (ADR 41)."""

from __future__ import annotations

import re

OLDEST_RELEASE = "0.11"
"""PD refuses the stores of earlier releases."""

STORE_VERSION = "6.5.4"
"""The version with which stores register, and which they tell clients: that of the TiKV whose protocol they speak.

Clients of 0.11 choose their requests by it, so it must not fall.
"""

UPGRADE_ADVICE = (
    f"this release runs together only with FlareDB {OLDEST_RELEASE} or later. Upgrade to {OLDEST_RELEASE} first, or "
    "stop all servers and programs, and then start them with this release"
)


def is_too_old(version: str) -> bool:
    """True for the version of a store before 0.10. TiKV tells none, and 0.10 has the same as 0.11."""
    return bool(version) and version_numbers(version) < version_numbers(STORE_VERSION)


def version_numbers(version: str) -> list[int]:
    """The key by which versions sort: 0.10 comes after 0.9."""
    return [int(number) for number in re.findall(r"[0-9]{1,9}", version)[:3]]
