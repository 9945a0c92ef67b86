"""Damages and loses disks beside crashes, partitions, splits and moves, on a cluster of its own.

Every key is written once. Whatever the stores decide, an acknowledged row that the faults have left readable on some
disk must stay so. Disks are always short of room: files are deleted whenever that is allowed.
"""

import shutil
from collections.abc import Callable
from copy import copy
from functools import partial

from flaredb.engine.base import CF_DEFAULT, CF_RAFT, BadBlock
from flaredb.model.ids import StoreId
from flaredb.model.region import Region
from flaredb.pd.cluster.config import PdConfig
from flaredb.pd.cluster.schedule_messages import BuryStores
from flaredb.pd.cluster.settings import ScheduleConfig
from flaredb.server.store.damaged_directory import ASIDE, UNVERIFIED_FILE, read_health
from flaredb.sim.checks.convergence import Convergence
from flaredb.sim.checks.history import Outcome
from flaredb.sim.checks.invariants import Invariants
from flaredb.sim.checks.linearizability import Kind
from flaredb.sim.faults.nemesis import Nemesis
from flaredb.sim.machines.cluster import SimCluster
from flaredb.sim.machines.store_node import StoreNode
from flaredb.sim.options import Faults, SimOptions, split_keys
from flaredb.sim.scenarios.scenario import Scenario
from flaredb.sim.system.disk import Disk
from flaredb.sim.workloads.workload import ClientKind, SimClient
from flaredb.sim.world import SECOND, Sink, Violation, World
from flaredb.store.config import StoreConfig
from flaredb.store.messages import AdminReceived, RowsChecked
from flaredb.store.replicas.recovery import replica_state
from flaredb.store.replicas.recovery_plan import make_plan
from flaredb.store.store import Store
from flaredb.wire.admin import ForceSoleMember

REGIONS = 2
CALLS_PER_SECOND = 3
PATIENCE_SECONDS = 90


class _AfterRecovery(Invariants):
    """An unsafe recovery breaks the rules of Raft on purpose."""

    def after_start(self, *_: object) -> None:
        pass

    def after_step(self, *_: object) -> None:
        pass


class _Unheard:
    """Implements loop.Sink for an order whose effect is looked at instead of its result."""

    def answer(self, _slot: int, _result: object) -> None:
        pass

    def flush(self) -> None:
        pass


