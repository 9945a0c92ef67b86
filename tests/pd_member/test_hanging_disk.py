"""A member of PD whose syncs never end."""

import pytest

from flaredb.engine.memory import MemoryEngine
from flaredb.pd_member.messages import AddMember, SetPriority, TransferLeadership
from flaredb.pd_member.start import begin_joining, read_local_member
from flaredb.status.pd_answers import decode_member
from flaredb.store.messages import Sync
from flaredb.wire.pd_members import LocalMember
from tests.pd_member.rig import Group, Node


class Hanging(Group):
    sick = None

    def _perform(self, node, effect):
        if node is not self.sick or not isinstance(effect, Sync):
            super()._perform(node, effect)


@pytest.mark.thorough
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


def two_join():
    """Returns the first member as soon as it hears both new ones."""
    group = Hanging(1)
    first = group.await_leader()
    group_id = read_local_member(first.engine).group_id
    records = {name: group.ask(AddMember(f"http://{name}:2380")) for name in ("pd2", "pd3")}
    for name, record in records.items():
        engine = MemoryEngine()
        begin_joining(engine, LocalMember(group_id, record.id))
        group.nodes.append(Node(group, name, engine))
    group.run_until(lambda: len(first.member.alive_ids()) == 3)
    return group, first


def shown_states(member):
    alive, learners = member.alive_ids(), member.learner_ids()
    answers = (
        {"member_id": record.id, "health": record.id in alive, "is_learner": record.id in learners}
        for record in member.members()
    )
    return sorted(decode_member(answer).state for answer in answers)


@pytest.mark.thorough
@pytest.mark.parametrize("failure", ["hangs", "crashes"])
def test_the_leader_may_fail_as_soon_as_all_members_are_shown_as_well(failure):
    group, first = two_join()
    assert shown_states(first.member) == ["joining", "joining", "well"]
    group.run_until(lambda: shown_states(first.member) == ["well"] * 3)
    if failure == "hangs":
        group.sick = first
    else:
        first.crash()
    group.run_until(lambda: group.leader() not in (None, first))
    assert group.timestamp()


def test_members_that_join_together_vote_without_waiting_for_a_timer():
    group, first = two_join()
    group.run_until(lambda: not first.member.learner_ids(), 3 * group.times.tick_ms)
