"""How the core reacts to a bad block: it reports it, fails what needs the block, and goes on (docs/design/disks.md).

A leader that cannot read rows hands over to the next voter of its region. No replica knows what the others can read,
but going round them reaches one that can.
"""

from collections.abc import Collection

from flaredb.engine.base import BadBlock
from flaredb.model.errors import DataDamaged, ReadIndexNotReady, RegionError
from flaredb.model.ids import RegionId
from flaredb.model.region import Peer as PeerMeta
from flaredb.model.region import PeerRole, Region
from flaredb.store.messages import DAMAGE_FOUND
from flaredb.store.snapshots.install import await_snapshot
from flaredb.store.state import StoreState


def report_damage(
    store: StoreState, reason: str, region_id: RegionId | None = None, *, is_awaited: bool = False
) -> None:
    """Report damage, whoever has met it. Code outside the core submits ReadFailed for that.

    The leader of the region hands over at its first damage, and again whenever somebody waits for the rows.
    """
    replica = None if region_id is None else store.peers.get(region_id)
    is_first = replica is not None and not replica.stats.is_damaged
    if store.damage.add(reason) or is_first:
        store.note(DAMAGE_FOUND, "ERROR", region_id=region_id or 0, reason=reason)
    if replica is not None:
        replica.stats.rows_checked(is_damaged=True)
        if (is_first or is_awaited) and replica.is_leader and next_voters(store, replica.region):
            store.damage.want_handover(replica.region.id, replica.term)


def forget_damage(store: StoreState) -> None:
    """Note that a check has found all files sound. Pre: no step is running."""
    store.damage.clear()
    for replica in store.peers.values():
        replica.stats.rows_checked(is_damaged=False)


def refusal_for(store: StoreState, error: BadBlock, region_id: RegionId, *, is_awaited: bool = True) -> RegionError:
    """Report the damage that a request has met, and return its error. Clients retry if another replica can lead."""
    report_damage(store, str(error), region_id, is_awaited=is_awaited)
    replica = store.peers.get(region_id)
    if replica is None or next_voters(store, replica.region):
        return ReadIndexNotReady(region_id, f"store {store.store_id} hands over to another replica: {error}")
    return DataDamaged(region_id, store.store_id, str(error))


def stalled_replicas(store: StoreState) -> list[RegionId]:
    """The replicas that need a snapshot before they can apply their logs. Pre: the process is ending."""
    return [
        region_id
        for region_id, peer in store.awake.items()
        if region_id == store.damage.failed_region or (peer.install is not None and peer.install.file is None)
    ]


def stall_replicas(store: StoreState, region_ids: Collection[int]) -> None:
    """Let these replicas vote and keep their rows, but apply nothing until a snapshot comes. Pre: no step has run."""
    for peer in store.awake.values():
        if peer.region.id in region_ids and peer.install is None and next_voters(store, peer.region):
            await_snapshot(peer)


def next_voters(store: StoreState, region: Region) -> list[PeerMeta]:
    """The other voters by store id, beginning behind this store."""
    others = (meta for meta in region.peers if meta.store_id != store.store_id and meta.role is not PeerRole.LEARNER)
    return sorted(others, key=lambda meta: (meta.store_id < store.store_id, meta.store_id))
