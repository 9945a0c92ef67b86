"""The console of a real cluster whose keys are all in one region."""

import asyncio
import json
import urllib.request
from random import Random

import pytest

import flaredb
from flaredb import aio
from flaredb.local.waiting import wait_until
from flaredb.testing import Cluster
from tests.cli.rig import run
from tests.patience import HANG_S
from tests.server.pd.console.browser import CHROMIUM, running_browser

pytestmark = [pytest.mark.process, pytest.mark.thorough]


@pytest.fixture
def cluster():
    with Cluster(1) as cluster:
        yield cluster


def data(cluster, name):
    with urllib.request.urlopen(f"http://{cluster.address}/console/data/{name}", timeout=HANG_S) as answer:
        return json.load(answer)


def test_slow_requests_name_their_keys(cluster):
    with flaredb.open(cluster.url, timeout=HANG_S) as db, cluster.connect(timeout=HANG_S) as raw:

        def are_named():
            db.put(b"users/7", bytes(1 << 16))
            raw.put(b"logs/1", bytes(1 << 16))
            return {"users/7", "raw 'logs/1'"} <= {call["key"] for call in data(cluster, "slow")}

        assert wait_until(are_named, HANG_S)


def test_a_bound_is_located_as_it_is_shown(cluster):
    region = str(data(cluster, "keys")["rows"][0]["first_id"])
    assert run("ctl", "region", "split", region, "--keys", "row/z", "--wait", "--db", cluster.url).code == 0
    last = data(cluster, "keys")["rows"][-1]
    assert (last["start"], data(cluster, "why?key=row/z")["region_id"]) == ("row/z", last["first_id"])


@pytest.mark.nightly
@pytest.mark.skipif(not CHROMIUM, reason="no Chromium")
async def test_a_hot_key_has_a_row_of_its_own(cluster, tmp_path):
    """It takes up to two minutes: one for the leader's report, and one for its column."""
    rng = Random(1)
    async with aio.open(cluster.url, timeout=HANG_S) as db, asyncio.timeout(HANG_S):
        await db.put_many({b"users/%03d" % number: b"x" for number in range(1_000)})
        while len(rows := data(cluster, "keys")["rows"]) < 5:
            for _ in range(10):
                await db.get(b"users/%03d" % rng.choice((500, rng.randrange(1_000))))
            await asyncio.sleep(0.2)
    assert max(rows, key=lambda row: sum(row["heat"]))["start"] == "users/500"
    async with running_browser(tmp_path / "profile") as page:
        await page.look_like(1280, 1100)
        await page.open(f"http://{cluster.address}/")
        await page.until("document.querySelectorAll('#labels span').length >= 5")
        await page.until("document.querySelector('#slow').textContent.includes('users/')")
        await page.run("document.querySelector('#asked').value = 'users/500'")
        await page.click("#asked")
        await page.press("Enter")
        await page.until("document.querySelector('#chosen').textContent.includes('Selected partusers/500 ')")
        assert page.errors == []
