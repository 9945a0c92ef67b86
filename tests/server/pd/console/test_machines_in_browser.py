"""The console's page with 48 stores, whose data is made up."""

import json
from contextlib import asynccontextmanager

import pytest
from aiohttp import web
from aiohttp.test_utils import TestServer

from flaredb.server.pd.console.key_space import key_space
from flaredb.server.pd.console.pages import file_routes
from flaredb.status.json_view import json_of_view
from tests.cli.top.test_frame import view
from tests.server.pd.console.browser import CHROMIUM, running_browser
from tests.server.pd.console.test_key_space import record
from tests.status.test_machines import M2, RATES, changed, many

pytestmark = [pytest.mark.process, pytest.mark.thorough, pytest.mark.skipif(not CHROMIUM, reason="no Chromium")]

NAME = "<img src=x>" + "x" * 300


@asynccontextmanager
async def console_of(directory, pages):
    async def data(request):
        return web.json_response(pages.get(request.path.rpartition("/")[2], []))

    app = web.Application()
    app.add_routes([*file_routes(), web.get("/{path:.+}", data)])
    async with TestServer(app) as server, running_browser(directory) as page:
        await page.look_like(1280, 900)
        await page.open(str(server.make_url("/console/")))
        await page.until("document.querySelector('#heads span') && document.querySelector('#labels span')")
        yield page
        assert page.errors == []


async def texts(page, selector):
    return await page.run(f"[...document.querySelectorAll({json.dumps(selector)})].map(each => each.textContent)")


@pytest.mark.parametrize("text", ["It is as short.", "It takes many more lines. " * 20], ids=["short", "long"])
async def test_a_click_on_an_order_survives_an_update_of_its_region(tmp_path, text):
    keys = await key_space([record(number, 5) for number in (1, 2, 3)], [(b"", [60.0])], 1)
    keys |= {"until_s": 120, "since_s": 60}
    pages = {"overview": json_of_view(view(many(), rates=RATES)), "keys": keys, "why": {"text": "Because."}}
    async with console_of(tmp_path, pages) as page:
        await page.run("document.querySelector('#map').focus()")
        await page.press("Home")
        await page.until("document.querySelector('#chosen').textContent.includes('Because.')")
        x, y = await page.middle_of("#chosen .buttons button")
        await page.mouse("mousePressed", x, y)
        pages["why"] = {"text": text}
        await page.run("(now => Date.now = () => now() + 10_000)(Date.now), 0")  # so that the explanation is old
        await page.until(f"document.querySelector('#chosen').textContent.includes('{text}')")
        await page.mouse("mouseReleased", x, y)
        assert await texts(page, ".command") == ["flaredb ctl region split 2"]


async def test_stores_are_grouped_by_machine(tmp_path):
    overview = json_of_view(view(changed(many(), M2, state="Down", host=NAME), rates=RATES))
    parts = [b"", *(b"%02d" % part for part in range(5, 85, 5))]
    history = [(b"%05d%s" % (region, part), [60.0]) for region in (1, 2, 3) for part in parts]
    keys = await key_space([record(number, 5) for number in (1, 2, 3)], history, 1) | {"until_s": 120, "since_s": 60}
    async with console_of(tmp_path, {"overview": overview, "keys": keys, "why": {"text": "Because."}}) as page:
        assert await texts(page, "#stores td:first-child") == [NAME, "m0", "m1", "m3", "47"]
        assert await texts(page, "#heads span") == [NAME, "m0", "m1", "m3"]
        tops = "[...document.querySelectorAll('#regions .bounded')].map(each => [each.textContent, each.offsetTop])"
        top, height = await page.run("(heat => [heat.offsetTop, heat.clientHeight])(document.querySelector('#heat'))")
        assert len(keys["rows"]) == 51
        assert await page.run(tops) == [["2", top], ["3", top + height / 3], ["4", top + 2 * height / 3]]
        assert {"raw '00001'", "raw '00002'", "raw '00003'"} <= set(await texts(page, "#labels span"))
        assert await texts(page, "#highest") == ["1 row read/s"]
        await page.click(".machine button")
        assert (await texts(page, "#stores td:first-child"))[1:13] == [str(n) for n in M2]
        await page.press("Enter")
        assert len(await texts(page, "#stores tbody tr")) == 5

        await page.run("document.querySelector('#map').focus()")
        await page.press("ArrowDown")
        await page.until("document.querySelector('#chosen').textContent.includes('Because.')")
        facts = dict(zip(await texts(page, "#chosen dt"), await texts(page, "#chosen dd"), strict=True))
        assert (facts["To"], facts["Selected part"]) == ("raw '00002'", "raw '00001' – raw '0000105'")
        assert facts["Store 1"] == "leader, on m1"
        await page.click("#chosen .buttons button:nth-child(3)")
        assert await texts(page, ".command") == ["flaredb ctl operator add transfer-peer 2 1 4"]
        await page.press("Escape")

        await page.look_like(390, 844, phone=True)
        await page.until("document.documentElement.scrollWidth == 390")

        del overview["machines"]  # as from a leader of the last release
        await page.until("document.querySelectorAll('#stores tbody tr').length == 48")