class DamagedRun(Scenario):
    """The seed chooses how many disks fail, how, and the other faults."""

    def __init__(self, seed: int, sink: Sink | None = None) -> None:
        self._world = World(seed, SimOptions(seed).events_max, sink)
        rng = self._rng = self._world.rng("damaged disks")
        self._fail = rng.choice((self._fail_one, self._damage_all, self._lose_majority))
        stores = 3 if self._fail == self._lose_majority else rng.choice((3, 3, 4))
        schedule = ScheduleConfig(store_limit=100_000_000.0, max_merge_region_size=0)
        pd = PdConfig(
            split_keys=split_keys(REGIONS),
            initial_stores=stores,
            store_disconnected_ms=2_000,
            startup_wait_ms=500,
            schedule=schedule,
        )
        store = StoreConfig().changed(
            raft_base_tick_interval_ms=200,
            raft_election_timeout_ticks=5,
            pd_heartbeat_tick_interval_ms=2_000,
            abnormal_leader_missing_duration_ms=4_000,
        )
        kinds = ("crash_ms", "power_cut_ms", "pd_crash_ms", "partition_ms", "pause_ms", "split_ms")
        faults = Faults(**dict.fromkeys(rng.sample(kinds, 3), 5_000), restart_ms_max=1_000)
        options = SimOptions(seed, stores, 3, REGIONS, store=store, pd=pd, faults=faults, regions_max=3)
        self._cluster = SimCluster(self._world, options)
        self._nodes = self._cluster.stores
        for node in self._nodes:
            node.disk.bad_keys, node.disk.on_set_aside = set(), partial(self._give_up, node)
        self._asides: list[tuple[StoreNode, Disk]] = []
        """The files that stores have set aside, and may not delete."""
        self._nemesis = Nemesis(self._cluster)
        self._client = SimClient(self._cluster, "o0", ClientKind.ONCE)
        self._destroyed: set[bytes] = set()
        """Rows of which a fault has taken the last copy."""
        self._removed: list[StoreNode] = []
        """The stores that an unsafe recovery has given up."""

    def _run(self) -> None:
        self._world.trace("all", "phase", "damaged disks")
        self._cluster.start()
        self._world.run_until(60 * SECOND, self._cluster.is_formed)
        self._await(lambda: len(self._written()) >= 5, "no writes succeed")
        self._fail()

    # ------------------------------------------------ what fails

    def _fail_one(self) -> None:
        """The store must be replaced, and no client may notice."""
        node = self._rng.choice([node for node in self._nodes if _rows_on(node.disk)])
        self._disturb()
        self._rng.choice((self._damage_block, self._damage_block, self._damage_log, self._lose))(node)
        self._serve(6)
        self._nemesis.stop()
        self._await(lambda: not _is_damaged(node.disk), f"{node.name} is damaged, but not replaced")
        self._cluster.heal()
        Convergence(self._cluster).run()
        self._cluster.history.check()

    def _damage_all(self) -> None:
        """A damaged store has the last copy of a row, though the others have not met their own damage yet."""
        key = self._rng.choice(self._written())
        last = self._rng.choice([node for node in self._nodes if key in _rows_on(node.disk)])
        for node in self._nodes:
            if node is not last and key in _rows_on(node.disk):
                _bad_keys(node.disk).add(key)
                self._world.trace(node.name, "bad block", repr(key))
        self._rng.choice((self._damage_block, self._damage_log))(last)
        self._disturb()
        self._serve(10)

    def _lose_majority(self) -> None:
        """An unsafe recovery continues from a store that is behind, and the two others come back."""
        cluster, rng = self._cluster, self._rng
        left, *lost = rng.sample(self._nodes, 3)
        ids = [node.store_id for node in lost]
        self._set_links(left, cluster.network.cut)
        self._await(lambda: len(self._missing([left.disk])) >= 2, "two stores do not serve")
        self._set_links(left, cluster.network.heal)
        for node in lost:
            self._set_links(node, cluster.network.cut)
            if fault := rng.choice((self._damage_block, self._damage_log, self._damage_log, self._lose, None)):
                fault(node)
        self._recover(left, lost, ids)
        cluster.network.heal_all()
        self._serve(10)

    def _recover(self, left: StoreNode, lost: list[StoreNode], ids: list[StoreId]) -> None:
        """As cli/ctl/unsafe.py does it."""
        cluster, store = self._cluster, left.store
        responses: list[object] = []
        assert store is not None
        self._removed, cluster.invariants = lost, _AfterRecovery(self._world, 1)

        def is_recovered() -> bool:
            if None not in responses:
                cluster.pd.call("admin", BuryStores(tuple(ids)), responses.append, 1_000)
                return False
            plan = make_plan({left.store_id: [replica_state(store, peer) for peer in store.peers.values()]})
            for each in plan.forced:
                order = ForceSoleMember(each.region.id, each.region.epoch.conf_ver, [*ids])
                left.submit(AdminReceived((_Unheard(), 0), order))
            return not plan.forced

        self._await(is_recovered, "the unsafe recovery does not end")

    def _disturb(self) -> None:
        """No replica is removed without a new one: such an order is obeyed even for the last sound replica."""
        self._nemesis.start()
        self._world.after(self._rng.randrange(3 * SECOND), lambda: self._cluster.admin.move(may_remove=False))

    def _set_links(self, node: StoreNode, change: Callable[[str, str], None]) -> None:
        for other in (*self._cluster.stores, *self._cluster.pd.nodes):
            change(node.name, other.name)
            change(other.name, node.name)

    def _damage_block(self, node: StoreNode) -> None:
        key = self._rng.choice(sorted(_rows_on(node.disk)))
        self._world.trace(node.name, "bad block", repr(key))
        _bad_keys(node.disk).add(key)
        self._destroyed.update(self._missing(self._all_disks()))

    def _damage_log(self, node: StoreNode) -> None:
        node.disk.has_bad_log = True
        node.die("synced", "its log is damaged")

    def _lose(self, node: StoreNode) -> None:
        self._world.trace(node.name, "disk lost")
        node.die("synced", "its disk is lost")
        shutil.rmtree(node.disk.directory)
        self._wipe(node)
        self._destroyed.update(self._missing(self._all_disks()))

    def _wipe(self, node: StoreNode) -> None:
        node.disk.wipe()
        self._cluster.forget_id(node)

    # ------------------------------------------------ what must hold

    def _give_up(self, node: StoreNode) -> None:
        """A store marks the files that it may not delete. The others count as deleted."""
        marks = list(node.disk.directory.glob(f"{ASIDE}*/{UNVERIFIED_FILE}"))
        self._world.trace(node.name, "gives up", "unverified" if marks else "redundant")
        for mark in marks:
            mark.unlink()
            self._asides.append((node, copy(node.disk)))
        self._wipe(node)
        self._world.guarded(self._check_copies)(f"{node.name} has given up its files")

    def _all_disks(self) -> list[Disk]:
        return [node.disk for node in self._nodes] + [disk for _, disk in self._asides]

    def _check_copies(self, when: str) -> None:
        """Files that are set aside count only after an unsafe recovery."""
        disks = [node.disk for node in self._nodes] + [disk for node, disk in self._asides if node in self._removed]
        if missing := self._missing(disks):
            raise Violation(f"the last copy of {missing[0]!r} is discarded: {when}")

    def _missing(self, disks: list[Disk]) -> list[bytes]:
        """The acknowledged rows that none of these has, not even in a log that it has yet to apply."""
        missing = set(self._written()).difference(self._destroyed, *map(_rows_on, disks))
        for disk in disks if missing else ():
            log = b"".join(entry for _, entry in disk.engine.scan(CF_RAFT, b"", None))
            missing = {key for key in missing if key in _bad_keys(disk) or _value(key) not in log}
        return sorted(missing)

    def _written(self) -> list[bytes]:
        records = self._cluster.history.records
        return [each.key for each in records if each.kind is Kind.WRITE and each.outcome is Outcome.DONE]

    def _await(self, holds: Callable[[], bool], problem: str) -> None:
        for _ in range(PATIENCE_SECONDS):
            if holds():
                return
            self._serve(1)
        raise Violation(f"after {PATIENCE_SECONDS} s, {problem}")

    def _serve(self, seconds: int) -> None:
        """Write new rows and read old ones, while the stores check their replicas in the background."""
        world, rng = self._world, self._rng
        for _ in range(seconds * CALLS_PER_SECOND):
            key = b"k%03d/%d" % (rng.randrange(1_000), world.next_order())
            self._client.write(key, _value(key), lambda: None)
            self._client.read(rng.choice(self._written() or [key]), lambda: None)
            if (node := rng.choice(self._cluster.stores)).store is not None:
                for region in node.store.region_map.regions():
                    _read_rows(node, node.store, region)
            world.run_until(world.now_us + SECOND // CALLS_PER_SECOND)
            self._check_copies("a replica was removed or overwritten")


def _bad_keys(disk: Disk) -> set[bytes]:
    assert disk.bad_keys is not None
    return disk.bad_keys


def _rows_on(disk: Disk) -> set[bytes]:
    return {key for key, _ in disk.engine.scan(CF_DEFAULT, b"", None)} - _bad_keys(disk)


def _is_damaged(disk: Disk) -> bool:
    """Whether the store has met damage, or still has something that it cannot read."""
    has_met = read_health(str(disk.directory)).damage
    return bool(disk.has_bad_log or has_met or any(disk.engine.multi_get(CF_DEFAULT, [*_bad_keys(disk)])))


def _read_rows(node: StoreNode, store: Store, region: Region) -> None:
    """Read a replica now. The server's own checks come to it only after days."""
    try:
        list(store.engine.scan(CF_DEFAULT, region.start_key, region.end_key or None))
    except BadBlock as error:
        node.submit(RowsChecked(region, str(error)))


def _value(key: bytes) -> bytes:
    return b"<%b>" % key
