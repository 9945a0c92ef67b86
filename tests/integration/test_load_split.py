"""A database on real processes is split by load, spread and merged again."""

import asyncio

import pytest

import flaredb.aio
from flaredb.model.keys import decode_memcomparable
from flaredb.status.pd_http import Pd
from tests.integration.busy_stores import KEYS, busy_cluster, read_until_spread, regions_once
from tests.patience import HANG_S

pytestmark = [pytest.mark.process, pytest.mark.thorough]


@pytest.fixture
def address(tmp_path):
    with busy_cluster(tmp_path, 3) as cluster:
        yield cluster.plan.pd_address


async def test_reads_spread_and_their_regions_merge_without_the_scheduler(address):
    pd = Pd(address)
    pd.post("/config", {"split-merge-interval": "1s", "max-store-down-time": "10m"})
    regions = await read_until_spread(address)
    async with flaredb.aio.open(f"flaredb://{address}") as db:
        assert KEYS[50] < decode_memcomparable(bytes.fromhex(regions[1]["start_key"])) < KEYS[700]
        async with asyncio.timeout(HANG_S):
            while "placed by load" not in (why := pd.get(f"/why/region/{regions[0]['id']}")["why"]):
                await asyncio.sleep(0.2)
        assert "was last split because store" in why
        assert "and splits at" in why
        pd.delete("/schedulers/balance-hot-region-scheduler")
        await regions_once(pd, lambda regions: len(regions) == 1)
        assert await db.count(prefix=b"key-", timeout=HANG_S) == len(KEYS)
