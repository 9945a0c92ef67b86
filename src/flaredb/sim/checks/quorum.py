"""Checks that no membership change leaves a region without a quorum, by the true state of all stores.

When a leader appends a membership change, a majority of the new voters must be fit (in a joint configuration, of each
half). A fit replica has a durable log that the leader can bring up to date from its own, and its store is up, or has
been down for so short a time that the leader cannot know. Stores that go down later do not count.

Source: Ongaro's dissertation, sections 4.2.1 and 4.2.2. The leader's own check is in store/replication/conf_change.py.
"""

from collections.abc import Mapping
from functools import partial
from typing import TYPE_CHECKING

from flaredb.model.ids import PeerId, RegionId
from flaredb.model.region import Peer as PeerMeta
from flaredb.raft import EntryType, decode_conf_change_v2, majority
from flaredb.sim.world import MS, SECOND, Violation
from flaredb.store.replicas.peer import Peer
from flaredb.store.replication.conf_change import change_region
from flaredb.store.replication.roles import conf_state_of
from flaredb.wire.entries import decode_change_peers

if TYPE_CHECKING:
    from flaredb.sim.machines.store_node import StoreNode

ELECTIONS = 3
"""Election timeouts after which a leader must know that a store is down: two by its own clock, which may be slow."""

Acks = Mapping[tuple[RegionId, PeerId], int]
"""Highest index that each replica has ever acknowledged."""


class QuorumRule:
    """Checks every membership change once, when the leader has just appended it to its log."""

    def __init__(self, acks: Acks) -> None:
        self._acks = acks
        self._seen: dict[tuple[RegionId, PeerId], tuple[int, int]] = {}
        self._truncated: dict[tuple[RegionId, PeerId], int] = {}
        """Truncated index of each leader's log at the last check."""

    def check(self, node: StoreNode, peer: Peer) -> None:
        """Raise Violation if this leader's newest membership change has no quorum. Call it after each of its steps."""
        raft = peer.node.raft
        newest = (raft.term, raft.pending_conf_index)
        key = (peer.region.id, peer.meta.id)
        truncated = peer.storage.apply_state.truncated_index
        # A leader may append a change and then compact its log in the same step: use the log as it was before.
        held_from = min(truncated, self._truncated.get(key, truncated))
        self._truncated[key] = truncated
        if self._seen.get(key) == newest:
            return
        self._seen[key] = newest
        log = raft.raft_log
        if not raft.has_pending_conf() or raft.pending_conf_index > log.last_index():
            return
        (entry,) = log.slice(raft.pending_conf_index, raft.pending_conf_index + 1, None)
        if entry.entry_type is not EntryType.EntryConfChangeV2 or entry.term != raft.term:
            return
        epoch, wanted = decode_change_peers(decode_conf_change_v2(entry.data).context)
        if epoch.conf_ver != peer.region.epoch.conf_ver:
            return
        after = change_region(peer.region, wanted)
        before, now = conf_state_of(peer.region), conf_state_of(after)
        if (before.voters, before.voters_outgoing) == (now.voters, now.voters_outgoing):
            return
        metas = {meta.id: meta for meta in after.peers}
        unfit_for = partial(self._unfit, node, peer, held_from)
        for half in filter(None, (now.voters, now.voters_outgoing)):
            unfit = [f"{peer_id} {why}" for peer_id in half if (why := unfit_for(metas[PeerId(peer_id)]))]
            if len(half) - len(unfit) < majority(len(half)):
                raise Violation(
                    f"region {peer.region.id}: peer {peer.meta.id} on {node.name} changes its members to voters {half} "
                    f"without a quorum: {', '.join(unfit)}"
                )

    def _unfit(self, node: StoreNode, leader: Peer, held_from: int, meta: PeerMeta) -> str:
        """Why a new voter is not fit; "" if it is. ``held_from`` is where the leader's log began."""
        if meta.id == leader.meta.id:
            return ""
        ack = self._acks.get((leader.region.id, meta.id))
        if ack is None or ack < held_from:
            return "is empty" if ack is None else f"ends at {ack}, below the log"
        if node.name.startswith("pd"):  # its members are no stores
            return ""
        store = node.cluster.find(meta.store_id)
        if store is None or store not in node.cluster.stores:
            return "has no store"
        config, weather, now_us = node.cluster.options.store, node.cluster.options.weather, node.world.now_us
        unknown_us = (
            ELECTIONS * config.raftstore.election_timeout_ticks_min * config.raftstore.raft_base_tick_interval_ms * MS
            + weather.straggler_us_max
            + 2 * SECOND
        )
        if store.is_up or now_us - store.died_us < unknown_us or now_us - node.last_paused_us < unknown_us:
            return ""
        return f"is dead since {(now_us - store.died_us) // MS} ms"
