"""A wrong clock, from the heartbeats of PD's members to the sentence of ``flaredb status``."""

import pytest

from flaredb.server.pd.pages.clocks import wrong_clocks
from flaredb.status.clocks import SET_CLOCK
from flaredb.status.facts import ClusterFacts, RegionFacts, StoreFacts
from flaredb.status.verdict import advice, judge
from tests.pd_member.rig import Group


def facts_of(group):
    until_ms = group.now_ms + 3_000
    group.run_until(lambda: group.now_ms >= until_ms)
    member = group.await_leader().member
    wrong = wrong_clocks(member, member.core.time.clock)
    return ClusterFacts((StoreFacts(1),), (RegionFacts(1, (1,), leader=1),), replicas_wanted=1, wrong_clocks=wrong)


@pytest.mark.thorough
@pytest.mark.parametrize("leads", [True, False])
def test_the_member_with_the_wrong_clock_is_named_until_it_is_set(leads):
    group = Group()
    leader = group.await_leader()
    node = next(node for node in group.nodes if (node is leader) == leads)
    node.wall_ms = -7_200_000
    facts = facts_of(group)
    name = node.name if leads else node.member.me.id  # followers tell their names by a call that the rig lacks
    assert judge(facts).sentence == f"Degraded: the clock of PD member {name} is 2 h behind; every region is available."
    assert advice(facts, judge(facts)) == SET_CLOCK
    node.wall_ms = 0
    assert judge(facts_of(group)).sentence.startswith("Healthy")


def test_without_a_majority_both_are_named():
    group = Group(2)
    group.nodes[0].wall_ms = 7_200_000
    verdict = judge(facts_of(group))
    assert f"that of PD member {group.await_leader().name}" in verdict.sentence
    assert verdict.notes[0].startswith("No majority")


def test_timestamps_that_are_ahead_are_named_but_need_no_action():
    facts = ClusterFacts(
        (StoreFacts(1),), (RegionFacts(1, (1,), leader=1),), replicas_wanted=1, timestamps_ahead_s=7_199.9
    )
    assert judge(facts).sentence.startswith("Healthy")
    assert judge(facts).notes[0].startswith("Timestamps are 2 h ahead of the clock")
