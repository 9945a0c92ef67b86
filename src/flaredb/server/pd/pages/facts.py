"""The page with PD's record of health, which every verdict is based on (docs/design/deploy.md#health)."""

import asyncio
import time
from collections.abc import Iterable, Iterator, Sequence
from typing import Any

import msgspec
from aiohttp import web

from flaredb.model.cluster import StoreState, StoreStats
from flaredb.model.labels import HOST_LABEL, ZONE_LABEL, label_value
from flaredb.pd.cluster.messages import GcState, GetGcState
from flaredb.pd.cluster.region_tree import RegionRecord
from flaredb.pd.cluster.schedule_messages import ListOperators, OperatorStatus, OperatorView, StoreStatus
from flaredb.server.pd.pages.answers import API, Ask
from flaredb.server.pd.pages.api import PdApi
from flaredb.server.pd.pages.bodies import limit
from flaredb.server.pd.pages.clocks import wrong_clocks
from flaredb.server.pd.pages.holds import current_holds
from flaredb.server.pd.pages.region_facts import encoded_regions, slices, unowned_keys
from flaredb.server.pd.pages.roll_call import RollCallPages
from flaredb.server.pd.pages.shapes import size_mib
from flaredb.server.pd.pages.stores import store_statuses
from flaredb.server.roll_call.attendance import Attendance, attendance_of
from flaredb.status.damage import still_damaged
from flaredb.status.facts import (
    NEVER_S,
    RATE_WINDOW_S,
    BackupFacts,
    ClusterFacts,
    Move,
    PdMemberFacts,
    Reach,
    StoreFacts,
    Unready,
)

JUST_STARTED_S = 60.0
"""Time after PD's start until missing reports mean something: leaders report at least once a minute."""

HOLE_POLLS, HOLE_POLL_S = 2, 0.5
ID_MAX = 2**64 - 1


class FactsPages:
    """Joins the core's state with a roll call. It judges nothing, because that would hold the event loop up."""

    def __init__(self, ask: Ask, api: PdApi, roll_calls: RollCallPages) -> None:
        self._ask = ask
        self._api = api
        self._roll_calls = roll_calls

    def routes(self) -> Iterator[web.RouteDef]:
        """All routes."""
        yield web.get(f"{API}/facts", self.show)

    async def show(self, request: web.Request) -> web.Response:
        """ClusterFacts. With ?recent the roll call trusts what has lately worked; ?region= stays out of the groups."""
        facts = await self._facts("recent" in request.query, limit(request, 0, ID_MAX, "region"))
        return web.Response(body=msgspec.json.encode(facts), content_type="application/json")

    async def _facts(self, trusts_recent: bool, region_id: int) -> ClusterFacts:
        """The record, whose regions are encoded already."""
        api = self._api
        if api.core.bootstrapped_at_ms is None:
            waits_for, foreign = api.core.waits_for, api.foreign_cluster()
            members = self._members(Attendance())
            return ClusterFacts(
                (), (), has_regions=False, waits_for=waits_for, foreign_cluster=foreign, pd_members=members
            )
        # The regions come first: a learner that lags in the roll call must not count as the voter that it becomes.
        records, unowned = await self._regions()
        moves = tuple(map(move_of, await self._ask(ListOperators())))
        outcomes = await self._roll_calls.call(trusts_recent)
        found = attendance_of(outcomes, {at.id: at.name or str(at.id) for at in api.loop.member.members()})
        holds = await current_holds(api)
        statuses = [at for at in await store_statuses(self._ask, api) if at.meta.state != StoreState.TOMBSTONE]
        now_s = time.time()
        stores = [store_facts(status, found, now_s) async for some in slices(statuses) for status in some]
        ended = await self._ask(ListOperators(ended=True, since_ms=int((now_s - RATE_WINDOW_S) * 1_000)))
        is_short = any(store.is_full or store.space for store in stores)
        gc_holders = _gc_holders(await self._ask(GetGcState())) if is_short else ()

        named = {region_id, *(move.region_id for move in moves)}.union(*(store.stuck_regions for store in stores))
        damaged = still_damaged(api.core.damage)  # a damaged replica is not sound, but it still votes
        lacking = {store_id: ids for store_id, ids in found.lacking.items() if store_id not in damaged}
        regions: Any = await encoded_regions(records, lacking, found.behind, named)

        core, clocks = api.core, api.clocks()
        schedule, replication = core.settings.schedule, core.settings.replication
        labels = tuple(map(str.lower, replication.location_labels))
        return ClusterFacts(
            cluster_id=core.cluster_id,
            stores=tuple(sorted(stores, key=lambda store: store.id)),
            regions=regions,
            unowned=unowned,
            moves=moves,
            ended_s_ago=tuple(ended_ages(ended, now_s)),
            has_just_started=now_s - api.started_at_s < JUST_STARTED_S,
            replicas_wanted=replication.max_replicas,
            location_labels=labels,
            spreads_by_host=HOST_LABEL in (*labels, replication.isolation_level),
            leader_zones=tuple(map(str.lower, schedule.leader_zones)),
            replace_after_s=schedule.max_store_down_time_ms / 1_000,
            halted=schedule.halt_scheduling,
            pd_members=self._members(found),
            holds=tuple(holds),
            gc_holders=gc_holders,
            backups=_backups(api.backups(), found.has_raw, now_s, clocks["time"]),
            wrong_clocks=wrong_clocks(api.loop.member, core.time.clock),
            timestamps_ahead_s=clocks["timestamps_ahead_seconds"],
            policy_conflicts=tuple((each.name, tuple(each.store_ids)) for each in core.conflicting_rule_sets),
            damage=tuple(core.damage),
            unready=(*found.unready, *unready_by_heartbeat(statuses, found)),
        )

    async def _regions(self) -> tuple[list[RegionRecord], str]:
        """All regions, and the keys that none holds. A hole may only mean that PD knows half of a split so far."""
        polls = 0
        while True:
            records = list(self._api.core.regions)
            unowned = await unowned_keys(records)
            if not unowned or polls == HOLE_POLLS:
                return records, unowned
            polls += 1
            await asyncio.sleep(HOLE_POLL_S)

    def _members(self, found: Attendance) -> tuple[PdMemberFacts, ...]:
        member = self._api.loop.member
        alive, slow, learners, full = member.alive_ids(), member.slow_ids(), member.learner_ids(), member.full_ids()
        members = []
        for record in member.members():
            address = record.client_urls[0].rpartition("//")[2] if record.client_urls else ""
            members.append(
                PdMemberFacts(
                    name=record.name or str(record.id),
                    id=record.id,
                    is_well=record.id in alive,
                    is_slow=record.id in slow,
                    is_learner=record.id in learners,
                    is_full=record.id in full,
                    zone=label_value(record.labels, ZONE_LABEL),
                    host=label_value(record.labels, HOST_LABEL),
                    address=address,
                    address_host=address.rpartition(":")[0],
                    unheard=found.unheard_members.get(record.id, frozenset()),
                )
            )
        return tuple(members)


