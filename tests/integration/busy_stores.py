"""Real stores that count as fully busy, and reads that make PD spread their load."""

import asyncio
import contextlib
import os
from random import Random

import pytest

import flaredb.aio
from flaredb.local.cluster import LocalCluster
from flaredb.local.plan import private_plan
from flaredb.local.ports import PortPicker
from flaredb.local.processes import Processes
from flaredb.status.pd_http import Pd
from tests.integration.cluster import CALM
from tests.patience import HANG_S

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


@contextlib.contextmanager
def busy_cluster(directory, stores):
    """The data goes into ``directory / "cluster"``."""
    (data := directory / "cluster").mkdir(parents=True)
    (directory / "sitecustomize.py").write_text(OWN_CORES)
    with pytest.MonkeyPatch.context() as patch, Processes(data, forks=False) as processes:
        patch.setenv("PYTHONPATH", str(directory), prepend=os.pathsep)
        cluster = LocalCluster(data, private_plan(stores, (), PortPicker()), processes, CALM)
        cluster.start()
        cluster.wait_serving(HANG_S)
        yield cluster


async def regions_once(pd, condition):
    async with asyncio.timeout(3 * HANG_S):
        while not condition(regions := (await asyncio.to_thread(pd.get, "/regions"))["regions"]):
            await asyncio.sleep(0.2)
    return sorted(regions, key=lambda region: region["start_key"])


async def read_until_spread(address):
    """Write KEYS, and read them until several stores lead their regions, which are returned."""
    rng, is_over = Random(1), False

    async def read():
        while not is_over:
            keys = rng.choices(KEYS, k=64)
            assert await asyncio.gather(*(db.get(key, timeout=HANG_S) for key in keys)) == keys

    async with flaredb.aio.open(f"flaredb://{address}") as db, asyncio.TaskGroup() as tasks:
        await db.put_many({key: key for key in KEYS}, timeout=HANG_S)
        tasks.create_task(read())
        regions = await regions_once(
            Pd(address), lambda all: len({one["leader"].get("store_id") for one in all} - {None}) > 1
        )
        is_over = True
    return regions
