"""The console in a real browser, on a real cluster. The tests share both."""

import asyncio
import signal
from collections.abc import AsyncIterator, Iterator
from dataclasses import make_dataclass

import pytest
import pytest_asyncio

from flaredb import aio
from flaredb.testing import Cluster
from tests.patience import HANG_S
from tests.server.pd.console.browser import CHROMIUM, Browser, running_browser

pytestmark = [
    pytest.mark.process,
    pytest.mark.thorough,
    pytest.mark.asyncio(loop_scope="module"),
    pytest.mark.skipif(not CHROMIUM, reason="no Chromium: install Debian's chromium, or name another in $CHROMIUM"),
]

HOSTILE = "<img src=x>"
"""A key that would become an element if the page took keys for HTML."""

REGIONS = "document.querySelectorAll('#regions div').length"
IS_LOADED = "document.querySelector('#keys') && !document.querySelector('[aria-busy=true]')"


@pytest.fixture(scope="module")
def cluster() -> Iterator[Cluster]:
    """Three stores with two regions, of which the first is empty."""
    with Cluster(stores=3, split_keys=[HOSTILE]) as cluster:
        with cluster.connect(timeout=HANG_S) as raw:
            raw.put_many({b"zebra %d" % number: b"" for number in range(100)})
        yield cluster


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def browser(tmp_path_factory: pytest.TempPathFactory) -> AsyncIterator[Browser]:
    async with running_browser(tmp_path_factory.mktemp("profile")) as running:
        yield running


@pytest_asyncio.fixture(loop_scope="module")
async def page(cluster: Cluster, browser: Browser) -> AsyncIterator[Browser]:
    """The Cluster page."""
    await browser.look_like(1280, 900)
    await browser.open(f"http://{cluster.address}/")
    await browser.until(f"document.querySelector('#sentence')?.textContent.startsWith('Healthy') && {REGIONS} >= 2")
    yield browser
    await browser.call("Page.navigate", url="about:blank")
    errors, browser.errors = browser.errors, []
    assert errors == []


async def open_data(page: Browser, view: str) -> None:
    await page.open(f"{await page.run('location.origin')}/console/data.html#{view}")
    await page.until(IS_LOADED)


def text(selector: str) -> str:
    return f"document.querySelector('{selector}')?.innerText"


def texts(selector: str) -> str:
    return f"[...document.querySelectorAll('{selector}')].map(each => each.textContent)"


async def split_chosen(page: Browser) -> None:
    await page.click("#chosen .buttons button:nth-child(1)")
    await page.until("document.querySelector('#question').open")
    await page.click("#question .strong")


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


async def test_the_busiest_client_is_named(page: Browser) -> None:
    async with aio.connect(await page.run("location.host")) as client, asyncio.timeout(HANG_S):
        while await page.run("document.querySelector('#clients td')?.textContent ?? ''") != "127.0.0.1":
            await client.get(b"zebra 1")


async def test_a_region_is_found_explained_and_split(page: Browser) -> None:
    assert await page.run("document.querySelectorAll('#stores tbody tr').length") == 3
    assert f"raw '{HOSTILE}'" in await page.run(texts("#labels span"))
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
    assert not await page.run(text("#outcome")), "an order was given without a yes"

    await split_chosen(page)
    await page.until(f"/^Split region [0-9]+ – done/.test({text('#outcome')}) && {REGIONS} == 3")


async def test_a_split_that_fails_says_so_below_its_button(page: Browser) -> None:
    await page.run("document.querySelector('#map').focus()")
    await page.press("Home")
    await split_chosen(page)
    await page.until(
        f"/^Split region [0-9]+ – not done: there is nothing to split/.test({text('#chosen #outcome.bad')})"
    )


async def test_the_keyboard_chooses_and_zooms(page: Browser) -> None:
    await page.run("document.querySelector('#map').focus()")
    await page.press("ArrowDown")
    await page.press("ArrowDown")
    await page.until("document.querySelector('#chosen h3')?.textContent.startsWith('Region')")
    await page.press("Enter")
    await page.until(f"{REGIONS} == 1")
    assert "start=" in await page.run("location.hash")
    await page.press("Escape")
    await page.until(f"{REGIONS} >= 2")


async def test_what_is_wrong_in_an_address_is_left_out(page: Browser) -> None:
    await page.run("location.hash = 'measure=foo&start=x&until=y&minutes=360'")
    await page.until(f"{texts('[aria-pressed=true]')}.join() == 'Reads,6 h'")


async def test_one_leader_is_no_plural(page: Browser) -> None:
    await page.run("document.querySelector('#map').focus()")
    await page.press("Home")
    await page.click("#chosen .buttons button:nth-child(2)")
    await page.until("document.querySelector('#question').open")
    await page.click("#question .strong")
    await page.until(f"/^Move the leader of region [0-9]+ – done/.test({text('#outcome')})")
    row = "[...document.querySelectorAll('#stores tbody tr')].find(row => row.cells[3].textContent == '1')"
    await page.until(f"{row}?.querySelector('button').click() || / and 1 leader[.;]/.test({text('#said')})")


