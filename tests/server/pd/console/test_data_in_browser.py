"""The data browser in a real browser."""

import asyncio
import json
from collections.abc import AsyncIterator
from pathlib import Path

import pytest
from aiohttp import web

from flaredb import aio
from flaredb.testing import Cluster
from tests.client.tables.issues import declare, issue
from tests.patience import HANG_S
from tests.server.pd.console.browser import CHROMIUM, Browser, running_browser
from tests.server.pd.console.standalone import running_console
from tests.server.rights.rig import running as running_cluster

pytestmark = [
    pytest.mark.process,
    pytest.mark.thorough,
    pytest.mark.skipif(not CHROMIUM, reason="no Chromium: install Debian's chromium, or name another in $CHROMIUM"),
]

MARKUP = "<img src=x onerror=alert(1)>#&key=%41+"
KEYS = "[...document.querySelectorAll('#keys tbody a')].map(link => link.textContent)"
VALUE = "document.querySelector('#value pre').textContent"


@pytest.fixture
async def browser(tmp_path: Path) -> AsyncIterator[Browser]:
    async with running_browser(tmp_path / "profile") as running:
        await running.look_like(1280, 900)
        yield running


async def tab_to(page: Browser, text: str) -> None:
    """Press Tab until something with this text has the focus, and then Enter."""
    for _ in range(200):
        await page.press("Tab")
        if await page.run("document.activeElement.textContent") == text:
            return await page.press("Enter")
    raise AssertionError(f"the keyboard does not reach {text}")


async def test_a_directory_is_browsed_with_the_keyboard(browser: Browser, tmp_path: Path) -> None:
    async with aio.open(tmp_path / "shop", timeout=HANG_S) as db, running_console(tmp_path / "shop") as console:
        await db.put_many({b"stock/%03d" % number: b"5" for number in range(120)})
        await db.put(MARKUP.encode(), f'{{"id":12345678901234567890123,"a":"{MARKUP}\u202e"}}'.encode())
        await db.put("a\u202e".encode() + b"\xff" * 8000, b"x" * (8 * 1024 * 1024))
        await db.put("b/שלום/1".encode(), b"")
        await browser.open(console.link)
        await browser.until(f"{KEYS}.length == 50")
        assert await browser.run("location.hash + document.cookie") == ""
        assert (await browser.run(KEYS))[0] == MARKUP
        assert await browser.run("document.querySelector('#keys bdi').textContent") == "שלום"

        await tab_to(browser, MARKUP)
        await browser.until(VALUE)
        assert await browser.run(VALUE) == f'{{\n  "id": 12345678901234567890123,\n  "a": "{MARKUP}\\u202e"\n}}'
        assert await browser.run("document.images.length") == 0
        assert "\u202e" not in await browser.run("document.body.textContent")
        await tab_to(browser, "Hex")
        await browser.until(f"{VALUE}.startsWith('000000  7b 22')")
        await browser.run("document.body.isOld = true")
        await browser.call("Page.reload")
        await browser.until(f"!document.body?.isOld && document.querySelector('#value pre') && {VALUE}.includes('7b')")
        await browser.press("Escape")
        await browser.until(f"!location.hash.includes('key=') && {KEYS}.length")

        await browser.run("document.querySelectorAll('#keys tbody a')[1].click()")
        await browser.until("document.querySelector('#value-facts').textContent.includes('part 1 of 512')")
        await browser.look_like(390, 844, phone=True, dark=True)
        await browser.until("innerWidth == 390")
        assert await browser.run("document.documentElement.scrollWidth") == 390
        await browser.press("Escape")
        await browser.until("!location.hash.includes('key=') && document.querySelector('#sizes tbody a')")

        await tab_to(browser, "stock/")
        await browser.until(f"{KEYS}[0] == 'stock/000'")
        await tab_to(browser, "Last")
        await browser.until(f"{KEYS}[0] == 'stock/070'")
        await browser.run("history.back()")
        await browser.until(f"{KEYS}[0] == 'stock/000'")
        await browser.until("document.querySelector('#total').textContent.startsWith('About 120 keys')")
        await tab_to(browser, "Count keys exactly")
        await browser.until("document.querySelector('#total').textContent.startsWith('Exactly 120 keys, about ')")

        await declare(db).put_many([issue(1, slug=MARKUP), issue(2, slug=None)])
        await tab_to(browser, "All keys")
        await browser.until("document.querySelector('#tables a')")
        await tab_to(browser, "issues")
        await browser.until("document.querySelector('#keys th')?.textContent == 'project'")
        slugs = "[...document.querySelectorAll('#keys td:nth-child(3)')].map(cell => cell.textContent)"
        assert await browser.run(slugs) == [MARKUP, "null"]
        assert await browser.run("[document.images.length, document.documentElement.scrollWidth]") == [0, 390]
        await browser.until("document.querySelector('#tables [aria-current=true]')?.textContent == 'issues'")
        await browser.click("#fields input")
        for key in (*"web", "Tab", "2", "Enter"):
            await browser.press(key)
        await browser.until(f"{slugs}.join() == 'null'")

        await tab_to(browser, "Data")
        await browser.until(f"{slugs}.length == 2 && document.querySelector('#keys h2').textContent == 'Table issues'")

        await tab_to(browser, "Cluster")
        await browser.until("document.querySelector('#stores tbody button')")
        await browser.click("#stores tbody button:last-child")
        await browser.until("document.querySelector('#question').open")
        assert await browser.run("document.querySelector('#question .strong').hidden")
        assert browser.errors == []


