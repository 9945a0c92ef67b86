"""Splits, moves and merges of the regions of some keys, which are ordered again until one has succeeded."""

from itertools import pairwise

from flaredb.local.waiting import wait_until
from flaredb.model.keys import encode_memcomparable
from flaredb.status.pd_http import Pd, PdRefused, PdUnreachable
from tests.integration.moves import QUICK_SCHEDULE, insist
from tests.patience import HANG_S


class RegionChanges:
    """``split``, ``move`` and ``merge`` are plans: they make an order for the regions, or None if none fits now."""

    def __init__(self, cluster, keys, chance):
        self._pd, self._chance = Pd(cluster.url), chance
        self._bounds = [encode_memcomparable(key).hex().upper() for key in keys[1:]]
        self._numbers = {cluster.store_id(number): number for number in cluster.stores}
        limits = {f"{kind}-schedule-limit": 0 for kind in ("leader", "region", "merge")}
        insist(lambda: self._pd.post("/config", QUICK_SCHEDULE | limits))

    def split(self, regions):
        starts = [region["start_key"] for region in regions]
        key = self._chance.choice([bound for bound in self._bounds if bound not in starts])
        region = regions[sum(start < key for start in starts) - 1]
        return region, {"name": "split-region", "policy": "usekey", "keys": [key]}

    def move(self, regions):
        region = self._chance.choice(regions)
        free = self._numbers.keys() - {peer["store_id"] for peer in region["peers"]}
        if not free:
            return None
        source = self._chance.choice([region["leader"], *region["peers"]])["store_id"]
        return region, {"name": "transfer-peer", "from_store_id": source, "to_store_id": min(free)}

    def merge(self, regions):
        if len(regions) < 2:
            return None
        source, target = self._chance.sample(self._chance.choice(list(pairwise(regions))), 2)
        return source, {"name": "merge-region", "source_region_id": source["id"], "target_region_id": target["id"]}

    def carry_out(self, plan, meanwhile):
        """Call ``meanwhile`` with the store that leads the region, as soon as PD has taken the order."""
        order, leader = self._order(plan)
        meanwhile(leader)
        while self._outcome(order) != "SUCCESS":
            order, _ = self._order(plan)

    def _order(self, plan):
        taken, refusals = [], []

        def is_taken():
            try:
                regions = sorted(self._pd.get("/regions")["regions"], key=lambda region: region["start_key"])
                leaders = [(region.get("leader") or {}).get("store_id") for region in regions]
                if regions and all(leaders) and (planned := plan(regions)):
                    region, fields = planned
                    order = self._pd.post("/operators?object=true", {"region_id": region["id"], **fields})
                    taken.append((order["id"], self._numbers[region["leader"]["store_id"]]))
            except (PdRefused, PdUnreachable) as error:
                refusals.append(error)
            return bool(taken)

        assert wait_until(is_taken, HANG_S), f"PD takes no {plan.__name__}: {refusals[-1:]}"
        return taken[0]

    def _outcome(self, order):
        def status():
            return insist(lambda: self._pd.get(f"/orders/{order}"))["status"]

        assert wait_until(lambda: status() != "RUNNING", HANG_S), self._pd.get(f"/orders/{order}")
        return status()
