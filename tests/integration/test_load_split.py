"""A database on real processes is split by load, spread and merged again."""

from __future__ import annotations

import asyncio
import os
from random import Random

import pytest

import flaredb.aio
from flaredb.local.cluster import LocalCluster
from flaredb.local.plan import private_plan
from flaredb.local.ports import PortPicker
from flaredb.local.processes import Processes
from flaredb.model.keys import decode_memcomparable
from flaredb.status.pd_http import Pd
from tests.integration.cluster import CALM
from tests.patience import HANG_S

pytestmark = [pytest.mark.process, pytest.mark.thorough]
KEYS = [b"key-%04d" % number for number in range(1_000)]
OWN_CORES = """
import os
from flaredb.model.cpu_load import CpuLoad
from flaredb.store.placement import load
load.WORK_SECONDS_MAX = 1
end_period = load.LoadWindow.end_period
def pretend(self, measured, seconds):
    assert 0 <= measured.load <= 1 and measured.idle_cores + measured.used_cores > 0
    share = 1.0 if len(self.sampler._samples) > 10 else 0.05
    return end_period(self, CpuLoad(share, 3, 1, os.getpid()), seconds)
load.LoadWindow.end_period = pretend
"""
"""A test cannot give each store a core, nor fill it. So a store counts as full whenever it has requests."""


@pytest.fixture
def address(tmp_path, monkeypatch):
    (tmp_path / "sitecustomize.py").write_text(OWN_CORES)
    monkeypatch.setenv("PYTHONPATH", str(tmp_path), prepend=os.pathsep)
    with Processes(tmp_path, forks=False) as processes:
        cluster = LocalCluster(tmp_path, private_plan(3, (), PortPicker()), processes, CALM)
        cluster.start()
        cluster.wait_serving(HANG_S)
        yield cluster.plan.pd_address


async def regions_once(pd, condition):
    async with asyncio.timeout(3 * HANG_S):
        while not condition(regions := (await asyncio.to_thread(pd.get, "/regions"))["regions"]):
            await asyncio.sleep(0.2)
    return sorted(regions, key=lambda region: region["start_key"])


async def test_reads_spread_and_their_regions_merge_without_the_scheduler(address):
    pd, rng, is_over = Pd(address), Random(1), False
    pd.post("/config", {"split-merge-interval": "1s", "max-store-down-time": "10m"})

    async def read():
        while not is_over:
            keys = rng.choices(KEYS, k=64)
            assert await asyncio.gather(*(db.get(key, timeout=HANG_S) for key in keys)) == keys

    async with flaredb.aio.open(f"flaredb://{address}") as db:
        await db.put_many({key: key for key in KEYS}, timeout=HANG_S)
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(read())
            regions = await regions_once(
                pd, lambda all: len({one["leader"].get("store_id") for one in all} - {None}) > 1
            )
            is_over = True
        assert KEYS[50] < decode_memcomparable(bytes.fromhex(regions[1]["start_key"])) < KEYS[700]
        async with asyncio.timeout(HANG_S):
            while "placed by load" not in (why := pd.get(f"/why/region/{regions[0]['id']}")["why"]):
                await asyncio.sleep(0.2)
        assert "was last split because store" in why
        assert "and splits at" in why
        pd.delete("/schedulers/balance-hot-region-scheduler")
        await regions_once(pd, lambda regions: len(regions) == 1)
        assert await db.count(prefix=b"key-", timeout=HANG_S) == len(KEYS)
