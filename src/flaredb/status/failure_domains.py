"""Judges which failures of hosts and zones a cluster survives, by where its sound voters are. Pure.

A *domain* is a host (also called a machine) or a zone. It is *needed* if the sound voters outside it are no majority of
a region or of PD. A region's voter is *sound* if it is neither down nor lagging, and its store is not among ``gone``,
the stores that do not serve. A member of PD is sound if its leader has heard of it lately, and it is not slow or weak.

A process without a zone, in a cluster that has zones, may be in any of them. So it counts as lost with each.
"""

from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import replace

from flaredb.model.labels import HOST_LABEL, ZONE_LABEL
from flaredb.model.survival import failures_survived, failures_survived_at_best
from flaredb.status.facts import ClusterFacts, PdMemberFacts, RegionFacts, StoreFacts, region_count
from flaredb.status.words import count, listed, named_regions
from flaredb.support.lazy_dataclasses import dataclass

NAMED_MAX = 3


@dataclass(frozen=True, slots=True)
class Survival:
    """What the cluster survives of one kind of failure domain: hosts or zones."""

    failures: int | None = None
    """How many may fail, whichever they are, while all regions and PD keep serving; None: not known."""

    needed: tuple[str, ...] = ()
    """Those without which a region or PD cannot serve."""

    sentence: str = ""
    """Empty where it goes without saying: without zones, and on a single host without replication."""


def store_domain(store: StoreFacts, kind: str) -> str:
    """The store's zone or host; "" if it has no zone. Without a label, the host is that of its address."""
    if kind == ZONE_LABEL:
        return store.zone
    return _host_name(store.host, store.zone) or store.address.rpartition(":")[0] or f"of store {store.id}"


def member_domain(member: PdMemberFacts, stores: Iterable[StoreFacts], kind: str) -> str:
    """The same for a member of PD. A label that it lacks is that of the stores on its machine, if they agree."""
    own = member.zone if kind == ZONE_LABEL else _host_name(member.host, member.zone)
    if own:
        return own
    beside = {
        store_domain(store, kind)
        for store in stores
        if (store.host == member.host if member.host else store.address.rpartition(":")[0] == member.address_host)
        and member.zone in ("", store.zone)
    }
    if len(beside) == 1:
        return beside.pop()
    return "" if kind == ZONE_LABEL else member.address_host or f"of {member.name}"


def _host_name(host: str, zone: str) -> str:
    """Labels of hosts need only differ within a zone."""
    return f"{host} in {zone}" if host and zone else host


