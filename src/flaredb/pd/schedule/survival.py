"""The invariant of placement: no step lowers the number of machines or zones that a region can lose.

A region need not survive more than max-replicas voters can on the stores that stay. So a cluster can still shrink to
one or two machines. ``planning.planned`` checks every plan; whoever chooses stores asks here first.
"""

from collections.abc import Collection, Mapping

from flaredb.model.ids import StoreId
from flaredb.model.labels import HOST_LABEL, ZONE_LABEL
from flaredb.model.survival import failures_survived
from flaredb.pd.cluster.region_tree import RegionRecord
from flaredb.pd.cluster.stores import machine_of
from flaredb.pd.schedule.view import View, voter_stores


def weakening(
    view: View,
    record: RegionRecord,
    goal: Collection[StoreId],
    on_the_way: Collection[Collection[StoreId]] = (),
    *,
    only_lasting: bool = False,
) -> str:
    """What the region would no longer survive with its voters on ``goal``, or on the way there; "" if nothing.

    This compares the places of all voters and, unless ``only_lasting``, also those of the voters that are alive now.
    """
    now, locations = voter_stores(record), view.locations()
    if set(goal) == set(now):
        return ""
    cut_off = {at for at in now if view.partitions.has_lost(record, at)}
    unheard = cut_off | {down.peer.store_id for down in record.down_peers}
    silent = set() if only_lasting else {at for at in now if at in unheard or not view.is_live(at)}
    is_repair = any(
        view.is_down(at) or at in cut_off or (at in unheard and _is_slow(view, at)) for at in now if at not in goal
    )
    for kind in _guarded_kinds(view, now):
        domains, best = locations.domains[kind], locations.survives_at_best(kind, view.replication.max_replicas)
        for absent in (set(), silent) if silent else (silent,):
            needed = best and min(best, _survived(domains, now, absent))
            if is_repair and not absent:
                # It may give up what only lost replicas promise, but must not make the region depend on one machine.
                needed = min(needed, max(_survived(domains, goal, absent), kind == HOST_LABEL))
            if needed > 0 and any(_survived(domains, voters, absent) < needed for voters in (goal, *on_the_way)):
                noun = "machine" if kind == HOST_LABEL else kind
                what = f"a {noun}" if needed == 1 else f"{needed} {noun}s"
                return f"the region would no longer survive the loss of {what}"
    if level := view.replication.isolation_level:
        before, after = (len(voters) - len({*map(locations.domains[level].get, voters)}) for voters in (now, goal))
        if after > before:
            return f"two replicas would share one {level} (isolation-level)"
    return ""


def _is_slow(view: View, store_id: StoreId) -> bool:
    stats = view.stores.get(store_id).stats
    return stats is not None and (stats.health.is_slow or stats.health.has_slow_links)


def _survived(domains: Mapping[StoreId, str], voters: Collection[StoreId], absent: Collection[StoreId]) -> int:
    return failures_survived([domains[at] for at in voters if at in domains and at not in absent], len(voters))


def _guarded_kinds(view: View, voters: Collection[StoreId]) -> list[str]:
    """The labels host and zone, if replicas are spread by them. A machine's drain has chosen for itself."""
    if drains := view.stores.drains:
        names = {machine_of(store.meta) for store in map(view.store, voters) if store} & drains.keys()
        if names:
            return [HOST_LABEL, ZONE_LABEL] if all(map(drains.get, names)) else [HOST_LABEL]
    kinds = [name for name in map(str.lower, view.replication.spread_by) if name in (HOST_LABEL, ZONE_LABEL)]
    return [HOST_LABEL] if kinds[:1] == [HOST_LABEL] else kinds[::-1]  # behind host, zone has no effect
