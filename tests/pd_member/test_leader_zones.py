"""PD's own leader follows the setting leader-zones."""

import pytest
from msgspec.structs import replace

from flaredb.pd.cluster.config import PdConfig
from flaredb.pd.cluster.settings import ScheduleConfig
from flaredb.pd.schedule.leader_losses import SETTLE_MS
from flaredb.pd_member.messages import PutMember, SetPriority
from tests.pd_member.rig import Group


def stays(group, node, duration_ms):
    until_ms = group.now_ms + duration_ms
    group.run_until(lambda: group.leader() is not node or group.now_ms >= until_ms)
    return group.leader() is node


@pytest.mark.thorough
def test_leadership_returns_to_the_zone_once_its_member_has_settled_unless_a_priority_is_higher():
    group = Group(config=PdConfig(schedule=ScheduleConfig(leader_zones=("east",))))
    far = group.await_leader()
    near = next(node for node in group.nodes if node is not far)
    near.member.me = replace(near.member.me, labels=(("zone", "East"),))
    assert group.ask(PutMember(near.member.me)) is None
    group.drop = lambda source, target: near.name in (source, target)
    assert stays(group, far, SETTLE_MS)
    group.drop = lambda _source, _target: False
    assert stays(group, far, SETTLE_MS - 1_000)
    group.run_until(lambda: group.leader() is near)

    assert group.ask_surely(SetPriority(far.member.me.id, 1)) is None
    group.run_until(lambda: group.leader() is far)
    assert stays(group, far, SETTLE_MS + 2_000)
