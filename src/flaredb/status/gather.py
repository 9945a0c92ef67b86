"""Collects the facts for the verdict from PD's HTTP API and from the stores themselves."""

from __future__ import annotations

import math
import time
import types
from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import replace
from datetime import datetime
from typing import Any

from flaredb.model.address import Address
from flaredb.model.labels import HOST_LABEL, ZONE_LABEL, label_value
from flaredb.model.notation import readable_key
from flaredb.model.pd_errors import NO_LEADER
from flaredb.status.damage import still_damaged
from flaredb.status.facts import BackupFacts, ClusterFacts, Move, PdMemberFacts, Reach, RegionFacts, StoreFacts
from flaredb.status.operator_line import ended_at_s, parse_operator, stalled_s
from flaredb.status.pd_answers import (
    Member,
    Region,
    Store,
)
from flaredb.status.pd_http import API, Pd, PdRefused
from flaredb.status.readiness import unready_servers
from flaredb.status.store_pages import Page, ask_stores, region_ids_in, without_foreign_loopback
from flaredb.status.verdict import Verdict, judge

HISTORY_S = 300
JUST_STARTED_S = 60.0
"""Time after PD's start until missing reports mean something: leaders report at least once a minute."""

NOTICE_S = 3.5
"""Within this time PD learns that a store or member is silent, if their election timeouts are the default ones."""

POLLS_MAX = 3
POLL_AGAIN_S = 0.5
NEVER_S = 1e9
"""The silence of a store that never sent a heartbeat."""


def check_health(pd: Pd) -> tuple[ClusterFacts, Verdict]:
    """The facts and the verdict of ``status``, ``doctor`` and the alert. Errors: PdUnreachable, PdRefused."""
    began_s = time.monotonic()
    verdict = judge(facts := gather(pd))
    # A silent address may belong to a process that has just stopped.
    if not verdict.level or (facts.unready and not judge(replace(facts, unready=())).level):
        if (later := confirmed(pd, facts, began_s)) is not facts:
            return later, judge(later)
    return facts, verdict


def gather(pd: Pd) -> ClusterFacts:
    """Ask PD and every store that is not a tombstone. Errors: PdUnreachable, PdRefused.

    The stores are asked last, for the regions whose replicas are in order. PD only knows the leaders' reports, which
    may be a minute old.
    """
    listed = list_stores(pd)
    regions = list_regions(pd)
    addresses = status_addresses(listed, pd.hosts)
    pages = ask_stores(addresses, "/regions?sound", pd.tls)
    held = held_regions(pages)
    if not held:
        pages = ask_stores(addresses, "/status", pd.tls)  # TiKV does not list its regions
    facts = facts_of(pd, listed, reaches(listed, pages, pd.hosts), regions, held)
    return _without_brief_lags(pd, facts, regions)


def confirmed(pd: Pd, facts: ClusterFacts, began_s: float) -> ClusterFacts:
    """The facts, once PD would know of any process that had stopped by ``began_s``, on the monotonic clock.

    One that does not answer here may have just stopped, or be behind a firewall. Only PD can tell, a little later.
    """
    reach = {store.id: store.reach for store in facts.stores}
    if all(store.reach != Reach.UNKNOWN for store in facts.stores if store.regions):
        members = {member.id: member.address for member in pd.health()} if len(facts.pd_members) > 1 else {}
        if all(page.answered for page in ask_stores(members, f"{API}/ping", pd.tls).values()):
            return facts
    time.sleep(max(0.0, began_s + NOTICE_S - time.monotonic()))  # noqa: TID251  # no event tells of silence
    stores = (store_of(item, reach, pd.now_s()) for item in sorted(list_stores(pd), key=lambda item: item.id))
    return replace(facts, stores=tuple(stores), pd_members=tuple(map(member_of, pd.health())))


def held_regions(pages: Mapping[int, Page]) -> dict[int, frozenset[int]]:
    """The regions whose replica is in order, by store: the stores' answers to /regions?sound."""
    return {store_id: region_ids_in(page) for store_id, page in pages.items() if page.answered}


