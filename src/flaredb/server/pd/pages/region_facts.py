"""The regions in PD's record of health. Each pass over them runs in slices, so that it delays no timestamp."""

import asyncio
from collections import Counter
from collections.abc import AsyncIterator, Collection, Mapping, Sequence

import msgspec

from flaredb.model.notation import readable_key
from flaredb.model.region import PeerRole
from flaredb.pd.cluster.region_tree import RegionRecord
from flaredb.status.facts import RegionFacts

SLICE = 128
"""Regions that are looked at in one round of the event loop."""

RegionsByStore = Mapping[int, Collection[int]]


async def slices[T](items: Sequence[T]) -> AsyncIterator[Sequence[T]]:
    """The items in parts, between which the event loop does its other work."""
    for start in range(0, len(items), SLICE):
        yield items[start : start + SLICE]
        await asyncio.sleep(0)


async def unowned_keys(records: Sequence[RegionRecord]) -> str:
    """Describe the first keys that no region holds; "" if there are none. The records are in the order of keys."""
    end = b""
    async for some in slices(records):
        for record in some:
            if record.region.start_key != end:
                start = readable_key(end, bound=True) if end else "-inf"
                return f"from {start} to {readable_key(record.region.start_key, bound=True)}"
            end = record.region.end_key
    return f"from {readable_key(end, bound=True)} on" if end else ""


async def encoded_regions(
    records: Sequence[RegionRecord], lacking: RegionsByStore, behind: RegionsByStore, named: Collection[int]
) -> msgspec.Raw:
    """The JSON of ClusterFacts.regions. Each region that is not healthy, or is ``named``, is a group of its own.

    There can be as many groups as regions. So keys are texts, and the facts of a slice are encoded at once: thousands
    of lasting containers would start a full run of Python's garbage collector, which cannot be sliced.
    """
    alone = set(named).union(*lacking.values(), *behind.values())
    lowest: dict[str, RegionRecord] = {}
    counts: Counter[str] = Counter()
    async for some in slices(records):
        for record in some:
            key = _group_key(record, alone)
            counts[key] += 1
            if key not in lowest or record.region.id < lowest[key].region.id:
                lowest[key] = record
    parts = []
    async for keys in slices(list(counts)):
        groups = [_region_facts(lowest[key], counts[key], lacking, behind) for key in keys]
        parts.append(msgspec.json.encode(groups)[1:-1])
    return msgspec.Raw(b"[%b]" % b",".join(parts))


def _group_key(record: RegionRecord, alone: Collection[int]) -> str:
    region, leader = record.region, record.leader
    voters = sorted([peer.store_id for peer in region.peers if peer.role == PeerRole.VOTER])
    is_changing = len(voters) < len(region.peers)
    if leader is None or record.down_peers or record.pending_peers or is_changing or region.id in alone:
        return f"region {region.id}"
    return f"{leader.store_id} leads {voters}"


def _region_facts(record: RegionRecord, count: int, lacking: RegionsByStore, behind: RegionsByStore) -> RegionFacts:
    region = record.region

    def stores_with(*roles: PeerRole) -> tuple[int, ...]:
        return tuple(sorted(peer.store_id for peer in region.peers if peer.role in roles))

    def stores_in(regions: RegionsByStore) -> frozenset[int]:
        return frozenset(peer.store_id for peer in region.peers if region.id in regions.get(peer.store_id, ()))

    is_joint = stores_with(PeerRole.INCOMING_VOTER, PeerRole.DEMOTING_VOTER)
    return RegionFacts(
        id=region.id,
        count=count,
        voters=stores_with(PeerRole.VOTER, PeerRole.INCOMING_VOTER),
        voters_before=stores_with(PeerRole.VOTER, PeerRole.DEMOTING_VOTER) if is_joint else (),
        learners=stores_with(PeerRole.LEARNER),
        leader=record.leader.store_id if record.leader else 0,
        down=stores_in(lacking).union(down.peer.store_id for down in record.down_peers),
        pending=frozenset(peer.store_id for peer in record.pending_peers),
        behind=stores_in(behind),
    )
