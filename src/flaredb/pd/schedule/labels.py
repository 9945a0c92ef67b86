"""Where stores are, by their labels: how far apart, and whether in a zone that is preferred for leaders."""

import re
from collections.abc import Collection, Iterable, Sequence
from functools import cache
from itertools import combinations

from flaredb.model.cluster import StoreMeta, StoreState
from flaredb.model.ids import StoreId
from flaredb.model.labels import HOST_LABEL, ZONE_LABEL, Place, label_value
from flaredb.model.survival import failures_survived_at_best
from flaredb.pd.cluster.stores import address_host, machine_of

_BASE = 100
"""Weight of a label relative to the next narrower one. It exceeds the number of a region's replicas, so a difference in
a wider label always outweighs those in narrower ones."""


def label(store: StoreMeta, name: str) -> str:
    """The value of a label, "" if the store does not have it. Case is ignored."""
    return label_value(store.labels, name)


def _machines(stores: Collection[StoreMeta]) -> dict[StoreId, str]:
    """The machine of each store. A store that lacks a label is on the machine of its siblings, if that is clear."""
    places = {store.id: Place.of(store.labels, store.address) for store in stores}
    names = {places[store.id]: machine_of(store) for store in stores}
    labelled = [place for place in names if place.host]
    complete = [place for place in labelled if place.zone]
    for place in sorted(names.keys() - complete, reverse=True):
        beside = {names[other] for other in (complete if place.host else labelled) if place.may_be(other)}
        if len(beside) == 1:
            names[place] = beside.pop()
    return {store_id: names[place] for store_id, place in places.items()}


def _host_names(stores: Collection[StoreMeta], machines: dict[StoreId, str]) -> list[dict[StoreId, str]]:
    """The machines without the addresses that tell clones apart, if at least three names remain.

    Seeming clones may be one machine with two addresses, so different names are the safer choice.
    """
    names = {store.id: re.sub(r"^(\S+?)@\S+", r"\1", machines[store.id]) for store in stores}
    return [names] if names != machines and len({*names.values()}) >= 3 else []


class Locations:
    """Scores placements of a region's voters: first by how far apart they are, then by a voter in the leader-zones."""

    def __init__(self, stores: Collection[StoreMeta], labels: Sequence[str], leader_zones: Iterable[str]) -> None:
        self.domains = {name.lower(): {each.id: label(each, name) for each in stores} for name in (*labels, ZONE_LABEL)}
        """The place of each store, by label or isolation level."""
        self.domains[HOST_LABEL] = _machines(stores)
        self.domains["address"] = {store.id: label(store, "address") or address_host(store) for store in stores}
        self._staying = [store.id for store in stores if store.state == StoreState.UP and not store.replaced_by]
        self.survives_at_best = cache(self._find_best_survival)
        wider = {HOST_LABEL: _host_names(stores, self.domains[HOST_LABEL])}
        levels = [values for name in map(str.lower, labels) for values in (*wider.get(name, ()), self.domains[name])]
        telling = [values for values in levels if len({*values.values()} - {""}) > 1]
        self._places = {store.id: tuple(values[store.id] for values in telling) for store in stores}
        zones = {zone.lower() for zone in leader_zones}
        near = {store.id for store in stores if label(store, ZONE_LABEL) in zones}
        self._remote = self._places.keys() - near if near else set()
        self._widest = 2 * _BASE ** (len(telling) - 1) if telling else 0
        lacks_labels = HOST_LABEL in map(str.lower, labels) and not all(map(all, self._places.values()))
        self._other_machine = _BASE * self._widest if lacks_labels else 0
        """While a label is missing, machines come first. Or a second replica on a labelled one would seem better."""
        self._best_totals: dict[int, int] = {}
        self._distance = cache(self._find_distance)

    def _find_best_survival(self, kind: str, voters: int) -> int:
        """How many machines or zones a region can lose at best on the stores that stay, even if they are down now."""
        return failures_survived_at_best((self.domains[kind][at] for at in self._staying), voters)

    def is_remote(self, store_id: StoreId) -> bool:
        """True if there are stores in the leader-zones, and this is none of them."""
        return store_id in self._remote

    def score(self, store_id: StoreId, others: Collection[StoreId]) -> int:
        """What a voter on the store adds to those on ``others``; a higher score is better."""
        leads = store_id not in self._remote and self._remote.issuperset(others)
        return sum(self._distance(store_id, other) for other in others) + (leads and bool(self._remote))

    def total(self, voters: Collection[StoreId]) -> int:
        """The score of a whole placement. A move changes it by as much as it changes the ``score`` of that voter."""
        leads = bool(self._remote) and not self._remote.issuperset(voters)
        return sum(self._distance(*pair) for pair in combinations(voters, 2)) + leads

    def is_ideal(self, voters: Collection[StoreId]) -> bool:
        """True if no placement is better. If stores lack labels, it may be False for a best one, too."""
        count = len(voters)
        if count not in self._best_totals:
            self._best_totals[count] = self._most_distance(count) + bool(self._remote)
        return self.total(voters) == self._best_totals[count]

    def _most_distance(self, count: int) -> int:
        """No placement of so many voters has a larger sum of distances.

        With all labels, the places form a tree, in which each voter gains less from a branch than the one before. So
        taking the farthest store each time gives the best sum.
        """
        if not self._widest or not all(map(all, self._places.values())):
            return (self._other_machine + self._widest) * count * (count - 1) // 2
        gains, total = dict.fromkeys(self._places, 0), 0
        for _ in range(min(count, len(gains))):
            farthest = max(gains, key=gains.__getitem__)
            total += gains.pop(farthest)
            gains = {store_id: gain + self._distance(store_id, farthest) for store_id, gain in gains.items()}
        return total

    def choose(
        self, voters: Sequence[StoreId], candidates: Sequence[StoreId], fixed: Collection[StoreId] = ()
    ) -> list[StoreId]:
        """Replace each voter in turn, unless it is ``fixed``, with the best candidate; of equals with the first.

        Post: the placement is no worse, if the voters are among the candidates.
        """
        chosen = list(voters)
        for index, voter in enumerate(voters):
            if voter not in fixed:
                others = chosen[:index] + chosen[index + 1 :]
                scores = {store_id: self.score(store_id, others) for store_id in candidates if store_id not in others}
                chosen[index] = max(scores, key=scores.__getitem__, default=voter)
        return chosen

    def _find_distance(self, left: StoreId, right: StoreId) -> int:
        """Even, and by the widest label in which two stores differ. A missing label counts as equal."""
        machines = self.domains[HOST_LABEL]
        apart = self._other_machine if machines.get(left) != machines.get(right) else 0
        for index, values in enumerate(zip(self._places.get(left, ()), self._places.get(right, ()), strict=False)):
            if all(values) and values[0] != values[1]:
                return apart + int(self._widest // _BASE**index)
        return 0
