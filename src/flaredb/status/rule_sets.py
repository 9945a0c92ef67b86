"""What there is to say about stores that refuse PD's rights or client limits. Pure."""

from collections.abc import Iterator

from flaredb.status.facts import ClusterFacts
from flaredb.status.words import named


def rule_set_troubles(facts: ClusterFacts) -> Iterator[str]:
    """For each conflict, a part of the verdict's sentence."""
    for name, store_ids in facts.policy_conflicts:
        yield f"PD's {name.replace('-', ' ')} conflict with those of {named('store', store_ids)}"


def rule_set_notes(facts: ClusterFacts) -> Iterator[str]:
    """The cause of the conflicts, and what ends them."""
    if facts.policy_conflicts:
        store_id = facts.policy_conflicts[0][1][0]
        yield (
            "Rights or limits were changed at a PD that had lost earlier changes, so stores keep their own. "
            "Compare the rights with flaredb ctl rights show. To keep a store's version (or PD's, with --keep pd), "
            f"run: flaredb ctl rights settle --keep {store_id}"
        )
