"""Judges what runs but gets nowhere: slow disks and links, full disks, stores that freeze or keep exiting, stuck
regions and moves, stranded replicas."""

from collections.abc import Collection, Iterable, Iterator
from typing import NamedTuple

from flaredb.status.facts import ClusterFacts, Reach, RegionFacts, StoreFacts
from flaredb.status.machines import by_disk, findings, named_stores
from flaredb.status.words import ago, named, named_regions, some_regions

CHECK_SILENT = "check whether the process is frozen, its disk hangs, or its machine is cut off"

SILENT_S_MAX = 20.0
"""A draining store that is silent for longer counts as gone. For other stores PD reports it."""


class Stall(NamedTuple):
    """A clause for the verdict, and the next step."""

    what: str
    advice: str


def unheard_stores(stores: Collection[StoreFacts]) -> frozenset[int]:
    """Stores that have not reported to PD since another store found them silent, and do not answer now either."""
    return frozenset(
        store.id for store in stores if store.reach != Reach.ANSWERS and any(_misses(other, store) for other in stores)
    )


def _misses(observer: StoreFacts, store: StoreFacts) -> bool:
    """If each misses the other, both run and the network between them is at fault."""
    return store.id in observer.unheard_stores and (
        store.reach == Reach.SILENT or (observer.id not in store.unheard_stores and observer.silent_s < store.silent_s)
    )


def blocked_regions(facts: ClusterFacts, gone: Collection[int]) -> list[RegionFacts]:
    """Regions whose leader says that it is stuck, or so many replicas that the others are no majority."""
    stuck = stuck_stores(facts, gone)
    return [
        region
        for region in facts.regions
        if region.id in stuck
        and (region.leader in stuck[region.id] or not _has_majority_without(region, {*gone, *stuck[region.id]}))
    ]


def stalls(facts: ClusterFacts, gone: Collection[int]) -> list[Stall]:
    """Everything that stalls, causes first."""
    return [
        *_full_disks(facts, gone),
        *_exits(facts),
        *_slow_disks(facts, gone),
        *_slow_links(facts, gone),
        *_stuck_replicas(facts, gone),
        *_stalled_moves(facts),
    ]


def stall_notes(facts: ClusterFacts, gone: Collection[int], more: Iterable[Stall] = ()) -> Iterator[str]:
    """Each stall with its next step, as a sentence."""
    for what, advice in (*stalls(facts, gone), *more):
        yield f"{what[0].upper()}{what[1:]}: {advice}."
    if silent := unheard_stores(facts.stores) - {store.id for store in facts.stores if store.reach == Reach.GONE}:
        yield f"Other stores hear nothing from {named_stores(facts, silent)}: {CHECK_SILENT}."
    yield from _idle_learners(facts)


def _idle_learners(facts: ClusterFacts) -> Iterator[str]:
    """Such a learner may be wanted, so it does not make the cluster degraded."""
    moving = {move.region_id for move in facts.moves}
    idle = sorted(
        (region.id, region.learners[0]) for region in facts.regions if region.learners and region.id not in moving
    )
    if idle:
        region_id, store_id = idle[0]
        which = some_regions([each for each, _ in idle])
        yield (
            f"No operator works on a learner (a replica without a vote) of {which}: "
            f"promote the one on store {store_id} with flaredb ctl operator add add-peer {region_id} {store_id}, or "
            f"remove it with flaredb ctl operator add remove-peer {region_id} {store_id}."
        )


def last_resort(stores: Collection[StoreFacts], regions: Iterable[RegionFacts], gone: Collection[int]) -> str:
    """What is left if a majority cannot be brought back; "" unless PD misses the stores, and nobody hears them.

    A failed connection is no evidence, and neither is the word of another store, which may be the one that is cut off.
    """
    missed = {
        store.id
        for store in stores
        if store.was_heard and (store.state in ("Down", "Disconnected") or store.silent_s > SILENT_S_MAX)
    }
    lost = {store.id for store in stores if store.id in gone and store.id in missed and store.reach != Reach.ANSWERS}
    if not lost or all(_has_majority_without(region, lost | region.down) for region in regions):
        return ""
    return (
        "only if the data is permanently lost, see what the remaining replicas can save: flaredb ctl unsafe "
        f"remove-failed-stores {' '.join(map(str, sorted(lost)))} --dry-run"
    )


def _disks(facts: ClusterFacts, ids: Collection[int]) -> int:
    return len(by_disk(store for store in facts.stores if store.id in ids))


def _full_disks(facts: ClusterFacts, gone: Collection[int]) -> Iterator[Stall]:
    full = [store.id for store in facts.stores if store.is_full and store.regions and store.id not in gone]
    if not full:
        return
    who = named_stores(facts, full)
    what = f"the disk of {who} is full" if _disks(facts, full) == 1 else f"the disks of {who} are full"
    away = {*gone, *full}
    refusing = [region for region in facts.regions if not _has_majority_without(region, away)]
    if refusing:
        what += f", so new data is refused in {named_regions(refusing)}"
    yield Stall(what, "make room there, delete data, or add stores (docs/recovery.md, A disk is full)")