async def test_a_phone_has_room_for_everything(page: Browser) -> None:
    for dark in (False, True):
        await page.look_like(390, 844, phone=True, dark=dark)
        await page.until("innerWidth == 390")
        assert await page.run("document.documentElement.scrollWidth") == 390
    colour = await page.run("getComputedStyle(document.body).backgroundColor")
    assert colour == "rgb(20, 23, 27)"


async def test_the_largest_prefix_is_first_and_a_phone_begins_with_the_keys(cluster: Cluster, page: Browser) -> None:
    async with aio.open(cluster.url, timeout=HANG_S) as db:
        await db.put_many({b"size/%03d/a" % number: b"x" for number in range(160)})
        await db.put_many({b"size/070/b": bytes(1000), f"size/{HOSTILE}/a".encode(): bytes(9000)})
    await page.look_like(390, 844, phone=True)
    await open_data(page, "prefix=size/")
    assert await page.run(text("#sizes tbody a")) == "size/070/"
    assert "largest of the first" in await page.run(text("#partial"))
    assert await page.run("document.querySelector('#keys tbody a').getBoundingClientRect().bottom") < 844 / 2
    await page.click("#more")
    await page.until(f"{text('#partial')}.includes('all 161 prefixes')")
    assert (await page.run(texts("#sizes tbody a")))[:3] == [f"size/{HOSTILE}/", "size/070/", "size/000/"]


async def test_a_text_is_found_exactly_and_so_is_null(cluster: Cluster, page: Browser) -> None:
    person = make_dataclass("Person", [("id", str), ("town", str | None)])
    async with aio.open(cluster.url, timeout=HANG_S) as db:
        table = db.table("people", person, key="id", indexes={"town": "town"})
        await table.put_many([person("1", "null"), person("10", None), person("11", "nullah"), person("2", "")])
    await open_data(page, "prefix=b''%2B('table', 'people', 'row')")
    for index, typed, ids in [
        ("", "1", ["1", "10", "11"]),
        ("", '"1"', ["1"]),
        ("town", "null", ["10"]),
        ("town", '"null"', ["1"]),
        ("town", '""', ["2"]),
    ]:
        await page.run(f"document.querySelector('#index').value = '{index}'")
        await page.run("document.querySelector('#fields input').select()")
        for key in (*typed, "Enter"):
            await page.press(key)
        await page.until(IS_LOADED)
        assert await page.run(texts("#keys tbody a")) == ids, typed


async def test_a_text_is_listed_as_text_and_a_closed_value_stays_closed(cluster: Cluster, page: Browser) -> None:
    async with aio.open(cluster.url, timeout=HANG_S) as db:
        await db.put_many({b"note/1": "café\n<b>".encode(), b"note/2": b"-5", b"note/3": b"\xff" * 20_000})
    await open_data(page, "prefix=none")
    await page.run("location.hash = 'prefix=note/'")
    await page.until(f"{text('#keys tbody a')} == 'note/1'")
    assert await page.run(texts("#keys td:nth-child(2)")) == ["café\\n<b>", "-5", "b'" + "\\xff" * 160 + "'…"]
    await page.click("#keys tr:nth-child(3) a")
    await page.until(f"{text('#value-facts')}.includes('part 1') && {IS_LOADED}")
    await page.click("#value .pager a:last-child")
    await page.until(f"{text('#value-facts')}.includes('part 2')")
    await page.click("#form [value=text]")
    await page.until(f"{text('#form [aria-pressed=true]')} == 'Text'")
    await page.click("#close")
    await page.until("!location.hash.includes('key=')")
    await page.run("history.back()")
    await page.until("!location.hash.endsWith('note/') && !location.hash.endsWith('note%2F')")
    assert await page.run("[location.hash, document.querySelector('#value').open]") == ["#prefix=none", False]


async def test_an_unavailable_cluster_is_named_and_a_phone_shows_its_stores(cluster: Cluster, page: Browser) -> None:
    addresses = zip(*[await page.run(texts(f"#stores td:nth-child({at})")) for at in (1, 2)], strict=True)
    address = dict(addresses)[str(cluster.store_id(1))]
    await page.look_like(390, 844, phone=True)
    for number in (1, 2):
        cluster.kill(number)
    try:
        await page.open(f"http://{cluster.address}/console/data.html")
        await page.until("document.querySelector('#keys')")
        assert "Loading" in await page.run("getComputedStyle(document.querySelector('#keys h2'), '::after').content")
        await page.until(f"{text('#problem')}.startsWith('Unavailable') && {IS_LOADED}")
        await page.click("#problem a")
        await page.until(f"{text('#stores')}?.includes('{address}')")
        assert await page.run("document.querySelector('#stores').offsetWidth") <= 390
    finally:
        page.errors = [error for error in page.errors if "status of 503" not in error]
        for number in (1, 2):
            await asyncio.to_thread(cluster.restart, number)
