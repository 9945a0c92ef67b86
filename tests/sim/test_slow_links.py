"""Slow links cause no election and no second copy, and the check finds the bugs by which they would."""

import pytest

from flaredb.raft import leader
from flaredb.sim.scenarios.slow_links import SlowLinksRun
from flaredb.sim.world import Violation
from flaredb.store.health.links import Links
from flaredb.wire.peers.send_queue import SendQueue

cut = SendQueue._cut


def send_again(raft, to, progress):
    progress.paused = False
    leader.send_append(raft, to, progress)


BUGS = {
    "heartbeats wait behind entries": (
        (SendQueue, "route", lambda _, every, __: ([], every, 0)),
        "election|small call",
    ),
    "entries are sent whole": (
        (SendQueue, "_cut", lambda queue, region_id, backlog, _: cut(queue, region_id, backlog, 2**40)),
        "election|small call",
    ),
    "each heartbeat repeats the probe": ((leader, "_ask_position", send_again), "catching up"),
    "progress does not count": ((Links, "has_progressed", lambda *_: False), "stuck|large write fails"),
}


@pytest.mark.thorough
@pytest.mark.parametrize("seed", [0, *(pytest.param(seed, marks=pytest.mark.nightly) for seed in range(1, 12))])
def test_service_goes_on(seed):
    SlowLinksRun(seed).run()


def run_some():
    for seed in (9, *range(12)):  # the first has the longest transfer of one entry
        SlowLinksRun(seed).run()


@pytest.mark.thorough
@pytest.mark.parametrize("bug", BUGS)
def test_a_known_bug_is_found(bug, monkeypatch):
    patch, told = BUGS[bug]
    monkeypatch.setattr(*patch)
    with pytest.raises(Violation, match=told):
        run_some()
