"""A rolling upgrade during a run, and the check that no feature is used while a store lacks it (model/features.py).

All stores run today's code. Those of an older release register with its version, which is all that the others know of
them. A feature is recognised by the entries and answers themselves, not by the code that guards it.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from flaredb.model.cluster import StoreState
from flaredb.model.commands import CHANGE_SPANS, PUT, TXN_CFS, Request, TxnRead, TxnWrite
from flaredb.model.features import STORE_VERSION, VERSIONS, Feature, Features, Sign
from flaredb.model.ids import RegionId
from flaredb.raft import EntryType
from flaredb.sim.world import SECOND, Violation
from flaredb.store.store import Store
from flaredb.txn.commands import MAX_TS, ConditionalWrite, Isolation, KvGet, Prewrite
from flaredb.txn.commits import Commits, ReadCommits
from flaredb.txn.rows import encode_key, is_expiring_row
from flaredb.txn.span_changes import FRAGMENT
from flaredb.wire.entries import MERGE, SPLIT_BEHIND_ENCODED, TIMED_WRITE, WRITE, decode_entry, decode_merge

if TYPE_CHECKING:
    from flaredb.sim.machines.cluster import SimCluster
    from flaredb.sim.machines.store_node import StoreNode

NUMBERS = list(VERSIONS.values())
_NEWEST = max(feature for feature in Feature if feature.sign is Sign.CLUSTER_VERSION)


class Upgrades:
    """The stores' versions. Stores that join during the run have the newest."""

    def __init__(self, cluster: SimCluster) -> None:
        self._cluster, self._world = cluster, cluster.world
        self._rng = cluster.world.rng("upgrades")
        self.is_planned = bool(cluster.options.faults.upgrade_ms)
        self._old = dict.fromkeys(cluster.stores if self.is_planned else (), self._first_version())
        """The stores that do not have the newest version yet, with the place of theirs in NUMBERS."""
        self._checked: dict[tuple[RegionId, int], int] = {}
        """By region and term: the leader's last entry that was checked."""
        self.used: set[Feature] = set()
        """The features that a run with an upgrade has used."""

    def _first_version(self) -> int:
        return self._rng.randrange(len(NUMBERS) - 1)

    def version_of(self, node: StoreNode) -> str:
        """The version with which the store registers."""
        return NUMBERS[self._old.get(node, -1)]

    def upgrade_one(self) -> None:
        """Restart one of the oldest stores with the next version. A store that is being drained is left as it is."""
        oldest = min((self._old[node] for node in self._old_members()), default=0)
        nodes = [node for node in self._old_members() if self._old[node] == oldest and not node.is_draining]
        if nodes:
            self._upgrade(self._rng.choice(nodes))

    def split_key(self, key: bytes) -> bytes:
        """The key, or in a run with an upgrade sometimes a raw key that continues its encoding."""
        return encode_key(key) + b"raw" if self.is_planned and self._rng.random() < 0.5 else key

    def finish(self) -> None:
        """Upgrade the rest; then every store must learn that it may use all features. Errors: Violation."""
        world, cluster = self._world, self._cluster
        if not self.is_planned:
            return
        while nodes := self._old_members():
            node = min(nodes, key=self._old.__getitem__)
            self._upgrade(node)
            world.run_until(world.now_us + SECOND)
        world.run_until(world.now_us + cluster.options.heal_seconds * SECOND, lambda: not self._behind())
        if behind := self._behind():
            raise Violation(f"features stay off on {', '.join(behind)}, though all stores have version {STORE_VERSION}")

    def _upgrade(self, node: StoreNode) -> None:
        self._old[node] += 1
        self._world.trace(node.name, "upgrade", self.version_of(node))
        if self.version_of(node) == STORE_VERSION:
            del self._old[node]
        node.die("all", "upgrade")

    def _old_members(self) -> list[StoreNode]:
        return [node for node in self._old if node in self._cluster.stores]

    def _behind(self) -> list[str]:
        members = (node for node in self._cluster.stores if not self._is_removed(node))
        return [node.name for node in members if node.store is None or not node.store.features.has(_NEWEST)]

    def _is_removed(self, node: StoreNode) -> bool:
        """True if PD has removed a drained store, which the simulator retires only a little later."""
        core = self._cluster.pd.core
        record = core.stores.find(node.store_id) if core is not None else None
        return node.is_draining and (record is None or record.meta.state is StoreState.TOMBSTONE)

    def after_step(self, node: StoreNode, store: Store) -> None:
        """Check the new entries of the store's leaders. Whatever stores write or replicate comes from these."""
        for region_id in store.handled if self.is_planned else ():
            peer = store.awake.get(region_id)
            if peer is None or not peer.is_leader:
                continue
            storage = peer.storage
            checked = max(self._checked.get((region_id, peer.term), 0), storage.apply_state.truncated_index)
            self._checked[region_id, peer.term] = storage.last
            for entry in storage.entries(checked + 1, storage.last + 1, None) if checked < storage.last else ():
                if entry.entry_type is EntryType.EntryNormal and entry.data and entry.term == peer.term:
                    self._note(_feature_of_entry(entry.data), f"{node.name} region {region_id}: entry {entry.index}")

    def after_answer(self, node: StoreNode, request: Request, result: object) -> None:
        """Check what a client has asked of a store, and what it got."""
        if self.is_planned:
            self._note(_feature_of_call(request, result), f"{node.name} region {request.region_id}: a client's call")

    def _note(self, feature: Feature, what: str) -> None:
        self.used.add(feature)
        for node in self._old_members() if feature is not Feature.BASE else ():
            if not Features(self.version_of(node)).has(feature) and not self._is_removed(node):
                raise Violation(f"{what} needs the feature {feature.name}, which {node.name} lacks")


def _feature_of_entry(data: bytes) -> Feature:
    payload = decode_entry(data)
    if payload[0] == SPLIT_BEHIND_ENCODED:
        return Feature.RAW_BOUNDS
    if payload[0] == MERGE and decode_merge(payload).is_watched:
        return Feature.WATCHED_MERGES
    if payload[0] in (WRITE, TIMED_WRITE):
        if any(tuple(operation) == FRAGMENT for operation in payload[-1]):
            return Feature.FRAGMENTS
        if any(operation[0] == CHANGE_SPANS for operation in payload[-1]):
            return Feature.RANGE_LOCKS
        puts = (operation[1:] for operation in payload[-1] if operation[0] == PUT and operation[1] in TXN_CFS)
        if any(is_expiring_row(*put) for put in puts):
            return Feature.EXPIRING_VERSIONS
    return Feature.BASE


def _feature_of_call(request: Request, result: object) -> Feature:
    command = request.command.command if isinstance(request.command, TxnRead | TxnWrite) else None
    if command is not None and request.replica_read:
        return Feature.FOLLOWER_READS
    if isinstance(command, KvGet) and command.version == MAX_TS and command.isolation is Isolation.RC_CHECK_TS:
        return Feature.SINGLE_GETS
    if isinstance(command, ConditionalWrite) and getattr(result, "one_pc_commit_ts", None):
        return Feature.CONDITIONAL_WRITES
    if isinstance(command, Prewrite) and any(mutation.expires_ms for mutation in command.mutations):
        return Feature.EXPIRING_VERSIONS
    if isinstance(result, Commits):
        return (
            Feature.LOGGED_RANGES
            if isinstance(command, ReadCommits) and command.with_ranges
            else Feature.COMMIT_WATCHES
        )
    return Feature.BASE
