"""Compression must not make a snapshot slower than its link."""

from itertools import cycle

import pytest

from flaredb.model.limits import MIB
from flaredb.server.peers.snapshot_limits import DeflateBudget
from tests.server.peers.test_snapshots import eventually
from tests.server.snapshot_rig import Source, snapshot_rig


@pytest.mark.parametrize(
    ("link_mib", "limit_mib", "cpu_s", "packed_mib", "deflated_share"),
    [
        pytest.param(100, 100, 0.025, 0.5, 0.1, id="costly rows on a fast link"),
        pytest.param(100, 0, 0.025, 0.5, 0.1, id="without a limit"),
        pytest.param(100, 100, 0.005, 0.2, 1, id="cheap rows"),
        pytest.param(4, 100, 0.025, 0.5, 1, id="a slow link"),
        pytest.param(15, 15, 0.025, 0.5, 1, id="a low limit"),
    ],
)
def test_what_is_deflated(link_mib, limit_mib, cpu_s, packed_mib, deflated_share):
    now_s, deflated, chunks = 0.0, 0, 10_000
    budget = DeflateBudget(limit_mib * MIB, lambda: now_s)
    for _ in range(chunks):
        if budget.allows():
            deflated += 1
            now_s += max(cpu_s, packed_mib / link_mib)
            budget.spend(cpu_s, int((1 - packed_mib) * MIB))
        else:
            now_s += 1 / link_mib
    assert deflated / chunks == pytest.approx(deflated_share, abs=0.05)


async def test_a_sender_keeps_to_the_budget(tmp_path, monkeypatch):
    turns, saved = cycle((True, False)), []
    monkeypatch.setattr(DeflateBudget, "allows", lambda _: next(turns))
    monkeypatch.setattr(DeflateBudget, "spend", lambda _, _cpu_s, saved_bytes: saved.append(round(saved_bytes / MIB)))
    chunks = [bytes([number]) * MIB for number in range(4)]
    async with snapshot_rig(tmp_path) as rig:
        rig.send(Source(chunks))
        await eventually(lambda: rig.outcomes)
        assert list(rig.received[0].file.chunks()) == chunks
        assert (rig.sent.bytes_sent // MIB, saved) == (2, [1, 1])