def list_regions(pd: Pd) -> list[Region]:
    """PD's region objects. If a hole shows that PD knows only one half of a split yet, ask again."""
    for _ in range(POLLS_MAX):
        regions = pd.regions()
        if not unowned_keys(regions):
            break
        time.sleep(POLL_AGAIN_S)  # noqa: TID251  # between the polls of a bounded loop
    return regions


def _without_brief_lags(pd: Pd, facts: ClusterFacts, regions: Sequence[Region]) -> ClusterFacts:
    """The facts of ``regions`` without the lags that end within a moment.

    A new leader reports every replica as lagging until it has answered, so each transfer would look like a fault.
    The wait comes after all other facts, because a move that ended between them would seem to have lost a replica.
    """
    if all(peer.role == "Learner" for region in regions for peer in region.pending):
        return facts
    time.sleep(POLL_AGAIN_S)  # noqa: TID251  # the leaders' next reports
    later = {(each.id, each.version, each.conf_ver): each.pending for each in pd.regions() if each.leader_store_id}

    def lasting(found: RegionFacts, region: Region) -> RegionFacts:
        pending = later.get((region.id, region.version, region.conf_ver), region.pending)
        return replace(found, pending=found.pending & {peer.store_id for peer in pending})

    return replace(facts, regions=tuple(map(lasting, facts.regions, regions)))


def unowned_keys(regions: Iterable[Region]) -> str:
    """Describe the first keys that no region holds; "" if there are none."""
    bounds = sorted((region.start_key, region.end_key) for region in regions)
    end: bytes | None = b""
    for start_key, end_key in bounds:
        if end is None or start_key > end:
            break
        end = end_key or None
    else:
        return "" if end is None or not bounds else f"from {readable_key(end, bound=True)} on"
    return (
        ""
        if end is None
        else f"from {readable_key(end, bound=True) if end else '-inf'} to {readable_key(start_key, bound=True)}"
    )


def list_stores(pd: Pd) -> list[Store]:
    """PD's store objects; none while the cluster has no regions. Errors: PdUnreachable, PdRefused."""
    try:
        return pd.stores()
    except PdRefused as refused:
        if str(refused) == NO_LEADER or _is_bootstrapped(pd):
            raise
        return []


def facts_of(
    pd: Pd,
    listed: Sequence[Store],
    reach: Mapping[int, Reach],
    regions: Sequence[Region],
    held: Mapping[int, Collection[int]] = types.MappingProxyType({}),
) -> ClusterFacts:
    """The facts, given what was already asked for.

    ``listed`` and ``regions`` are PD's objects; ``held`` has the ids of the regions that each store says it holds.
    """
    if not _is_bootstrapped(pd):
        status = pd.bootstrap()
        return ClusterFacts(
            (), (), has_regions=False, waits_for=status.waits_for, foreign_cluster=status.foreign_cluster
        )
    now_s = pd.now_s()
    clocks = pd.clocks()
    schedule, replication = pd.schedule(), pd.replication()
    moves = tuple(filter(None, map(move_of, pd.operator_objects())))
    # While a region's replicas are changed, PD and the stores may disagree.
    moving = {move.region_id for move in moves}
    is_new = _age_s(pd, now_s) < JUST_STARTED_S
    ended = pd.operator_objects(int(now_s) - HISTORY_S)
    damage = pd.damage()
    # A damaged replica is not sound, but it still votes.
    voting = {store_id: held[store_id] for store_id in held.keys() - still_damaged(damage)}
    of_regions = tuple(region_of(item, {} if item.id in moving else voting) for item in regions)
    members = pd.health()
    return ClusterFacts(
        stores=tuple(sorted((store_of(item, reach, now_s) for item in listed), key=lambda store: store.id)),
        regions=of_regions,
        moves=moves,
        has_just_started=is_new,
        unowned=unowned_keys(regions),
        ended_s_ago=tuple(ended_ages(ended, now_s)),
        replicas_wanted=replication.replicas,
        location_labels=replication.location_labels,
        spreads_by_host=HOST_LABEL in (*replication.location_labels, replication.isolation_level),
        leader_zones=schedule.leader_zones,
        replace_after_s=schedule.replace_after_s,
        pd_members=tuple(map(member_of, members)),
        of_first_release=_of_first_release(pd, [store for store in listed if store.id in held]),
        holds=pd.holds(),  # first: it waits for the log of a directory that was closed
        backups=_backups(pd, now_s, clocks.time_s),
        wrong_clocks=clocks.wrong,
        timestamps_ahead_s=clocks.timestamps_ahead_s,
        halted=schedule.is_halted,
        gc_holders=pd.gc_holders() if any(item.is_full or item.space for item in listed) else (),
        policy_conflicts=pd.policy_conflicts(),
        damage=damage,
        unready=unready_servers(pd, listed, reach, of_regions, members),
    )