def _needed(sound: Sequence[str], voters: int, domains: Iterable[str]) -> set[str]:
    """The domains whose loss alone takes the majority."""
    known = len(sound) - sound.count("")
    return {domain for domain in domains if known - sound.count(domain) < voters // 2 + 1}


def voting_members(facts: ClusterFacts) -> list[PdMemberFacts]:
    """The members that count for PD's majority."""
    return [member for member in facts.pd_members if not member.is_learner]


def sound_members(members: Iterable[PdMemberFacts], stores: Collection[StoreFacts], kind: str) -> list[str]:
    """The domain of each member that can stand in for one that fails."""
    return [member_domain(member, stores, kind) for member in members if member.is_sound]


def region_groups(
    facts: ClusterFacts, gone: Collection[int], kind: str
) -> Mapping[tuple[tuple[str, ...], int], list[RegionFacts]]:
    """The regions by the domains of their sound voters and the number of all. A joint configuration has two groups."""
    domain_of = {store.id: store_domain(store, kind) for store in facts.stores if store.id not in gone}
    groups: dict[tuple[tuple[str, ...], int], list[RegionFacts]] = {}
    for region in facts.regions:
        for voters in filter(None, (region.voters, region.voters_before)):
            sound = (at for at in voters if at in domain_of and at not in region.down and at not in region.pending)
            groups.setdefault((tuple(sorted(domain_of[at] for at in sound)), len(voters)), []).append(region)
    return groups


def survival(facts: ClusterFacts, gone: Collection[int], kind: str) -> Survival:
    """Judge the regions and PD together. ``kind`` is HOST_LABEL or ZONE_LABEL."""
    members = voting_members(facts)
    domains = {store_domain(store, kind) for store in facts.stores if store.id not in gone}
    sound_pd = sound_members(members, facts.stores, kind)
    domains = (domains | set(sound_pd)) - {""}
    if not domains or not facts.regions:
        return Survival()
    groups = region_groups(facts, gone, kind)
    of_regions = min((failures_survived(*group) for group in groups), default=0)
    failures = max(0, min(of_regions, failures_survived(sound_pd, len(members))) if members else of_regions)
    if failures:
        included = ", PD included" if members else ""
        return Survival(failures, (), f"Survives the failure of any {count(failures, kind)}{included}.")

    regions: dict[str, set[RegionFacts]] = {}
    for group, its_regions in groups.items():
        for domain in _needed(*group, domains):
            regions.setdefault(domain, set()).update(its_regions)
    of_pd = _needed(sound_pd, len(members), domains) if members else set()
    needed = tuple(sorted(of_pd | set(regions)))
    if kind == HOST_LABEL and len(domains) == 1:
        alone = f"Survives no host failure: all running servers are on {named_domains(kind, domains, 'and')}."
        return Survival(0, needed, alone if facts.replicas_wanted > 1 else "")
    parts = []
    if regions:
        needing = set().union(*regions.values())
        who = "every region" if len(needing) == len(facts.regions) else named_regions(needing)
        is_unsure = any("" in group[0] for group in groups if _needed(*group, domains))
        verb = (
            "may need"
            if is_unsure
            else "needs"
            if region_count(needing) in (1, region_count(facts.regions))
            else "need"
        )
        conjunction = "and" if all(each == needing for each in regions.values()) else "or"
        parts.append(f"{who} {verb} {named_domains(kind, regions, conjunction)}")
    if of_pd:
        parts.append(f"PD {'may need' if '' in sound_pd else 'needs'} {named_domains(kind, of_pd, 'and')}")
    return Survival(0, needed, f"Survives no {kind} failure: {', and '.join(parts)}.")


def needed_machines(facts: ClusterFacts, gone: Collection[int]) -> tuple[set[str], set[str]]:
    """The machines that regions need, and those that PD needs, although the cluster has enough to need none.

    A PD of fewer than three members is left out, because no placement helps it. So is a member that is known only by
    its address, if all stores have one address, as in a trial on one computer: the address then does not say to which
    of the labelled machines the member belongs.
    """
    machines, members = _store_machines(facts), voting_members(facts)
    if not _has_enough_machines(facts):
        return set(), set()
    groups = region_groups(facts, gone, HOST_LABEL)
    of_pd = sound_members(members, facts.stores, HOST_LABEL)
    is_trial = len({store.address.rpartition(":")[0] for store in facts.stores}) == 1
    unplaced = {member.address_host for member in members}.difference(machines) if is_trial else set()
    return (
        {machine for sound, voters in groups for machine in _needed(sound, voters, sound)},
        _needed(of_pd, len(members), of_pd) - unplaced if len(members) > 2 else set(),
    )


def lacks_third_member(facts: ClusterFacts) -> bool:
    """True if PD has two members, although the cluster has the machines for three. One member is a choice."""
    return len(voting_members(facts)) == 2 and _has_enough_machines(facts)


def _has_enough_machines(facts: ClusterFacts) -> bool:
    """True if some placement would survive the loss of any machine."""
    machines = _store_machines(facts)
    return failures_survived_at_best([*machines, *_pd_machines(facts).difference(machines)], facts.replicas_wanted) > 0


def spreading_advice(facts: ClusterFacts) -> str:
    """What an operator must do for the cluster to need no single machine; "" if nothing, or if PD sees to it."""
    if lacks_third_member(facts) and len(facts.pd_members) == 2:
        return "add a third member of PD with flaredb pd --join"
    as_placed = replace(
        facts,
        regions=tuple({each.voters: RegionFacts(each.id, each.voters) for each in facts.regions}.values()),
        pd_members=tuple(replace(member, is_well=True, is_slow=False) for member in facts.pd_members),
    )
    of_regions, of_pd = needed_machines(as_placed, ())
    if of_pd:
        return "move members of PD to other machines: flaredb pd --join adds one, and ctl member delete removes one"
    if of_regions and not failures_survived_at_best(machines := _store_machines(facts), facts.replicas_wanted):
        return f"run a store on {named_domains('machine', _pd_machines(facts).difference(machines), 'or')} too"
    if of_regions and not facts.spreads_by_host:
        return f"run flaredb ctl config set location-labels {','.join((*facts.location_labels, HOST_LABEL))}"
    return ""


def _store_machines(facts: ClusterFacts) -> list[str]:
    """The machine of each store that stays. One without a label adds none if a labelled store has its address."""
    labelled = {store.address.rpartition(":")[0] for store in facts.stores if store.host}
    return [
        store_domain(store, HOST_LABEL)
        for store in facts.stores
        if store.state != "Offline" and (store.host or store.address.rpartition(":")[0] not in labelled)
    ]


def _pd_machines(facts: ClusterFacts) -> set[str]:
    """The machines that have a member of PD and no store.

    If the member and all stores have host labels, these decide. Otherwise the addresses decide, but only if some member
    shares its address with a store: without that sign, a member's address may be a second one of a store's machine.
    """
    hosts = {store.host for store in facts.stores}
    addresses = {store.address.rpartition(":")[0] for store in facts.stores}
    is_one_network = any(member.address_host in addresses for member in facts.pd_members)
    return {
        member_domain(member, facts.stores, HOST_LABEL)
        for member in voting_members(facts)
        if (
            member.host not in hosts
            if member.host and all(hosts)
            else is_one_network and member.address_host not in addresses
        )
    }


def lacks_machine(facts: ClusterFacts, gone: Collection[int]) -> bool:
    """True if PD lets lost replicas wait, because on the remaining stores their regions would depend on one machine."""
    staying = [store for store in facts.stores if store.state != "Offline"]
    with_gone, without = (
        failures_survived_at_best((store_domain(store, HOST_LABEL) for store in stores), facts.replicas_wanted)
        for stores in (staying, [store for store in staying if store.id not in gone])
    )
    return facts.spreads_by_host and with_gone > without == 0


def named_domains(kind: str, domains: Iterable[str], conjunction: str) -> str:
    """As in "zone a", "zone a or b" or "hosts a, b and 5 others"."""
    names = sorted(domains)
    if len(names) > NAMED_MAX:
        names[NAMED_MAX - 1 :] = [f"{len(names) - NAMED_MAX + 1} others"]
    return f"{kind}{'s' if conjunction == 'and' and len(names) > 1 else ''} {listed(names, conjunction)}"
