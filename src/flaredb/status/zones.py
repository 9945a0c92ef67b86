"""What to do about zones, and what a drain or the removal of a member of PD would cost. Pure."""

from collections import Counter
from collections.abc import Collection, Iterator, Sequence
from dataclasses import replace

from flaredb.model.labels import HOST_LABEL, ZONE_LABEL
from flaredb.model.survival import failures_survived, failures_survived_at_best
from flaredb.status.facts import ClusterFacts, RegionFacts, StoreFacts
from flaredb.status.failure_domains import (
    member_domain,
    region_groups,
    sound_members,
    store_domain,
    voting_members,
)
from flaredb.status.pd_members import pd_survives
from flaredb.status.words import count, listed, named, named_regions

KINDS = (HOST_LABEL, ZONE_LABEL)
ZONES_MIN = 3


def zone_notes(facts: ClusterFacts, gone: Collection[int]) -> Iterator[str]:
    """What keeps the cluster from surviving the loss of a zone, or leaders from their zones, with the next step."""
    staying = [store for store in facts.stores if store.state != "Offline"]
    zones = {store.zone for store in staying} - {""}
    if len(zones) > 1 and not _spreads_by(facts, ZONE_LABEL):
        labels = [name for name in facts.location_labels if name != ZONE_LABEL]
        labels.insert(labels.index(HOST_LABEL) if HOST_LABEL in labels else 0, ZONE_LABEL)
        yield (
            "PD does not spread replicas over the zones. To let it move them: "
            f"flaredb ctl config set location-labels {','.join(labels)}."
        )
    if zones and (bare := [store.id for store in staying if not store.zone]):
        yield (
            f"No zone is known for {named('store', bare)}, so PD prefers other stores: "
            f"flaredb ctl store label {bare[0]} zone=NAME."
        )
    elif len(zones) > 1 and facts.replicas_wanted >= ZONES_MIN and _at_best(facts, staying, ZONE_LABEL) < 1:
        lack = "in a third zone" if len(zones) < ZONES_MIN else "in the smaller zones or in another one"
        yield f"No placement of {facts.replicas_wanted} replicas survives the loss of each zone: add stores {lack}."
    if len(zones) > 1:
        yield from _pd_notes(facts)
    yield from _leader_notes(facts, gone)


def _pd_notes(facts: ClusterFacts) -> Iterator[str]:
    members = voting_members(facts)
    zones = [member_domain(member, facts.stores, ZONE_LABEL) for member in members]
    if len(members) > 1 and "" in zones:
        bare = [member.name for member, zone in zip(members, zones, strict=True) if not zone]
        yield f"No zone is known for {listed(bare)} of PD: start each member with --labels zone=NAME."
    elif members and failures_survived(zones, len(members)) < 1:
        yield "PD needs one member in each of three zones: flaredb pd --join URL --labels zone=NAME adds one."


def _leader_notes(facts: ClusterFacts, gone: Collection[int]) -> Iterator[str]:
    if not facts.leader_zones:
        return
    setting = f"leader-zones ({', '.join(facts.leader_zones)})"
    near = {store.id for store in facts.stores if store.zone in facts.leader_zones}
    away = [region for region in facts.regions if region.leader and region.leader not in near]
    if not near:
        yield f"No store is in the {setting}: flaredb ctl config set leader-zones ZONE names another."
    elif away and near.issubset(gone):
        yield f"No store in the {setting} is available; leaders return when one is."
    elif away and (slow := [at.id for at in facts.stores if at.has_overloaded_links and at.id in near - {*gone}]):
        yield (
            f"Stores outside the {setting} lead {named_regions(away)}, because writes have overloaded the links from "
            f"{named('store', slow)}. Leaders return within a minute once those writes are over and replicated."
        )
    elif away:
        first = min(region.id for region in away)
        yield f"Stores outside the {setting} lead {named_regions(away)}: flaredb ctl why region {first}."