def _slow_disks(facts: ClusterFacts, gone: Collection[int]) -> Iterator[Stall]:
    check = "check the disk and the load of the machine"
    slow = [store.id for store in facts.stores if store.is_slow and not store.has_slow_links and store.id not in gone]
    if slow:
        can_leave = len(slow) == 1 and facts.replicas_wanted > 2 and not gone
        replace_it = f"; if the disk is failing, add a store and run flaredb ctl store delete {slow[0]}"
        yield Stall(_is_slow(named_stores(facts, slow), _disks(facts, slow)), check + (replace_it if can_leave else ""))
    if names := sorted(member.name for member in facts.pd_members if member.is_slow):
        who = f"PD's {'member' if len(names) == 1 else 'members'} {', '.join(names)}"
        yield Stall(_is_slow(who, len(names)), f"{check}; its log says if its links are slow instead")


def _slow_links(facts: ClusterFacts, gone: Collection[int]) -> Iterator[Stall]:
    if slow := [store.id for store in facts.stores if store.has_slow_links and store.id not in gone]:
        yield Stall(
            f"the links from {named_stores(facts, slow)} to other stores are slow",
            "check the rate, the packet loss and the MTU of the network there",
        )


def _exits(facts: ClusterFacts) -> Iterator[Stall]:
    """Also between two processes, but not once the store has stayed away."""
    for who, stores in findings(facts, (at for at in facts.stores if at.repeated_exits and at.state != "Down")):
        keeps, its = ("keeps", "its") if len(stores) == 1 else ("keep", "their")
        yield Stall(
            f"{who} {keeps} exiting ({max(store.repeated_exits for store in stores)} times in a row)",
            f"{its} log says why; if it does not, check whether the process is killed for lack of memory",
        )


def _is_slow(who: str, disks: int) -> str:
    return f"the disk of {who} is slow or hangs" if disks == 1 else f"the disks of {who} are slow or hang"


def _stuck_replicas(facts: ClusterFacts, gone: Collection[int]) -> Iterator[Stall]:
    blocked = blocked_regions(facts, gone)
    # Where too many stores are gone, the verdict says so already.
    if unexplained := [region for region in blocked if _has_majority_without(region, gone)]:
        waiting = stuck_stores(facts, gone)
        where = named_stores(facts, {store_id for region in unexplained for store_id in waiting[region.id]})
        yield Stall(
            f"{named_regions(unexplained)} cannot commit on {where}",
            f"check the disks and the peer connections of {named('store', unexplained[0].voters)}",
        )
    regions, blocked_ids = {region.id: region for region in facts.regions}, {region.id for region in blocked}
    cut_off: dict[StoreFacts, set[int]] = {}
    stranded: dict[StoreFacts, set[int]] = {}
    for store in facts.stores:
        for each in store.stuck_regions - blocked_ids if store.id not in gone else ():
            is_member = each in regions and store.id in regions[each].store_ids
            (cut_off if is_member else stranded).setdefault(store, set()).add(each)
    for who, stores in findings(facts, cut_off):
        yield Stall(
            f"{who} cannot reach the leader of {some_regions({each for at in stores for each in cut_off[at]})}",
            f"check that {'it' if len(stores) == 1 else 'they'} and the other stores reach each other's peer addresses",
        )
    for who, stores in findings(facts, stranded):
        yield Stall(
            f"{who} {'has' if len(stores) == 1 else 'have'} a stranded (removed but not yet deleted) replica of "
            f"{some_regions({each for at in stores for each in stranded[at]})}",
            "another store must confirm its removal, so check that all run and reach each other's peer addresses; "
            f"if it stays, replace the store: flaredb ctl store delete {stores[0].id}",
        )


def _stalled_moves(facts: ClusterFacts) -> Iterator[Stall]:
    stalled = [move for move in facts.moves if move.stalled_s]
    if stalled:
        first = min(stalled, key=lambda move: move.region_id)
        yield Stall(
            f"the move of {some_regions([move.region_id for move in stalled])} makes no progress",
            f'it has waited {ago(first.stalled_s)} for "{first.now}"; see flaredb ctl why region {first.region_id}, '
            f"or cancel it with flaredb ctl operator remove {first.region_id}",
        )


def stuck_stores(facts: ClusterFacts, gone: Collection[int]) -> dict[int, set[int]]:
    """By region. The last report of a store that is gone is out of date."""
    found: dict[int, set[int]] = {}
    for store in facts.stores:
        for region_id in store.stuck_regions if store.id not in gone else ():
            found.setdefault(region_id, set()).add(store.id)
    return found


def _has_majority_without(region: RegionFacts, stores: Collection[int]) -> bool:
    halves = filter(None, (region.voters, region.voters_before))
    return all(2 * sum(store not in stores for store in voters) > len(voters) for voters in halves)
