"""Seeds switch each optimisation on and off, and the cores really follow."""

from collections.abc import Callable
from dataclasses import replace
from typing import Any

import pytest

from flaredb.client.core.txn.commit import conditional
from flaredb.client.core.txn.reads import index_lookups, read_leases
from flaredb.client.core.txn.reads.read_ahead import ReadAhead
from flaredb.client.core.txn.shared.local_latches import LocalLatches
from flaredb.client.core.txn.shared.outcomes import Outcomes
from flaredb.client.core.txn.state.read_cache import ReadCache
from flaredb.engine.memory import MemoryEngine
from flaredb.pd_member.member import PdMember
from flaredb.raft.raft_log import RaftLog
from flaredb.raft.steady import SteadyNode
from flaredb.sim.machines.txn_driver import TxnDriver
from flaredb.sim.optimisations import OPTIMISATIONS, patched
from flaredb.sim.options import SimOptions, draw_plans
from flaredb.sim.run import Report, run
from flaredb.sim.settings import drawn
from flaredb.sim.shrink import shrink
from flaredb.sim.world import World
from flaredb.store.hibernation import sleep
from flaredb.store.reads import lone_get, rounds
from flaredb.store.reads.skipping import SkippingView
from flaredb.store.ready import ReadyStep
from flaredb.store.replication import incoming
from flaredb.store.replication.early_messages import EarlyMessages
from flaredb.store.replication.outbox import Outbox
from flaredb.store.replication.raft_storage import RaftStorage
from flaredb.store.txn import hot_keys
from flaredb.store.txn.region_txns import RegionTxns
from flaredb.store.txn.single_gets import SingleGets
from flaredb.store.writes import batching, write

DRAWN = [name for name, switch in OPTIMISATIONS.items() if switch.is_drawn]


def called(*_: Any) -> bool:
    return True


def succeeded(result: Any, *_: Any) -> bool:
    return bool(result)


def sent_with(flag: str) -> Callable[..., bool]:
    return lambda _, _driver, step, _run: getattr(step.command, flag, False)


USES: dict[str, tuple[Any, str, Callable[..., Any]]] = {
    "steady_proposals": (Outbox, "add_appends", called),
    "steady_appends": (SteadyNode, "hear_append", succeeded),
    "steady_readys": (ReadyStep, "stage_steady", succeeded),
    "steady_responses": (incoming, "respond", lambda _, _peer, beat, *_more: not beat.hibernate),
    "unsynced_apply": (RaftLog, "_applicable_to", lambda index, log: index > log.persisted),
    "early_messages": (EarlyMessages, "take", succeeded),
    "log_cache": (RaftStorage, "written", lambda _, storage: len(storage._cache) > 1),
    "bulk_loads": (MemoryEngine, "bulk_load", called),
    "hibernation": (sleep, "_hibernate", called),
    "lease_reads": (rounds, "confirm_by_lease", lambda _, peer, _clocks: peer.reads.counts.by_lease),
    "shared_entries": (write, "_propose", lambda _, _peer, _outbox, requests, *_more: len(requests) > 1),
    "hot_keys": (hot_keys, "decide", called),
    "delayed_writes": (batching, "_are_few_behind_entry", succeeded),
    "riding_commits": (batching, "_only_clean_up", succeeded),
    "write_lock_waits": (RegionTxns, "await_lock", called),
    "read_lock_waits": (RegionTxns, "await_unlock", called),
    "sparse_ranges": (SkippingView, "_look_up", lambda _, _view, cf, *_more: cf == "txn-latest"),
    "read_ahead": (ReadAhead, "_fetch", called),
    "parallel_regions": (ReadAhead, "_shares", lambda shares, *_: len(shares) > 1),
    "single_gets": (SingleGets, "note", called),
    "lone_gets": (lone_get, "_count", called),
    "conditional_writes": (conditional, "_send", called),
    "leader_timestamps": (TxnDriver, "_ask_store", sent_with("takes_timestamp")),
    "read_cache": (ReadCache, "get", succeeded),
    "prefetched_keys": (TxnDriver, "_ask_store", sent_with("extra_key")),
    "lists": (index_lookups, "send", called),
    "read_leases": (read_leases, "_take", called),
    "local_latches": (LocalLatches, "join", called),
    "outcome_cache": (Outcomes, "of", succeeded),
    "one_phase_commit": (TxnDriver, "_ask_store", sent_with("try_one_pc")),
    "async_commit": (TxnDriver, "_ask_store", sent_with("use_async_commit")),
}
"""For each optimisation a function that no switch replaces, and whether its result and arguments show a use."""


