"""Timestamps of a PD whose members are far apart."""

from random import Random

import pytest

from flaredb.pd.cluster.messages import AllocIds, TakeTimestamps, Timestamps
from flaredb.pd_member.messages import TransferLeadership
from flaredb.store.reads.leases import ClientClock
from tests.pd_member.rig import Group


def distant_group(round_trip_ms: int) -> Group:
    group = Group()
    group.ask(AllocIds(1))
    group.delay_ms = lambda _source, _target: round_trip_ms // 2
    group.timestamp()
    for _ in range(400):
        group.round()
    return group


@pytest.mark.thorough
@pytest.mark.parametrize("round_trip_ms", [0, 130, 220, 300])
@pytest.mark.parametrize("pause_ms", [20, 1_000])
def test_no_stamped_timestamp_waits_for_another_member(round_trip_ms: int, pause_ms: int) -> None:
    """Not even beside calls that do."""
    group, rng, clock = distant_group(round_trip_ms), Random(1), ClientClock(machine=99)
    leader, began_ms = group.await_leader(), group.now_ms
    for _ in range(7_000 // pause_ms):
        for _ in range(pause_ms // 5):
            if rng.random() < 0.01:
                group.send(leader, AllocIds(group.config.id_window))  # needs a write
            group.round()
        group.send(leader, rng.choice((AllocIds(1), TakeTimestamps(1))))
        token = group.send(leader, TakeTimestamps(1, stamp=clock.stamp(group.now_ms)))
        group.round()
        assert isinstance(group.answers.get(token), Timestamps) or group.now_ms < began_ms + 2_000


@pytest.mark.thorough
@pytest.mark.parametrize("is_planned", [False, True])
def test_the_bound_has_passed_when_the_next_leader_serves(is_planned: bool) -> None:
    group = distant_group(300)
    old, before = group.await_leader(), group.timestamp()
    if is_planned:
        group.ask(TransferLeadership(0))
    else:
        old.crash()
    group.run_until(lambda: group.leader() not in (None, old))
    assert group.await_leader().member.core.tso.wait_ms == 0
    assert group.timestamp() > before
