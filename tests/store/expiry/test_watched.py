"""Rows of a watched region are deleted soon after they expire, however many others stay."""

import pytest

from flaredb.model.watch import Watch
from flaredb.store.expiry import sweeps
from tests.store.expiry.test_expiry import SWEEP_MS, WHOLE, Rig, expiring

SOON_MS = SWEEP_MS // 5
HOUR_MS = 3_600_000


@pytest.fixture
def rig():
    """A watched region with 300 rows that stay."""
    made = Rig()
    made.ask(Watch(b"", b""))
    made.write(*(expiring(b"stays%03d" % number, HOUR_MS) for number in range(300)))
    made.run_for(SWEEP_MS + SOON_MS)
    return made


def left(rig):
    return len(rig.rows(rig.await_leader(1).id)) - 300


@pytest.mark.thorough
def test_rows_that_expire_together_are_deleted_soon(rig):
    for ttl_ms in (500, 4_000, 9_000):
        rig.write(*(expiring(b"goes%03d" % number, ttl_ms) for number in range(600)))
        rig.run_for(ttl_ms + 2 * SOON_MS)
        assert left(rig) == 0


def test_a_new_leader_and_the_parts_of_a_split_know_what_is_due(rig):
    rig.write(expiring(b"a", 5_000), expiring(b"z", 5_000))
    due_ms = rig.now_ms + 5_000
    rig.crash(rig.await_leader(1).id)
    rig.await_leader(1)
    rig.split(WHOLE, b"m")
    rig.run_for(max(due_ms - rig.now_ms, 0) + SOON_MS)
    assert left(rig) == 0


def test_a_watch_costs_no_reading_while_nothing_is_due(rig, monkeypatch):
    monkeypatch.setattr(sweeps.Sweeps, "run_slice", lambda *_: pytest.fail("a slice was read"))
    rig.run_for(SWEEP_MS)
