"""What its partners cost an idle store: ``python -m bench partners [--stores 18] [--seconds 20]``.

Two clusters with default settings run one after the other: three stores, and many. A store has 12 replicas on average.
They are placed at random, so that it shares regions with most of the others. Then all regions hibernate.
"""

from __future__ import annotations

import argparse
import random
from itertools import permutations
from pathlib import Path

from bench.harness.demo import await_true, pause
from bench.harness.flare_cluster import STORES, FlareCluster, keys_split_evenly
from bench.harness.machine import cpu_seconds

REGIONS_PER_STORE = 4
MOVES_SECONDS_MAX = 300
SETTLE_SECONDS = 15


def idle_share(stores: int, seconds: float, source: Path | None) -> float:
    """The share of a core that a store takes on average."""
    with FlareCluster(
        config={"memory-usage-limit": "512MiB"},
        source=source,
        stores=stores,
        split_keys=keys_split_evenly(10_000, REGIONS_PER_STORE * stores),
        schedule={"store-limit": 10_000},
        has_defaults=True,
    ) as cluster:
        cluster.hold_still()
        if stores > STORES:
            _place_at_random(cluster)
        pause(SETTLE_SECONDS)
        regions = cluster.pd.get("/regions")["regions"]
        pairs = {pair for each in regions for pair in permutations([peer["store_id"] for peer in each["peers"]], 2)}
        before = cpu_seconds(cluster.pids)
        pause(seconds)
        share = (cpu_seconds(cluster.pids) - before) / seconds / stores
    print(f"{stores} stores with {len(pairs) / stores:.1f} partners: each takes {share:.2%} of a core", flush=True)
    return share


def _place_at_random(cluster: FlareCluster) -> None:
    """PD's own scattering would fill fixed groups of stores, which have few partners."""
    draw, ids = random.Random(1), [store.store_id for store in cluster.stores]
    goals = {region["id"]: set(draw.sample(ids, STORES)) for region in cluster.pd.get("/regions")["regions"]}
    for _ in range(STORES):
        for region in cluster.pd.get("/regions")["regions"]:
            present, goal = {peer["store_id"] for peer in region["peers"]}, goals[region["id"]]
            if present != goal:
                move = {"from_store_id": min(present - goal), "to_store_id": min(goal - present)}
                cluster.pd.post("/operators", {"name": "transfer-peer", "region_id": region["id"], **move})
        await_true(lambda: not cluster.pd.get("/operators"), MOVES_SECONDS_MAX, "the replicas have moved")


def main(argv: list[str] | None = None) -> None:
    """Print both shares and their ratio."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--stores", type=int, default=18)
    parser.add_argument("--seconds", type=float, default=20)
    parser.add_argument("--source", type=Path, help="the src folder of another version")
    arguments = parser.parse_args(argv)
    few, many = (idle_share(stores, arguments.seconds, arguments.source) for stores in (STORES, arguments.stores))
    print(f"ratio {many / few:.2f}")
