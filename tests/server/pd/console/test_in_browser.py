"""The console in a real browser, on a real cluster."""

from __future__ import annotations

import asyncio
import signal
from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from flaredb import aio
from flaredb.testing import Cluster
from tests.patience import HANG_S
from tests.server.pd.console.browser import CHROMIUM, Browser, running_browser

pytestmark = [
    pytest.mark.process,
    pytest.mark.skipif(not CHROMIUM, reason="no Chromium: install Debian's chromium, or name another in $CHROMIUM"),
]

HOSTILE = "<img src=x>"
"""A key that would become an element if the page took keys for HTML."""


@pytest.fixture
async def cluster() -> AsyncIterator[Cluster]:
    """Three stores with two regions."""
    cluster = Cluster(stores=3, split_keys=[HOSTILE])
    await asyncio.to_thread(cluster.start)
    try:
        yield cluster
    finally:
        await asyncio.to_thread(cluster.close)


@pytest.fixture
async def page(cluster: Cluster, tmp_path: Path) -> AsyncIterator[Browser]:
    async with cluster.aio_connect() as db:
        await db.put_many({b"zebra %d" % number: b"" for number in range(100)})
    async with running_browser(tmp_path / "profile") as browser:
        await browser.look_like(1280, 900)
        await browser.open(f"http://{cluster.address}/")
        await browser.until("document.querySelector('#sentence').textContent.startsWith('Healthy')")
        await browser.until("document.querySelectorAll('#labels span').length == 2")
        yield browser
        assert browser.errors == []


@pytest.mark.thorough
async def test_the_page_says_that_it_is_out_of_date_while_pd_hangs(cluster: Cluster, page: Browser) -> None:
    (pd,) = cluster._pd_members(0)
    pd.child.send(signal.SIGSTOP)
    try:
        await page.until("document.querySelector('#verdict').innerText.includes('PD is late')")
        assert (await page.run("document.querySelector('#verdict').innerText")).startswith("Out of date since ")
        assert (await page.run("document.title")).startswith("out of date")
    finally:
        pd.child.send(signal.SIGCONT)
    await page.until("document.querySelector('#verdict').innerText.startsWith('Healthy')")
    await page.until("document.title.startsWith('FlareDB')")


@pytest.mark.thorough
async def test_the_busiest_client_is_named(page: Browser) -> None:
    async with aio.connect(await page.run("location.host")) as client, asyncio.timeout(HANG_S):
        while await page.run("document.querySelector('#clients td')?.textContent ?? ''") != "127.0.0.1":
            await client.get(b"zebra 1")


@pytest.mark.thorough
async def test_a_region_is_found_explained_and_split(page: Browser) -> None:
    assert await page.run("document.querySelectorAll('#stores tbody tr').length") == 3
    assert await page.run("document.querySelector('#labels span:last-child').textContent") == f"raw '{HOSTILE}'"
    assert await page.run("document.images.length") == 0
    assert await page.run("/^FlareDB .* cluster [0-9]+ at 127/.test(document.querySelector('h1').textContent)")

    await page.click("#asked")
    for key in "zebra":
        await page.press(key)
    await page.press("Enter")
    await page.until("document.querySelector('#chosen').textContent.includes('is healthy')")
    assert await page.run("document.querySelector('#chosen dd').textContent") == f"raw '{HOSTILE}'"

    await page.click("#chosen .buttons button:nth-child(1)")
    await page.until("document.querySelector('#question').open")
    await page.press("Escape")
    await page.until("!document.querySelector('#question').open")
    assert await page.run("document.querySelector('#said').hidden"), "an order was given without a yes"

    await page.click("#chosen .buttons button:nth-child(1)")
    await page.until("document.querySelector('#question').open")
    await page.click("#question .strong")
    await page.until("document.querySelectorAll('#labels span').length == 3")


@pytest.mark.thorough
async def test_the_keyboard_chooses_and_zooms(page: Browser) -> None:
    await page.run("document.querySelector('#map').focus()")
    await page.press("ArrowDown")
    await page.press("ArrowDown")
    await page.until("document.querySelector('#chosen h3')?.textContent.startsWith('Region')")
    await page.press("Enter")
    await page.until("document.querySelectorAll('#labels span').length == 1")
    assert "start=3c69" in await page.run("location.hash")
    await page.press("Escape")
    await page.until("document.querySelectorAll('#labels span').length == 2")


@pytest.mark.thorough
async def test_a_phone_has_room_for_everything(page: Browser) -> None:
    for dark in (False, True):
        await page.look_like(390, 844, phone=True, dark=dark)
        await page.until("innerWidth == 390")
        assert await page.run("document.documentElement.scrollWidth") == 390
    colour = await page.run("getComputedStyle(document.body).backgroundColor")
    assert colour == "rgb(20, 23, 27)"
