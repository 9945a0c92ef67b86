"""The simulated administrator undoes its orders when the faults are over."""

from random import Random
from unittest.mock import Mock

from flaredb.sim.workloads.admin import Admin, RemoveScheduler, RemoveStore


def test_an_eviction_ends_although_the_first_call_to_end_it_was_lost():
    cluster, calls = Mock(stores=[Mock(store_id=1, is_draining=False)]), []
    cluster.world.rng.return_value = Random(1)
    cluster.pd.call = lambda _caller, call, *_, **__: calls.append(call)
    admin, removal = Admin(cluster), RemoveScheduler("evict-leader-scheduler-1")
    while removal not in calls:
        admin._change_store()
    calls.clear()
    admin.settle()
    assert calls == [removal]


def test_a_drain_cannot_begin_after_its_call_has_ended():
    cluster = Mock(stores=[Mock(store_id=1, is_draining=False)])
    cluster.world.rng.return_value = Random(1)
    Admin(cluster).drain()
    first = cluster.pd.call.call_args_list[0]
    assert (first.args[1], first.kwargs) == (RemoveStore(1), {"may_act_late": False})
