"""A member of PD whose syncs never end."""

from flaredb.pd_member.messages import SetPriority, TransferLeadership
from flaredb.store.messages import Sync
from tests.pd_member.rig import Group


class Hanging(Group):
    sick = None

    def _perform(self, node, effect):
        if node is not self.sick or not isinstance(effect, Sync):
            super()._perform(node, effect)


def test_it_does_not_lead_whatever_its_priority():
    group = Hanging()
    first = group.await_leader()
    sick_id = first.member.me.id
    assert group.ask(SetPriority(sick_id, 5)) is None
    before = group.timestamp()
    group.sick = first
    group.run_until(lambda: group.leader() not in (None, first))
    leader = group.leader().member
    term, until_ms = leader.term, group.now_ms + 5_000
    group.run_until(lambda: group.now_ms >= until_ms)
    assert group.timestamp() > before
    assert "is slow" in str(group.ask(TransferLeadership(sick_id)))
    assert (leader.term, leader.slow_ids()) == (term, {sick_id})