def status_addresses(listed: Iterable[Store], pd_hosts: Collection[str]) -> dict[int, str]:
    """The stores' status addresses by id. Loopback addresses are left out if PD is on another machine."""
    return without_foreign_loopback(pd_hosts, {item.id: item.status_address for item in listed if item.status_address})


def reaches(listed: Iterable[Store], pages: Mapping[int, Page], pd_hosts: Collection[str]) -> dict[int, Reach]:
    """Decide from the stores' answers which of them run.

    A refused connection proves that a store is gone only if this machine could reach it: if another store answers, or
    if the store is on PD's host.
    """
    some_answer = any(page.answered for page in pages.values())
    found = {}
    for item in listed:
        store_id, page = item.id, pages.get(item.id, Page())
        host = Address.given(item.status_address).host
        if page.answered:
            found[store_id] = Reach.ANSWERS
        elif page.refused and (some_answer or host in pd_hosts):
            found[store_id] = Reach.GONE
        else:
            found[store_id] = Reach.UNKNOWN
    return found


def store_of(store: Store, reach: Mapping[int, Reach], now_s: float) -> StoreFacts:
    """The facts of a store from PD's object. ``now_s`` is PD's time."""
    return StoreFacts(
        id=store.id,
        address=store.address,
        state=store.state,
        reach=reach.get(store.id, Reach.UNKNOWN),
        silent_s=max(0.0, now_s - store.heard_at_s) if store.heard_at_s else NEVER_S,
        leaders=store.leaders,
        regions=store.regions,
        size_mib=store.region_mib,
        pending=store.pending_peers,
        available_bytes=store.available_bytes,
        capacity_bytes=store.capacity_bytes,
        version=store.release or store.version,
        is_busy=store.is_busy,
        was_heard=bool(store.heard_at_s),
        refused_copy=store.refused_copy,
        is_slow=store.is_slow,
        stuck_regions=store.stuck_regions,
        has_slow_links=store.has_slow_links and store.is_slow,
        has_overloaded_links=store.has_overloaded_links,
        repeated_exits=store.repeated_exits,
        unheard_stores=store.unheard_stores,
        is_full=store.is_full,
        space=store.space,
        disk_id=store.disk_id,
        host=label_value(store.labels.items(), HOST_LABEL),
        zone=label_value(store.labels.items(), ZONE_LABEL),
    )


def member_of(member: Member) -> PdMemberFacts:
    """The facts of a member of PD from its object in /health."""
    return PdMemberFacts(
        member.name or str(member.id),
        member.is_well,
        member.is_slow,
        member.is_learner,
        zone=label_value(member.labels, ZONE_LABEL),
        host=label_value(member.labels, HOST_LABEL),
        address_host=member.address.rpartition(":")[0],
        is_full=member.is_full,
    )


