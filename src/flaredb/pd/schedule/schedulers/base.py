"""The interface of schedulers, and functions that several of them use."""

from collections.abc import Callable, Iterable
from dataclasses import field, replace
from typing import Any, Protocol

from flaredb.model.ids import StoreId
from flaredb.model.region import PeerRole
from flaredb.pd.cluster.region_tree import RegionRecord
from flaredb.pd.schedule.builder import BuildError
from flaredb.pd.schedule.operator import Operator, Priority
from flaredb.pd.schedule.placement import leader_score
from flaredb.pd.schedule.planning import planned
from flaredb.pd.schedule.view import View, roles
from flaredb.support.lazy_dataclasses import dataclass

BUSY_INTERVAL_MS = 100
"""A scheduler that has work runs again after this time."""

TRIES = 10
"""Maximum number of a store's regions to try in one run."""

TOLERANCE = 0.02
"""Share of the average by which stores may differ. Differences that one move would not reduce are always tolerated."""

PAUSE_MS_PER_STORE = 1
"""Each run of a balancer ranks all stores. With this pause after it, a long search takes a few percent of a core."""


@dataclass(slots=True)
class Outcome:
    """The result of one run of a scheduler."""

    operators: list[Operator] = field(default_factory=list)
    summary: str = ""
    """Why there is no operator; "" if there are some."""

    is_unfinished: bool = False
    """The search has stopped early, and goes on in the next run."""

    again_ms: int | None = None
    """The longest time until the next run."""


class Scheduler(Protocol):
    """Runs from time to time and looks for a better balance."""

    name: str

    def schedule(self, view: View) -> Outcome:
        """Return a few operators at most. The scheduler does not learn whether they were admitted."""


def paused(view: View) -> Outcome:
    """The outcome of a balancer whose search goes on later."""
    return Outcome(is_unfinished=True, again_ms=PAUSE_MS_PER_STORE * len(view.stores.up_ids()))


def transfer_operator(
    view: View, record: RegionRecord, target: StoreId, desc: str, priority: Priority, cause: str
) -> Operator | None:
    """An operator that only transfers the leader; None if that is not safe now."""
    try:
        return replace(planned(view, record, desc, roles(record), priority, leader=target), cause=cause)
    except BuildError:
        return None


def best_leader_target(
    record: RegionRecord, rank: Callable[[StoreId], Any], takes: Callable[[StoreId], bool]
) -> StoreId | None:
    """The follower with the lowest ``rank`` on a store that ``takes`` leaders."""
    assert record.leader is not None
    able = [
        peer.store_id
        for peer in record.region.peers
        if peer.role == PeerRole.VOTER
        and peer.id != record.leader.id
        and not record.is_down(peer.id)
        and not record.is_pending(peer.id)
        and takes(peer.store_id)
    ]
    return min(able, key=lambda store_id: (rank(store_id), store_id), default=None)


def leader_scores(view: View, store_ids: Iterable[StoreId]) -> dict[StoreId, float]:
    """The leader score of each store, running operators included."""
    coming = view.controller.influences()
    return {
        store_id: leader_score(view, store_id, coming[store_id]) if store_id in coming else leader_score(view, store_id)
        for store_id in store_ids
    }
