"""Compares the replicas of a region: all of them look at their rows at the same log entry.

The leader proposes a COMPARE entry. Each replica that applies it opens a view of its rows as of that entry; later
entries wait for the next step. The server sums the rows in a thread (server/store/replica_checks.py), the leader's
store collects the sums, and a replica that differs from the majority is rebuilt: its rows are deleted, and it asks its
leader for a snapshot. Its vote and its log stay.
"""

from collections import Counter
from collections.abc import Mapping

from flaredb.engine.base import CF_META
from flaredb.model.errors import ChangeRefused, NotLeader, RegionNotFound
from flaredb.model.ids import RegionId, StoreId
from flaredb.model.keys import install_key
from flaredb.model.region import Region
from flaredb.raft import ProposalDropped
from flaredb.store.health.damage import report_damage
from flaredb.store.hibernation.sleep import wake
from flaredb.store.messages import RowsChecked
from flaredb.store.replicas.peer import Peer
from flaredb.store.replication.transfer_leader import transfer_to_anyone
from flaredb.store.rows import wipe_range
from flaredb.store.snapshots.install import await_snapshot
from flaredb.store.state import StoreState
from flaredb.support.lazy_dataclasses import dataclass
from flaredb.wire.admin import RebuildReplica
from flaredb.wire.entries import encode_compare
from flaredb.wire.states import encode_install

REBUILT = "replica is rebuilt from its leader"
"""Event name of the log line."""


@dataclass(frozen=True, slots=True)
class StartComparison:
    """Propose a COMPARE entry. Answer: its index."""

    region_id: RegionId


def start_comparison(store: StoreState, region_id: RegionId) -> int:
    """Propose a COMPARE entry and return its index. Errors: RegionNotFound, NotLeader."""
    replica = store.peers.get(region_id)
    if replica is None:
        raise RegionNotFound(region_id, store.store_id)
    peer = wake(store, replica)
    store.touched.add(region_id)
    if not peer.is_leader:
        raise NotLeader(region_id, peer.leader())
    try:
        peer.node.propose(b"", encode_compare())
    except ProposalDropped as error:
        raise NotLeader(region_id, peer.leader()) from error
    return peer.last_index


def on_rows_checked(store: StoreState, checked: RowsChecked) -> None:
    """Mark the regions that have the damaged rows now, or clear the mark of a region that was read completely."""
    read = checked.region
    for region in store.region_map.overlapping(read.start_key, read.end_key):
        if checked.damage:
            report_damage(store, checked.damage, region.id)
        elif region.epoch.version == read.epoch.version:
            store.peers[region.id].stats.rows_checked(is_damaged=False)


def rebuild_replica(store: StoreState, order: RebuildReplica) -> None:
    """Delete the rows of the replica here, and let it ask for a snapshot. Errors: RegionNotFound, ChangeRefused.

    A leader hands over first and refuses; the order is to be given again.
    """
    region_id = RegionId(order.region_id)
    replica = store.peers.get(region_id)
    if replica is None or replica.meta.id != order.peer_id:
        raise RegionNotFound(region_id, store.store_id)
    peer = wake(store, replica)
    store.touched.add(region_id)
    if len(peer.region.peers) < 2:
        raise ChangeRefused(region_id, "there is no other replica to rebuild this one from")
    if peer.is_leader:
        transfer_to_anyone(peer)
        raise ChangeRefused(region_id, "the replica leads; it hands over now")
    if peer.install is None and peer.is_initialised:
        _drop_rows(store, peer)
        store.note(REBUILT, "ERROR", region_id=region_id, peer_id=peer.meta.id, reason=order.reason)


def _drop_rows(store: StoreState, peer: Peer) -> None:
    """Leave the replica as after a damaged snapshot (install.py): without rows, and waiting for a snapshot."""
    region: Region = peer.region
    batch = store.engine.batch()
    wipe_range(region.start_key, region.end_key, batch)
    batch.put(CF_META, install_key(region.id), encode_install("rebuilt"))
    store.engine.write(batch)
    store.syncs.want()
    await_snapshot(peer)


# ------------------------------------------------ the judgement


def differing_stores(sums: Mapping[StoreId, int], voters: int) -> list[StoreId] | None:
    """Stores whose sum is not that of the majority of all voters; None if no sum has a majority."""
    if not sums:
        return None
    (common, count), *_ = Counter(sums.values()).most_common(1)
    if count <= voters // 2:
        return None
    return sorted(store_id for store_id, value in sums.items() if value != common)
