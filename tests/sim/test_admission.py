"""Runs whose requests pass the rights check, client limits and fair scheduling."""

from dataclasses import replace
from unittest.mock import patch

import pytest

from flaredb.server.rights import guard
from flaredb.server.turns.gate import Gate
from flaredb.server.turns.limiter import Limiter
from flaredb.sim.options import draw
from flaredb.sim.run import run


def admitting(seed):
    options = replace(draw(seed, 6), admission=True, splits_min=0, moves_min=0)
    options.faults.upgrade_ms = 0
    options.workload = replace(options.workload, transactional=4, client_deaths=0.2)
    return replace(options, sickness=0, full_disks=False, zone_outage=False, uneven_disks=False, damaged_disks=False)


def test_ordinary_seeds_have_it():
    assert 15 <= sum(draw(seed).admission for seed in range(5_000, 5_100)) <= 30


@pytest.mark.thorough
def test_requests_take_turns_wait_for_limits_and_meet_sealed_locks():
    """A run may miss one of them by chance."""

    def counted(owner, name):
        return patch.object(owner, name, autospec=True, side_effect=getattr(owner, name))

    with counted(Gate, "_queue") as turns, counted(Limiter, "_wake") as waits, counted(guard, "_as_answer") as seals:
        for seed in range(1, 12):
            report = run(admitting(seed))
            assert not report.failure, report.where
            if turns.called and waits.called and seals.called:
                return
    pytest.fail(f"calls: {turns.call_count}, {waits.call_count}, {seals.call_count}")


@pytest.mark.thorough
def test_a_missing_rights_check_is_found(monkeypatch):
    monkeypatch.setattr(guard, "check", lambda _command, _access: None)
    assert any("without the right" in run(admitting(seed)).failure for seed in range(1, 12))