def drain_warnings(facts: ClusterFacts) -> dict[int, str]:
    """For each store whose drain would lower what the regions survive, or empty the leader-zones: that in words."""
    staying = [store for store in facts.stores if store.state != "Offline"]
    # A drain lasts, so a replica that is away or lags counts as sound until PD gives its store up.
    placed = replace(facts, regions=tuple({at.voters: RegionFacts(at.id, at.voters) for at in facts.regions}.values()))
    lost = {store.id for store in facts.stores if store.state == "Down"}
    now = {kind: min((failures_survived(*at) for at in region_groups(placed, lost, kind)), default=0) for kind in KINDS}
    before = {
        kind: max(now[kind], _at_best(facts, staying, kind)) if _spreads_by(facts, kind) else now[kind]
        for kind in KINDS
    }
    warnings = {}
    for store in staying:
        left = [other for other in staying if other is not store and other.state != "Down"]
        if len(left) < facts.replicas_wanted:
            continue  # PD refuses this drain
        losses = []
        for kind in KINDS:
            is_sure = _at_best(facts, left, kind) < before[kind]
            is_chosen = _spreads_by(facts, kind) and all(kind == ZONE_LABEL or other.host for other in left)
            after = _at_best(facts, left, kind) if is_sure or is_chosen else _at_worst(facts, left, kind)
            if after < before[kind] and (is_sure or store.regions):
                losses.append(f"the cluster {_survives(after, before[kind], kind, is_sure)}")
        if store.zone in facts.leader_zones and not any(other.zone in facts.leader_zones for other in left):
            losses.append("no store is left in the leader-zones")
        if losses:
            warnings[store.id] = f"Without store {store.id}, {', and '.join(losses)}."
    return warnings


def member_removal_warning(facts: ClusterFacts, name: str) -> str:
    """What PD would no longer survive without that member; "" if it would survive as much."""
    members = voting_members(facts)
    left = [member for member in members if member.name != name]
    levels = {"member": (pd_survives(left), pd_survives(members))}
    for kind in KINDS:
        after, before = (failures_survived(sound_members(at, facts.stores, kind), len(at)) for at in (left, members))
        levels[kind] = (max(0, after), before)
    losses = [_survives(after, before, kind) for kind, (after, before) in levels.items() if 0 < after < before]
    if lost := [f"a {kind}" for kind, (after, before) in levels.items() if after == 0 < before]:
        losses.append(f"no longer survives the failure of {listed(lost, 'or')}")
    return f"Without member {name}, PD {', and '.join(losses)}." if losses and left else ""


def _survives(after: int, before: int, kind: str, is_sure: bool = True) -> str:
    if after > 0:
        return f"{'survives' if is_sure else 'may survive'} the failure of {count(after, kind)} in place of {before}"
    return f"{'no longer survives' if is_sure else 'may no longer survive'} the failure of a {kind}"


def _spreads_by(facts: ClusterFacts, kind: str) -> bool:
    """True if location-labels has the label. Behind host, zone has no effect: any two hosts are far enough apart."""
    labels = facts.location_labels
    return kind in labels and HOST_LABEL not in labels[: labels.index(kind)]


def _at_best(facts: ClusterFacts, stores: Sequence[StoreFacts], kind: str) -> int:
    """The failures that the widest placement on these stores survives."""
    return failures_survived_at_best((store_domain(store, kind) for store in stores), facts.replicas_wanted)


def _at_worst(facts: ClusterFacts, stores: Sequence[StoreFacts], kind: str) -> int:
    """The failures that the narrowest placement survives."""
    sizes = Counter(store_domain(store, kind) for store in stores)
    narrowest = sorted(sizes.elements(), key=lambda domain: (bool(domain), -sizes[domain], domain))
    return max(0, failures_survived(narrowest[: facts.replicas_wanted], facts.replicas_wanted))
