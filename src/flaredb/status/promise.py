"""The promise of a healthy verdict: clients are still served after any one server or machine stops. Pure.

A voter of a region or of PD is *sound* if it could stand in for one that stops: its server runs, is ready, answers at
its addresses and hears its partners. The promise holds if the sound voters that remain after each stop are a majority.
See docs/design/deploy.md#health.
"""

from collections.abc import Collection, Iterator
from dataclasses import replace

from flaredb.status.damage import still_damaged
from flaredb.status.facts import ClusterFacts, RegionFacts, Unready
from flaredb.status.failure_domains import lacks_third_member, named_domains, needed_machines
from flaredb.status.machines import named_stores
from flaredb.status.pd_members import missing
from flaredb.status.stalls import Stall, stuck_stores
from flaredb.status.words import listed, named_regions

CUTS_NAMED_MAX = 3
CATCH_UP = "wait for the replicas there to catch up; if that lasts, check the peer addresses"


def breach(facts: ClusterFacts, gone: Collection[int]) -> str:
    """Why the promise does not hold, as a clause; "" if it does. It asks no more than the layout can give."""
    if found := [each.what for each in weaknesses(facts, gone)]:
        return ", and ".join(found)
    facts = weakened(facts, gone)
    if weak := [region for region in facts.regions if spare(region, gone) < (facts.replicas_wanted - 1) // 2]:
        # Enough replicas are sound, but a surplus or outgoing voter that is not raises the majority.
        what = f"a change of the replicas of {named_regions(weak)} is not complete"
    elif lacks_third_member(facts):
        what = "PD has only 2 members, and would not survive the loss of either"
    elif needed := set().union(*needed_machines(facts, gone)):
        what = f"the cluster would not survive the loss of {named_domains('machine', needed, 'or')}"
    else:
        return ""
    return f"{what}; every region is available"


def spare(region: RegionFacts, gone: Collection[int]) -> int:
    """Number of further replicas that may fail; negative if the region has no majority now."""
    weak = region.down | region.pending
    spares = []
    for voters in (region.voters, region.voters_before):
        if voters:
            # A lagging replica can vote now, but without the newest writes it cannot replace one that fails.
            sound = sum(store not in gone and store not in weak for store in voters)
            alive = sum(store not in gone and store not in region.down for store in voters)
            needed = len(voters) // 2 + 1
            spares.append(alive - needed if alive < needed else max(0, sound - needed))
    return min(spares, default=-1)


def weakened(facts: ClusterFacts, gone: Collection[int]) -> ClusterFacts:
    """The facts, in which each voter that runs but is not sound counts as lagging or weak."""
    unready = _unready(facts, gone)
    stores = {store.id for store in facts.stores if store.is_slow or store.is_full or store.repeated_exits}
    stores |= still_damaged(facts.damage) | {each.store_id for each in unready if each.store_id}
    names = {each.member for each in unready}
    for name, others in _member_cuts(facts).items():
        if not names.issuperset(others):  # without one end of each cut, the rest are all connected
            names.add(name)
    cuts, stuck = _store_cuts(facts, gone), stuck_stores(facts, gone)
    members = tuple(replace(member, is_weak=member.name in names) for member in facts.pd_members)

    def weaken(region: RegionFacts) -> RegionFacts:
        weak = stores.union(region.pending, stuck.get(region.id, ()))
        voters = {*region.voters, *region.voters_before}
        for voter in sorted(voters & cuts.keys()):
            if not weak.issuperset(cuts[voter] & voters):
                weak.add(voter)
        return replace(region, pending=frozenset(weak))

    regions = tuple(map(weaken, facts.regions)) if stores or cuts or stuck else facts.regions
    return replace(facts, regions=regions, pd_members=members)


def weaknesses(facts: ClusterFacts, gone: Collection[int]) -> list[Stall]:
    """What is wrong with the servers that run, causes first: addresses, links, and readiness."""
    alike: dict[tuple[str, str], list[Unready]] = {}
    for each in _unready(facts, gone):
        alike.setdefault((each.setting, each.member), []).append(each)
    addresses, waits = [], []
    for (setting, member), found in alike.items():
        ids = {each.store_id for each in found}
        who = f"PD's member {member}" if member else named_stores(facts, ids)
        if setting:
            addresses.append(_failed_address(who, found))
        else:
            what = f"{who} {'is' if len(ids) == 1 else 'are'} not ready"
            waits.append(Stall(what, CATCH_UP))
    return [*addresses, *_cuts(facts, gone), *waits]


def _failed_address(who: str, found: list[Unready]) -> Stall:
    first = found[0]
    where = f"the {first.setting} of {who} ({first.address if len(found) == 1 else f'such as {first.address}'})"
    return Stall(
        f"{where} fails for {first.tried_by}: {first.reason}" if first.tried_by else f"nothing answers at {where}",
        "correct that setting, the address on which the server listens, its certificate, or the network",
    )


def _cuts(facts: ClusterFacts, gone: Collection[int]) -> Iterator[Stall]:
    check = "check the firewall between them, and the {} and the certificate of each"
    deaf: dict[frozenset[int], list[int]] = {}
    for store_id, others in _store_cuts(facts, gone).items():
        deaf.setdefault(others, []).append(store_id)
    for others, ids in list(deaf.items())[:CUTS_NAMED_MAX]:
        hear = "hears" if len(ids) == 1 else "hear"
        what = f"{named_stores(facts, ids)} {hear} nothing from {named_stores(facts, others)}"
        yield Stall(what, check.format("advertise-peer-addr"))
    for name, names in _member_cuts(facts).items():
        yield Stall(
            f"PD's member {name} hears nothing from {listed(sorted(names))}", check.format("advertise-peer-urls")
        )


def _unready(facts: ClusterFacts, gone: Collection[int]) -> list[Unready]:
    """A replica that a move is still filling has no vote, and an emptied store that is leaving has no clients."""
    behind = {at for region in facts.regions for at in region.behind if at in (*region.voters, *region.voters_before)}
    joining = (Unready(0, member.name) for member in facts.pd_members if member.is_learner)
    stores = {at.id for at in facts.stores if at.id not in gone and (at.regions or at.state != "Offline")}
    names = {member.name for member in facts.pd_members}.difference(missing(facts.pd_members))
    found = (*facts.unready, *map(Unready, sorted(behind)), *joining)
    return [each for each in found if each.store_id in stores or each.member in names]


def _store_cuts(facts: ClusterFacts, gone: Collection[int]) -> dict[int, frozenset[int]]:
    """For each running store, the running ones that it does not hear."""
    running = {store.id for store in facts.stores}.difference(gone)
    return {at.id: others for at in facts.stores if at.id in running and (others := at.unheard_stores & running)}


def _member_cuts(facts: ClusterFacts) -> dict[str, frozenset[str]]:
    running = {member.name for member in facts.pd_members if member.is_well}
    return {at.name: others for at in facts.pd_members if at.is_well and (others := at.unheard & running)}