@pytest.fixture
def used(monkeypatch: pytest.MonkeyPatch) -> set[str]:
    """Collects the optimisations that are used. PD's members run stores too, whose configuration is their own."""
    found: set[str] = set()

    def spy(name: str, true: Callable[..., Any], is_use: Callable[..., Any]) -> Callable[..., Any]:
        def call(*arguments: Any, **named: Any) -> Any:
            result = true(*arguments, **named)
            if name not in found and is_use(result, *arguments):
                found.add(name)
            return result

        return call

    def step(member: PdMember, *arguments: Any, **named: Any) -> Any:
        before = set(found)
        try:
            return true_step(member, *arguments, **named)
        finally:
            found.intersection_update(before)

    def close(world: World) -> None:  # its last steps run after the switches are undone
        before = set(found)
        true_close(world)
        found.intersection_update(before)

    true_step, true_close = PdMember.step, World.close
    monkeypatch.setattr(World, "close", close)
    monkeypatch.setattr(PdMember, "step", step)
    for name, (owner, attribute, is_use) in USES.items():
        monkeypatch.setattr(owner, attribute, spy(name, getattr(owner, attribute), is_use))
    return found


@pytest.mark.thorough
@pytest.mark.parametrize("rare", [6, pytest.param(0, marks=pytest.mark.nightly)])
def test_each_is_used_by_some_seeds_and_never_if_it_is_off(used: set[str], rare: int) -> None:
    """The search may leave out ``rare`` optimisations, because the last few take most of its seeds."""
    never_used, never_off = set(DRAWN), set(DRAWN)
    for options in (draw_plans(seed, 3) for seed in range(200)):
        if max(len(never_used), len(never_off)) <= rare:
            break
        off = {name for name, is_on in options.optimisations.items() if not is_on}
        if options.workload.transactional and (never_used - off or never_off & off):
            used.clear()
            report = run(replace(options.without_scenarios(), splits_min=0, moves_min=0))
            assert not report.failure, report.summary()
            assert not used & off, report.summary()
            never_used -= used
            never_off -= off
    assert len(never_used) <= rare, never_used
    assert len(never_off) <= rare, never_off


@pytest.mark.usefixtures("used")
def test_every_patch_can_be_applied_and_is_undone() -> None:
    assert USES.keys() == OPTIMISATIONS.keys()
    patches = [patch for switch in OPTIMISATIONS.values() for patch in (switch.patch, *switch.if_on) if patch]
    before = [vars(owner)[attribute] for owner, attribute, _ in patches]
    for is_on in (False, True):
        with pytest.raises(KeyboardInterrupt), patched(dict.fromkeys(OPTIMISATIONS, is_on)):
            raise KeyboardInterrupt
    assert [vars(owner)[attribute] for owner, attribute, _ in patches] == before


@pytest.mark.thorough
def test_seeds_mix_them_and_some_have_all() -> None:
    seeds = [draw_plans(seed).optimisations for seed in range(200)]
    assert 30 < sum(all(is_on.values()) for is_on in seeds) < 70
    assert all(120 < sum(is_on[name] for is_on in seeds) < 180 for name in DRAWN)


def test_a_run_names_those_that_are_off() -> None:
    settings = [f"optimisations.{name}={name != 'log_cache'}" for name in OPTIMISATIONS]
    assert drawn(1, 10, settings).describe().endswith("optimisations off: log_cache")


@pytest.mark.thorough
def test_shrinking_leaves_the_one_that_a_failure_needs() -> None:
    def attempt(options: SimOptions) -> Report:
        return Report(options.seed, failure="a stale read" * options.optimisations["lease_reads"], fault_seconds=1)

    settings = ("optimisations.lease_reads=true",)
    small = shrink(attempt(drawn(1, 10, settings)), 10, settings, attempt=attempt)
    assert [name for name, is_on in small.options().optimisations.items() if is_on] == ["lease_reads"]
