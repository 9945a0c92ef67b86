"""Members of PD whose disks are below the reserve."""

from flaredb.pd_member.messages import SetPriority
from tests.pd_member.rig import Group


def test_the_leader_knows_of_them_and_refuses_nothing():
    group = Group()
    leader = group.await_leader().member
    assert leader.full_ids() == set()
    for node in group.nodes:
        disk = node.engine.disk
        disk.capacity_bytes, disk.foreign_bytes, disk.reserve_bytes = 100 << 20, 90 << 20, 20 << 20
    group.run_until(lambda: len(leader.full_ids()) == 3)
    assert group.ask(SetPriority(leader.me.id, 5)) is None
    for node in group.nodes:
        node.engine.disk.foreign_bytes = 0
    group.run_until(lambda: not leader.full_ids())