async def test_pd_shows_data_to_its_page_and_to_no_other(browser: Browser) -> None:
    async def other_page(_request: web.Request) -> web.Response:
        return web.Response(text="<p>another site</p>", content_type="text/html")

    app = web.Application()
    app.router.add_get("/", other_page)
    other = web.AppRunner(app)
    await other.setup()
    try:
        await web.TCPSite(other, "127.0.0.1", 0).start()
        with Cluster(stores=1) as cluster:
            async with cluster.aio_connect(timeout=HANG_S) as raw:
                await raw.put(b"zebra", b"secret")
            await browser.open(f"http://{cluster.address}/console/data.html")
            await browser.until("document.querySelector('#keys .note a')")
            await browser.click("#keys .note a")
            await browser.until(f"{KEYS}[0] == 'zebra'")
            await browser.click("#prefix")
            for key in (*"hex:0", "Enter"):
                await browser.press(key)
            await browser.until("document.querySelector('#problem').textContent.includes('hexadecimal digits')")

            await browser.open(f"http://127.0.0.1:{other.addresses[0][1]}/")
            await browser.until("document.body?.textContent == 'another site'")
            console = f"http://{cluster.address}/console/"
            for mode in ("cors", "no-cors"):
                options = {"method": "POST", "mode": mode, "headers": {"Content-Type": "application/json"}}
                request = f"fetch('{console}browse', {json.dumps(options | {'body': json.dumps({'show': 'keys'})})})"
                assert await browser.run(f"{request}.then(response => response.text(), () => '')") == ""
            await browser.run(
                "new Promise(onload => document.body.append("
                f"Object.assign(document.createElement('iframe'), {{src: '{console}data.html', onload}})))"
            )
            (frame,) = (await browser.call("Page.getFrameTree"))["frameTree"]["childFrames"]
            assert "unreachableUrl" in frame["frame"]
    finally:
        await other.cleanup()


async def test_a_confined_client_is_led_to_its_grants(browser: Browser, tmp_path: Path) -> None:
    with running_cluster(tmp_path) as rig:
        for words in (("grant", "shop", "--prefix", MARKUP, "--write"), ("enable",)):
            await asyncio.to_thread(rig.rights, *words)
        async with aio.open(rig.url("shop"), timeout=HANG_S) as db, running_console(rig.url("shop")) as console:
            await db.put(f"{MARKUP}1".encode(), b"")
            await browser.open(console.link)
            await browser.until("document.querySelector('#grants a')")
            shown = await browser.run("document.querySelector('#grants').textContent")
            assert shown == f"Granted to shop: {MARKUP} (read, write)"
            await tab_to(browser, MARKUP)
            await browser.until(f"{KEYS}.length == 1")
