"""A candidate that gets no answer asks again soon, not only after another election timeout."""

import pytest

from flaredb.raft import MessageType, StateRole

from .group import Group, sent

M = MessageType


def ticks_to_lead(group: Group, node_id: int, limit: int) -> int:
    for ticks in range(limit):
        if group[node_id].raft.state is StateRole.Leader:
            return ticks
        group[node_id].tick()
        group.settle()
    raise AssertionError(f"no leader after {limit} ticks")


@pytest.mark.parametrize("lost", [M.MsgRequestPreVote, M.MsgRequestVote])
def test_a_lost_request_costs_a_part_of_the_timeout(lost: MessageType) -> None:
    group = Group.of(3, pre_vote=True)
    group.ignored = {lost}
    group[1].campaign()
    group.settle()
    group.ignored = set()
    assert ticks_to_lead(group, 1, 5) == 2


def test_a_member_that_may_not_vote_yet_is_asked_again() -> None:
    """The member with the longer log stands first, and the other one is bound by its promise for two ticks more."""
    group = Group.of(3, pre_vote=True, check_quorum=True)
    group.elect(1)
    group.cut = {(1, 2)}
    group[1].propose(b"", b"only 3 has this")
    group.settle()
    group.isolate(1)
    for _ in range(8):
        group[2].tick()
    for _ in range(10):
        group[3].raft.tick_without_election()
    group[3].campaign()
    group.settle()
    assert group[3].raft.state is StateRole.PreCandidate
    for _ in range(2):
        group[2].tick()
    assert ticks_to_lead(group, 3, 5) == 2


def test_only_those_are_asked_again_that_have_not_answered() -> None:
    group = Group.of(5, pre_vote=True)
    for silent in (4, 5, 3):
        group.isolate(silent)
    group[1].campaign()
    group.settle()
    asked = []
    for _ in range(9):
        group[1].tick()
        asked.append([message.to for message in sent(group[1])])
    assert asked == [[], [3, 4, 5], [], [], [3, 4, 5], [], [], [], []]
