"""Knowledge that a group needs in order to get a leader, when only members without a vote or without a lead have it.

A leader tells its followers the commit index, by appends and heartbeats. When it is gone, the survivors must learn from
each other which configuration is in force; otherwise a living majority may never elect anybody.
"""

import pytest

from flaredb.raft import ConfChangeSingle, ConfChangeType, ConfChangeV2, MessageType, StateRole

from .group import Group, make_node

M = MessageType
PATIENCE_TICKS = 400


def change(spec: str) -> ConfChangeV2:
    """Steps such as ``v4 l2 r3``: node 4 becomes a voter, 2 a learner, 3 leaves."""
    kinds = {"v": ConfChangeType.AddNode, "l": ConfChangeType.AddLearnerNode, "r": ConfChangeType.RemoveNode}
    return ConfChangeV2(changes=[ConfChangeSingle(kinds[step[0]], int(step[1:])) for step in spec.split()])


def one_round(group: Group) -> None:
    group.collect()
    group.deliver()


def spread(group: Group, leader: int, told: set[int]) -> None:
    """Replicate the leader's last entry to everybody, but let only ``told`` hear that it is committed."""
    log = group[leader].raft.raft_log
    while any(node.raft.raft_log.tail_index < log.tail_index for node in group.nodes.values()):
        one_round(group)
    assert log.committed < log.tail_index
    others = group.nodes.keys() - told - {leader}
    group.cut = {(leader, other) for other in others}
    while log.committed < log.tail_index:
        one_round(group)
    group[leader].ping()
    group.settle()
    assert all(group[each].raft.raft_log.committed < log.tail_index for each in others)


def await_leader(group: Group, alive: set[int]) -> int:
    """Tick the living nodes until one of them leads."""
    for dead in group.nodes.keys() - alive:
        group.isolate(dead)
    for _ in range(PATIENCE_TICKS):
        for each in alive:
            group[each].tick()
        group.settle()
        leaders = [each for each in alive if group[each].raft.state is StateRole.Leader]
        if leaders:
            return leaders[0]
    states = {each: (group[each].raft.state.name, group[each].raft.raft_log.committed) for each in sorted(alive)}
    raise AssertionError(f"no leader after {PATIENCE_TICKS} ticks: {states}")


@pytest.mark.parametrize("pre_vote", [False, True])
@pytest.mark.parametrize("steps", ["v4", "v4 l3"])
def test_a_vote_request_tells_a_learner_that_it_was_promoted(steps: str, pre_vote: bool) -> None:
    """Its log is the longest, so it refuses the others; and it may not stand before it knows that it is a voter."""
    group = Group({i: make_node(i, [1, 2, 3], learners=[4], pre_vote=pre_vote) for i in (1, 2, 3, 4)})
    group.elect(1)
    group[1].propose_conf_change(b"", change(steps))
    one_round(group)
    group.collect()
    late = [m for m in group.queue if m.msg_type is M.MsgAppendResponse]
    group.queue, group.cut = [], {(1, 2), (1, 3)}
    group[1].propose(b"", b"only 4 has this")
    group.settle()
    # The leader hears that everybody has the change, and 2 and 3 hear by heartbeats that it is committed.
    group.queue, group.cut, group.ignored = late, {(1, 4)}, {M.MsgAppend}
    group.settle()
    group[1].ping()
    group.settle()
    assert [4 in group[i].raft.prs.conf.voters for i in (2, 3, 4)] == [True, True, False]
    group.heal()
    await_leader(group, {2, 3, 4})
    assert b"only 4 has this" in group.data(2)


def test_a_granted_vote_tells_which_configuration_is_in_force() -> None:
    """The voter is a learner now and cannot stand itself; the candidate asks for a majority that is gone."""
    group = Group({i: make_node(i, [1, 2, 3, 5, 6], learners=[4]) for i in range(1, 7)})
    group.elect(3)
    group[3].propose_conf_change(b"", change("v4 l2 r3 r5 r6"))
    while group[3].raft.prs.conf.joint() is False:
        one_round(group)
    spread(group, 3, told={2})
    assert not group[2].raft.promotable
    assert await_leader(group, {1, 2, 4}) in (1, 4)


@pytest.mark.parametrize("voters", [3, 5])
def test_two_that_time_out_together_do_not_split_the_votes(voters: int) -> None:
    group = Group.of(voters, pre_vote=True)
    group.elect(1)
    group.isolate(1)
    for each in (2, 3):
        group[each].campaign()
    group.settle()
    assert [group[i].raft.state for i in (2, 3)] == [StateRole.Follower, StateRole.Leader]


def test_a_heartbeat_response_ends_the_probe_of_a_member_that_lacks_nothing() -> None:
    """etcd's heartbeat_resp_recovers_from_probing. A region whose leader still probes a member never hibernates."""
    group = Group.of(3)
    group.elect(1)
    group[1].propose(b"", b"x")
    group.settle()
    group[1].report_unreachable(2)
    assert not group[1].is_matched_by([2, 3])
    group[1].ping()
    group.settle()
    assert group[1].is_matched_by([2, 3])