def region_of(region: Region, held: Mapping[int, Collection[int]] = types.MappingProxyType({})) -> RegionFacts:
    """The facts of a region from PD's object. A replica that its store does not have is down, whatever PD reports."""
    roles: dict[str, list[int]] = {}
    for peer in region.peers:
        roles.setdefault(peer.role, []).append(peer.store_id)
    voters, incoming, demoting = (roles.get(name, []) for name in ("Voter", "IncomingVoter", "DemotingVoter"))
    missing = {peer.store_id for peer in region.peers if region.id not in held.get(peer.store_id, (region.id,))}
    return RegionFacts(
        id=region.id,
        voters=(*voters, *incoming),
        voters_before=(*voters, *demoting) if incoming or demoting else (),
        learners=tuple(roles.get("Learner", [])),
        leader=region.leader_store_id,
        down=frozenset(peer.store_id for peer in region.down) | missing,
        pending=frozenset(peer.store_id for peer in region.pending),
    )


def move_of(operator: str | dict[str, Any]) -> Move | None:
    """An operator from PD's object, or from an older PD's line; None if the line has another form."""
    if isinstance(operator, dict):
        step, steps = operator["current_step"], operator["steps"]
        names = operator["region_id"], operator["desc"], operator["brief"]
        now = steps[step] if step < len(steps) else ""
        return Move(*names, step, len(steps), now, operator["kind"], operator["stalled_seconds"])
    found = parse_operator(operator)
    if found is None:
        return None
    return Move(
        int(found.region_id),
        found.name,
        found.brief,
        found.step,
        len(found.steps),
        found.now,
        found.kind,
        stalled_s(operator),
    )


def ended_ages(operators: Iterable[str | dict[str, Any]], now_s: float) -> Iterable[float]:
    """How long ago operators that changed replicas ended with success, in seconds."""
    for operator in operators:
        found, at_s = move_of(operator), None
        if isinstance(operator, str):
            at_s = ended_at_s(operator)
        elif operator["status"] == "SUCCESS" and operator["finish_time"]:
            at_s = datetime.fromisoformat(operator["finish_time"]).timestamp()
        if found is None or at_s is None or not {"replica", "region"} & set(found.kind.split(",")):
            continue
        yield max(0.0, now_s - at_s)


def _of_first_release(pd: Pd, running: Sequence[Store]) -> tuple[int, ...]:
    """Those of FlareDB's running stores that have version 0.1, unless all do.

    They report no release, and a PD of 0.1 keeps that of no store. What tells them apart is that they lack /slow.
    """
    pages = ask_stores(status_addresses([store for store in running if not store.release], pd.hosts), "/slow", pd.tls)
    old = sorted(store_id for store_id, page in pages.items() if page.is_missing)
    return tuple(old) if len(old) < len(running) else ()


def _backups(pd: Pd, now_s: float, cluster_s: float) -> BackupFacts:
    try:
        found = pd.backups()
    except PdRefused:  # TiKV's PD, or an older version
        return BackupFacts()
    saved_s = max(found.newest_at_s, found.saved_until_s)
    return BackupFacts(
        newest_s_ago=max(0.0, cluster_s - found.newest_at_s) if found.newest_at_s else None,
        place=found.place,
        next_in_s=max(0.0, found.next_at_s - cluster_s),
        runs_for_s=max(0.0, now_s - found.running_since_s) if found.running_since_s else None,
        error=found.error,
        is_known=True,
        window_s=found.window_s,
        database_loss_s=max(0.0, cluster_s - saved_s) if saved_s else None,
        log_error=found.log_error,
        log_lacks_base=found.log_lacks_base,
        unfinished_restores=tuple(f"{each.shown_range} from {each.source}" for each in found.restores),
        forked_place=found.forked_place,
    )


def _is_bootstrapped(pd: Pd) -> bool:
    try:
        return pd.bootstrap().is_done
    except PdRefused:
        return True


def _age_s(pd: Pd, now_s: float) -> float:
    """Time since PD started; infinite if PD does not report it."""
    try:
        return now_s - pd.started_at_s()
    except PdRefused:
        return math.inf
