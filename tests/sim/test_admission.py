"""Runs whose requests pass the rights check, client limits and fair scheduling."""

from dataclasses import replace
from unittest.mock import patch

import pytest

from flaredb.client.core.limits import ClientOptions
from flaredb.client.core.retry import Core
from flaredb.client.core.txn import single_calls
from flaredb.client.core.txn.shared.txn_core import TxnCore
from flaredb.pd.cluster.config import PdConfig
from flaredb.server.fair_queue.gate import Gate
from flaredb.server.fair_queue.limiter import Limiter
from flaredb.server.rights import guard
from flaredb.sim.machines import admission
from flaredb.sim.machines.cluster import SimCluster
from flaredb.sim.machines.txn_driver import TxnDriver
from flaredb.sim.options import SimOptions, draw_plans
from flaredb.sim.run import run
from flaredb.sim.world import MS, SECOND, World


def admitting(seed):
    options = replace(draw_plans(seed, 6), admission=True, splits_min=0, moves_min=0)
    options.workload = replace(options.workload, transactional=4, client_deaths=0.2)
    return options.without_scenarios()


def test_ordinary_seeds_have_it():
    assert 15 <= sum(draw_plans(seed).admission for seed in range(5_000, 5_100)) <= 45


@pytest.mark.thorough
def test_requests_take_turns_wait_for_limits_and_meet_sealed_locks():
    """A run may miss one of them by chance."""

    def counted(owner, name):
        return patch.object(owner, name, autospec=True, side_effect=getattr(owner, name))

    with counted(Gate, "_queue") as turns, counted(Limiter, "_wake") as waits, counted(guard, "_as_answer") as seals:
        for seed in range(1, 12):
            report = run(admitting(seed))
            assert not report.failure, report.where
            if turns.called and waits.called and seals.called:
                return
    pytest.fail(f"calls: {turns.call_count}, {waits.call_count}, {seals.call_count}")


@pytest.mark.thorough
def test_a_missing_rights_check_is_found(monkeypatch):
    monkeypatch.setattr("flaredb.server.rights.guard.check", lambda _command, _access: None)
    assert any("without the right" in run(admitting(seed)).failure for seed in range(1, 12))


@pytest.mark.thorough
def test_a_confined_client_finds_the_successor_of_a_frozen_leader_without_pd():
    """Its question to the other replicas must be within its grant."""
    world, results = World(1), []
    cluster = SimCluster(world, SimOptions(1, regions=1, pd=PdConfig(initial_stores=3), admission=True))
    cluster.start()
    world.run_until(60 * SECOND, cluster.is_formed)
    admission.enforce(cluster)
    core = TxnCore(Core(ClientOptions(), lambda: world.now_us // MS, world.rng("test")))
    driver = TxnDriver(cluster, "t1", core)
    driver.start(single_calls.put(core, b"k1", b"v", None), results.append)
    world.run_until(world.now_us + SECOND)
    cluster.network.cut("t1", "pd")
    next(node for node in cluster.stores if node.store.led_count).pause(60 * SECOND)
    driver.start(single_calls.get(core, b"k1", None), results.append)
    world.run_until(world.now_us + 4 * SECOND)
    assert results == [None, b"v"]
