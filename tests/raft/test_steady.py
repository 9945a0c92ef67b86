"""The shortcuts for steady groups do what the general way does, with the Raft options of stores (twins.py)."""

from collections import Counter

import pytest

from flaredb.raft.steady import SteadyNode

from .twins import run, with_bug

SHORTCUTS = {name for name in vars(SteadyNode) if not name.startswith("_")}

BUGS = [
    ("hear_leader", "raft.ticks_since_leader = 0", ""),
    ("hear_leader", "or self._records", ""),
    ("hear_leader", "or raft.pending_request_snapshot", ""),
    ("hear_commit", "log.committed = commit", "log.committed = log.tail_index"),
    ("hear_commit", "or term != raft.term", ""),
    ("hear_follower", "leader.hear(raft, pr, tick)", "leader.hear(raft, pr, raft.lease_now())"),
    ("hear_follower", "leader.hear(raft, pr, tick)", "leader.hear(raft, pr, 0)"),
    ("hear_follower", "or term != raft.term", ""),
    ("hear_follower", "or pr.state is not _REPLICATE", ""),
    ("propose_steady", "or raft.lead_transferee is not None", ""),
    ("propose_steady", "or raft.msgs", ""),
    ("propose_steady", "or pr.ins.full()", ""),
    ("hear_append", "or raft.pending_request_snapshot", ""),
    ("hear_append", "commit if commit < index else index", "index"),
    ("hear_ack", "or raft.pending_conf_index > log.applied", ""),
    ("hear_ack", "or term != raft.term", ""),
    ("hear_ack", "or pr.state is not _REPLICATE", ""),
    ("take_steady", "or raft.read_states", ""),
]
"""The shortcut, a piece of its source, and what replaces that."""


@pytest.mark.thorough
@pytest.mark.parametrize("seeds", [range(12), pytest.param(range(12, 120), marks=pytest.mark.nightly)])
def test_twins_agree_under_faults_snapshots_and_changes_of_leader_and_members(seeds):
    taken = Counter()
    for seed in seeds:
        run(seed, taken)
    shortcuts = SHORTCUTS - {"take_committed"}  # Readys use that too
    wanted = [(name, how) for name in shortcuts for how in (True, False, "with other members")]
    assert min(taken[each] for each in (*wanted, ("lease", True), ("snapshot", True))) >= 10, taken


@pytest.mark.thorough
@pytest.mark.parametrize(("name", "right", "wrong"), BUGS)
def test_twins_differ_if_a_shortcut_has_a_bug(monkeypatch, name, right, wrong):
    monkeypatch.setattr(SteadyNode, name, with_bug(getattr(SteadyNode, name), right, wrong))
    with pytest.raises(AssertionError):  # noqa: PT012
        for seed in range(60):
            run(seed, Counter())
