"""Clusters to judge: five lines make one."""

from dataclasses import replace
from typing import Any

import msgspec

from flaredb.server.pd.pages.region_facts import encoded_regions
from flaredb.status.facts import ClusterFacts, Move, RegionFacts, StoreFacts
from flaredb.status.pd_http import Pd, PdRefused

MOVE = Move(1, "balance-region", "mv peer: store [1] to [4]", 1, 4, kind="region")


def store(store_id: int, state: str = "Up", **more: object) -> StoreFacts:
    return replace(StoreFacts(store_id, state=state, regions=2, silent_s=1.0), **more)  # type: ignore[arg-type]


def region(region_id: int, *voters: int, leader: int | None = None, **more: object) -> RegionFacts:
    facts = RegionFacts(region_id, voters, leader=voters[0] if leader is None else leader)
    return replace(facts, **more)  # type: ignore[arg-type]


def cluster(
    stores: tuple[StoreFacts, ...] = (store(1), store(2), store(3)),
    regions: tuple[RegionFacts, ...] = (region(1, 1, 2, 3), region(2, 2, 3, 1)),
    **more: object,
) -> ClusterFacts:
    return replace(ClusterFacts(stores, regions), **more)  # type: ignore[arg-type]


async def grouped_regions(*arguments: Any) -> list[RegionFacts]:
    return msgspec.json.decode(await encoded_regions(*arguments), type=list[RegionFacts])


class CannedPd(Pd):
    """Answers from a table of pages."""

    def __init__(self, facts: ClusterFacts | None = None, pages: dict[str, Any] | None = None) -> None:
        super().__init__("127.0.0.1:2379")
        self.pages = dict(pages or {})
        if facts is not None:
            self.serve(facts)

    def serve(self, facts: ClusterFacts) -> None:
        self.pages["/facts"] = msgspec.json.decode(msgspec.json.encode(facts))

    def get(self, path: str) -> Any:
        name = path.partition("?")[0]
        if name not in self.pages:
            raise PdRefused(404, f"this PD does not offer {name}")
        return self.pages[name]
