"""What the simulator takes for PD's state while leaders change."""

from dataclasses import replace

import pytest

from flaredb.pd.cluster.schedule_messages import SetStoreLabels
from flaredb.sim.machines.client import TIMED_OUT
from flaredb.sim.machines.cluster import SimCluster
from flaredb.sim.options import Faults, draw_plans
from flaredb.sim.system.network import Weather
from flaredb.sim.world import SECOND, World


@pytest.mark.thorough
def test_a_deposed_leader_that_does_not_know_it_is_never_asked_again() -> None:
    """Seed 2081147: its state is older than its successor's, which looked as if PD went back."""
    world = World(1)
    cluster = SimCluster(world, replace(draw_plans(1, 10), pd_members=3, weather=Weather(), faults=Faults()))
    pd = cluster.pd
    cluster.start()
    world.run_until(60 * SECOND, cluster.is_formed)
    before = next(node for node in pd.nodes if node.member is not None and node.member.core is pd.core)
    before.pause(60 * SECOND)
    world.run_until(
        world.now_us + 30 * SECOND,
        lambda: any(node is not before and node.member is not None and node.member.core for node in pd.nodes),
    )
    after = next(node for node in pd.nodes if node.member is not None and node.member.core is pd.core)
    assert after is not before
    after.die("all", "crash")
    assert before.member is not None
    assert before.member.core is not None
    assert pd.core is None


@pytest.mark.thorough
@pytest.mark.parametrize("may_act_late", [True, False])
def test_a_call_acts_after_its_timeout_only_if_it_may(may_act_late: bool) -> None:
    """Seed 106: a late copy of a refused call drained a store, which the simulator then waited for."""
    world = World(1)
    cluster = SimCluster(world, replace(draw_plans(1, 10), pd_members=1, weather=Weather(), faults=Faults()))
    cluster.start()
    world.run_until(60 * SECOND, cluster.is_formed)
    pd, store_id, answers = cluster.pd, cluster.stores[0].store_id, []
    pd.nodes[0].pause(2 * SECOND)
    pd.call("admin", SetStoreLabels(store_id, (("late", "yes"),), False), answers.append, 500, may_act_late)
    world.run_until(world.now_us + 5 * SECOND)
    assert answers == [TIMED_OUT]
    assert (("late", "yes") in pd.core.stores.get(store_id).meta.labels) == may_act_late
