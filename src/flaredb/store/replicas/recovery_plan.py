"""Decides how to bring back regions that have lost their majority, from what the stores that are left report.

Pure: cli/ctl/unsafe.py asks the stores, shows the plan and carries it out.
"""

from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass, field

from flaredb.model.ids import PeerId, RegionId, StoreId
from flaredb.model.region import PeerRole, Region, has_majority
from flaredb.wire.admin import ReplicaState
from flaredb.wire.states import decode_region

Key = bytes


@dataclass(frozen=True, slots=True)
class Survivor:
    """One replica that is left."""

    store_id: StoreId
    region: Region
    """As this replica knows it."""

    state: ReplicaState

    @property
    def rank(self) -> tuple[bool, int, int]:
        """Order of preference: voters first, then the longer log, as in an election."""
        me = self.region.peer_on(self.store_id)
        is_voter = me is not None and me.role != PeerRole.LEARNER
        return is_voter, self.state.last_term, self.state.last_index


@dataclass(slots=True)
class Plan:
    """What will be done."""

    healthy: int = 0
    """Regions that keep a majority; nothing is done about them."""

    forced: list[Survivor] = field(default_factory=list)
    """Replicas that become the only members of their regions."""

    holes: list[tuple[Key, Key]] = field(default_factory=list)
    """Ranges [start, end) without any whole replica; an empty end is no bound. Empty regions take their place."""

    conflicts: list[Survivor] = field(default_factory=list)
    """Replicas that are left alone, because a newer region holds a part of their keys."""


def make_plan(left: Mapping[StoreId, Iterable[ReplicaState]]) -> Plan:
    """Make the plan from the replicas on every store that is left."""
    by_region: dict[RegionId, list[Survivor]] = {}
    for store_id, states in left.items():
        for state in states:
            region = decode_region(state.region)
            if region.peers and state.is_whole:
                by_region.setdefault(region.id, []).append(Survivor(store_id, region, state))
    plan = Plan()
    taken: list[Region] = []
    stranded: list[Survivor] = []
    for replicas in by_region.values():
        newest = max(replicas, key=lambda replica: (replica.region.epoch.conf_ver, replica.region.epoch.version))
        if has_majority(newest.region, _holders(newest.region, replicas)):
            plan.healthy += 1
            taken.append(max((replica.region for replica in replicas), key=lambda region: region.epoch.version))
        else:
            stranded.append(max(replicas, key=lambda replica: replica.rank))
    # After a split that not all replicas had applied, the newer region holds the newer rows.
    for replica in sorted(stranded, key=lambda replica: replica.region.epoch.version, reverse=True):
        if any(replica.region.overlaps(region) for region in taken):
            plan.conflicts.append(replica)
        else:
            plan.forced.append(replica)
            taken.append(replica.region)
    plan.forced.sort(key=lambda replica: replica.region.start_key)
    plan.holes = _holes([*taken, *(replica.region for replica in plan.conflicts)])
    return plan


def _holders(region: Region, replicas: Collection[Survivor]) -> set[StoreId]:
    """Stores whose replica is the member that the region names."""
    return {replica.store_id for replica in replicas if region.peer(PeerId(replica.state.peer_id)) is not None}


def _holes(regions: Iterable[Region]) -> list[tuple[Key, Key]]:
    holes: list[tuple[Key, Key]] = []
    end: Key | None = b""
    for region in sorted(regions, key=lambda region: region.start_key):
        if end is None:
            return holes
        if region.start_key > end:
            holes.append((end, region.start_key))
        end = None if not region.end_key else max(end, region.end_key)
    if end is not None:
        holes.append((end, b""))
    return holes
