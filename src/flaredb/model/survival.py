"""How many failure domains, which are machines or zones, a Raft group can lose and still have a majority."""

from collections import Counter
from collections.abc import Iterable, Sequence
from itertools import zip_longest


def failures_survived(sound: Sequence[str], voters: int) -> int:
    """How many domains a group of ``voters`` may lose, given the domain of each sound one; -1: it has no majority.

    A voter whose domain is "" may be in any, so it counts as lost with each.
    """
    spare = len(sound) - (voters // 2 + 1)
    if spare < 0:
        return -1
    spare -= sound.count("")
    failures = 0
    for _, lost in Counter(filter(None, sound)).most_common():
        spare -= lost
        if spare < 0:
            break
        failures += 1
    return failures


def failures_survived_at_best(domains: Iterable[str], voters: int) -> int:
    """How many domains the widest placement of ``voters`` may lose, given the domain of each store."""
    sizes = Counter(domains)
    rounds = zip_longest(*([domain] * size for domain, size in sizes.items() if domain))
    widest = [domain for each in rounds for domain in each if domain] + [""] * sizes[""]
    return max(0, failures_survived(widest[:voters], voters))
