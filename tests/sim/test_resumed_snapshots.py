"""The simulator interrupts transfers of snapshots, and notices if they are resumed wrongly."""

from io import StringIO

import pytest

from flaredb.sim.machines import snapshots
from flaredb.sim.options import SimOptions
from flaredb.sim.run import run
from flaredb.wire.peers.snapshot_stream import SentChunks


def runs_with_breaks(monkeypatch):
    """The failure and the trace of each. About half of the seeds resume a transfer."""
    monkeypatch.setattr(snapshots, "BREAK_CHANCE", 0.15)
    monkeypatch.setattr(snapshots, "ROWS_PER_CHUNK", 1)
    for seed in range(1, 30):
        trace = StringIO()
        yield run(SimOptions(seed, seconds=4), trace).failure, trace.getvalue()


@pytest.mark.thorough
def test_transfers_are_resumed_at_many_points(monkeypatch):
    points, after = set(), SentChunks.after
    monkeypatch.setattr(SentChunks, "after", lambda sent, held: points.add(held.chunks) or after(sent, held))
    for failure, _ in runs_with_breaks(monkeypatch):
        assert not failure
        if len(points) > 4:
            break
    assert len(points) > 4


@pytest.mark.thorough
def test_a_sender_that_skips_the_lost_chunks_is_noticed(monkeypatch):
    monkeypatch.setattr(SentChunks, "after", lambda self, held: [])
    assert any("not whole" in trace for _, trace in runs_with_breaks(monkeypatch))
