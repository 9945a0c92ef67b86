"""Judges the round trips that the stores measure between each other. Pure."""

from collections.abc import Iterator, Mapping

from flaredb.cli.doctor.findings import Finding, ok, warning
from flaredb.status.facts import ClusterFacts
from flaredb.status.series import parse_sample

FAR_MS = 20
"""More than between the data centres of one city."""
SUPPORTED_MS_MAX = 300
"""docs/sizing.md."""
TOLERANCE = 1.1
PAIRS_SHOWN = 3


def _shown(time_ms: float) -> str:
    return f"{time_ms:.0f} ms" if time_ms >= 1 else "under 1 ms"


def judge_round_trips(metrics: Mapping[int, str], facts: ClusterFacts) -> Iterator[Finding]:
    """``metrics``: the page of each store that is up, by id."""
    pairs: dict[tuple[int, int], float] = {}
    for store_id, text in metrics.items():
        for other_id, seconds in parse_sample(text, 0).round_trips_s.items():
            if other_id in metrics:
                pair = min(store_id, other_id), max(store_id, other_id)
                pairs[pair] = min(1e3 * seconds, pairs.get(pair, 1e3 * seconds))  # a busy store measures too much
    if not pairs:
        return
    longest = sorted(pairs, key=lambda pair: (-pairs[pair], pair))[:PAIRS_SHOWN]
    what = "round trips between stores: " + ", ".join(f"{_shown(pairs[a, b])} ({a} and {b})" for a, b in longest)
    if len(pairs) > PAIRS_SHOWN:
        what += f"; the shortest of {len(pairs)} takes {_shown(min(pairs.values()))}"
    longest_ms = pairs[longest[0]]
    if longest_ms < FAR_MS or facts.leader_zones:
        yield ok("network", what)
    else:
        fix = "keep the leaders near the application: flaredb ctl config set leader-zones ZONE"
        if bare := [store.id for store in facts.stores if not store.zone]:
            fix = f"give each store a zone (flaredb ctl store label {bare[0]} zone=NAME), and {fix}"
        yield ok("network", f"{what}; a distant store may lead regions", fix)
    if longest_ms > TOLERANCE * SUPPORTED_MS_MAX:
        yield warning(
            "network",
            f"the default settings are meant for round trips of up to {SUPPORTED_MS_MAX} ms",
            "move the stores closer together, or raise raftstore.raft-base-tick-interval on all of them",
        )
