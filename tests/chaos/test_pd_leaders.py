"""A database keeps its promises while PD's leader changes, which is quicker than the restart of an arena's only PD."""

import contextlib
import os
import signal
import time

import pytest

from flaredb.local.waiting import pause
from tests.chaos.arena import WORKLOADS
from tests.chaos.load import SPLIT_KEYS
from tests.chaos.workload import Setting, await_progress
from tests.integration.cluster import Cluster
from tests.patience import HANG_S

pytestmark = pytest.mark.process


@pytest.mark.parametrize(
    "seconds",
    [
        pytest.param(0, marks=pytest.mark.thorough),
        pytest.param(float(os.environ.get("FLAREDB_SOAK_SECONDS", "60")) / 4, marks=pytest.mark.soak),
    ],
)
def test_leaders_are_killed_and_paused(tmp_path, seconds):
    with Cluster(tmp_path, 1, SPLIT_KEYS, pds=3) as cluster, contextlib.ExitStack() as stack:
        workloads = [
            stack.enter_context(kind(Setting(cluster.pd_address, 1, pace_s=0.1 if seconds else 0.4)))
            for kind in WORKLOADS
        ]
        end_s, changes = time.monotonic() + seconds, 0
        while changes < 3 or time.monotonic() < end_s:
            await_progress(workloads, HANG_S)
            changes += 1
            leader = cluster.pd_leader()
            if changes % 3:
                leader.kill()
                leader.start()
                leader.wait_ready(HANG_S)
            else:
                leader.send(signal.SIGSTOP)
                pause(3.0)
                leader.send(signal.SIGCONT)
        await_progress(workloads, HANG_S)
        for workload in workloads:
            workload.finish()
