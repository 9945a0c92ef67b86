"""What there is to say about stores of FlareDB 0.1, whose peer protocol no later version speaks. Pure."""

from __future__ import annotations

from flaredb.status.facts import ClusterFacts
from flaredb.status.words import named

FULL_STOP = (
    "this one upgrade needs a full stop: stop all stores and PD, then start them all with the new version on their "
    "data directories (docs/reference/older-upgrades.md)"
)


def first_release_trouble(facts: ClusterFacts) -> str:
    """Names the stores of 0.1 if they run beside newer ones; otherwise ""."""
    old = facts.of_first_release
    return f"FlareDB 0.1 on {named('store', old)} cannot talk to the newer stores" if old else ""
