"""A transfer ends when it stalls or is no longer needed, and not because it is slow."""

import asyncio
from dataclasses import replace
from random import Random

import pytest

from flaredb.model.limits import MIB
from flaredb.server.peers.snapshot_limits import SnapshotLimits
from flaredb.server.peers.snapshot_receiver import ATTEMPTS_MAX
from tests.server.peers.test_snapshots import eventually
from tests.server.snapshot_rig import Source, snapshot_envelope, snapshot_rig

pytestmark = pytest.mark.thorough

CHUNK = Random(1).randbytes(MIB)
QUICK = SnapshotLimits(check_interval_ms=10, resume_pause_ms=10)
CRAWLING = replace(QUICK, bytes_per_second=1_000)


async def test_a_chunk_may_take_longer_than_any_timeout(tmp_path):
    fast = replace(QUICK, stall_timeout_ms=2_000, former_leader_timeout_ms=2_000)
    slow = replace(fast, bytes_per_second=MIB // 3)

    async def transfer(name, receiving, sending):
        async with snapshot_rig(tmp_path / name, receiving, sending) as rig:
            rig.send(Source([CHUNK]))
            await eventually(lambda: rig.outcomes)
            assert (rig.outcomes, rig.got.receive_failed, rig.sent.bytes_sent // MIB) == ([True], 0, 1)

    await asyncio.gather(transfer("slow receiver", slow, fast), transfer("slow sender", fast, slow))


@pytest.mark.parametrize("state", ["slow sender", "slow receiver", "dead receiver"])
async def test_transfers_that_are_no_longer_needed_stop_at_both_ends(tmp_path, state):
    receiving, sending = (QUICK, CRAWLING) if state == "slow sender" else (CRAWLING, QUICK)
    async with snapshot_rig(tmp_path, receiving, replace(sending, sending_max=1)) as rig:
        running, queued = (rig.send(Source([CHUNK] * 60), snapshot_envelope(region)) for region in (10, 20))
        await eventually(lambda: rig.sent.bytes_sent > (0 if state == "slow sender" else 6 * MIB))
        if state == "dead receiver":
            await rig.server.stop()
        rig.why_abort = "its replica was removed"
        await eventually(lambda: not rig.sender.count and not rig.receiver.count)
        assert (rig.outcomes, running.closed, queued.closed, rig.received) == ([False, False], 1, 1, [])


async def test_a_copy_that_keeps_starting_over_does_not_count_as_advancing(tmp_path):
    async with snapshot_rig(tmp_path, QUICK, CRAWLING) as rig:
        counts = []
        for _ in range(ATTEMPTS_MAX + 1):
            rig.why_abort, rig.sent.bytes_sent = None, 0
            rig.send(Source([CHUNK]))
            await eventually(lambda: rig.sent.bytes_sent)
            counts.append(rig.receiver.advancing_count)
            rig.why_abort = "it starts over"
            await eventually(lambda: not rig.sender.count and not rig.receiver.count)
        assert counts == [1] * ATTEMPTS_MAX + [0]