def store_facts(status: StoreStatus, found: Attendance, now_s: float) -> StoreFacts:
    """What a store has said in the roll call is newer than its last heartbeat. ``now_s`` is a unix time."""
    meta = status.meta
    stats = status.stats or StoreStats(meta.id)
    health = stats.health
    return StoreFacts(
        id=meta.id,
        address=meta.address,
        status_address=meta.named.status_address,
        state=status.state_name,
        reach=found.reach.get(meta.id, Reach.UNKNOWN),
        was_heard=bool(meta.last_heartbeat_ns),
        silent_s=max(0.0, now_s - meta.last_heartbeat_ns / 1e9) if meta.last_heartbeat_ns else NEVER_S,
        leaders=status.leader_count,
        regions=status.region_count,
        size_mib=size_mib(status.region_size_bytes),
        pending=status.pending_peer_count,
        available_bytes=stats.available_bytes,
        capacity_bytes=stats.capacity_bytes,
        version=meta.process.release or meta.version,
        is_busy=stats.is_busy,
        refused_copy=status.copy_address,
        is_slow=health.is_slow,
        stuck_regions=frozenset(health.stuck_regions),
        has_slow_links=health.has_slow_links and health.is_slow,
        has_overloaded_links=health.has_slow_links,
        repeated_exits=health.repeated_exits,
        unheard_stores=found.unheard.get(meta.id, frozenset(health.unheard_stores)),
        is_full=stats.is_full,
        space=status.space.value,
        disk_id=f"{stats.disk_id:x}" if stats.disk_id else "",
        host=label_value(meta.labels, HOST_LABEL),
        zone=label_value(meta.labels, ZONE_LABEL),
    )


def unready_by_heartbeat(statuses: Iterable[StoreStatus], found: Attendance) -> Iterator[Unready]:
    """Its last heartbeat speaks for a store that has given no report."""
    for status in statuses:
        stats = status.stats
        if status.meta.id not in found.unheard and stats and (stats.is_stopping or stats.health.is_behind):
            yield Unready(status.meta.id)


def move_of(view: OperatorView) -> Move:
    """The facts of a running operator."""
    step, steps = view.current_step, view.steps
    now = steps[step] if step < len(steps) else ""
    return Move(view.region_id, view.desc, view.brief, step, len(steps), now, view.kind, view.stalled_s)


def ended_ages(operators: Sequence[OperatorView], now_s: float) -> Iterator[float]:
    """How long ago operators that changed replicas ended with success, in seconds."""
    for view in operators:
        if view.status == OperatorStatus.SUCCESS and {"replica", "region"}.intersection(view.kind.split(",")):
            yield max(0.0, now_s - view.ended_at_ms / 1_000)


def _gc_holders(state: GcState) -> tuple[str, ...]:
    """The names of the barriers that garbage collection has come up against."""
    return tuple(each.name.decode(errors="replace") for each in state.barriers if each.ts <= state.txn_safe_point)


def _backups(found: dict[str, Any], has_raw: bool, now_s: float, cluster_s: float) -> BackupFacts:
    """``found`` is PdApi.backups, whose moments become ages."""
    saved_s = max(found["newest_at"], found["saved_until"])
    return BackupFacts(
        newest_s_ago=max(0.0, cluster_s - found["newest_at"]) if found["newest_at"] else None,
        place=found["place"],
        next_in_s=max(0.0, found["next_at"] - cluster_s),
        runs_for_s=max(0.0, now_s - found["running_since"]) if found["running_since"] else None,
        error=found["error"],
        is_known=True,
        window_s=found["window_seconds"],
        database_loss_s=max(0.0, cluster_s - saved_s) if saved_s else None,
        log_error=found["log_error"],
        log_lacks_base=found["log_lacks_base"],
        unfinished_restores=tuple(f"{each.shown_range} from {each.source}" for each in found["restores"]),
        forked_place=found["forked_place"],
        has_raw=has_raw,
    )
