"""The site works in a browser when it is opened as a file, as `make site` says."""

import json
import subprocess
import sys
from collections.abc import AsyncIterator
from pathlib import Path
from urllib.parse import unquote, urldefrag

import pytest

from tests.server.pd.console.browser import CHROMIUM, Browser, running_browser
from tests.tidy.sources import ROOT

needs_chromium = pytest.mark.skipif(not CHROMIUM, reason="no Chromium: install Debian's chromium, or set $CHROMIUM")

READ_PAGE = """((text, url) => {
    const page = new DOMParser().parseFromString(text, "text/html");
    const all = (selector, value) => [...page.querySelectorAll(selector)].map(value);
    const target = (item) => new URL(item.getAttribute("href") ?? item.getAttribute("src"), url).href;
    return [[...new Set(all("a[href]", target))], all("[src], link", target), all("[id]", (item) => item.id)];
})"""
"""The links of a page, the files that it loads, and its anchors. Showing every page would take minutes."""


@pytest.fixture(scope="module")
def site(tmp_path_factory: pytest.TempPathFactory) -> Path:
    folder = tmp_path_factory.mktemp("site").resolve()
    done = subprocess.run([sys.executable, ROOT / "scripts" / "build_site.py", folder], capture_output=True, text=True)
    assert done.returncode == 0, done.stdout + done.stderr
    return folder


@pytest.fixture
async def browser(site: Path, tmp_path: Path) -> AsyncIterator[Browser]:
    async with running_browser(tmp_path / "profile") as browser:
        await browser.look_like(1280, 900)
        await browser.open((site / "index.html").as_uri())
        yield browser
        assert browser.errors == []


async def arrive(browser: Browser, page: str) -> None:
    await browser.until(f"location.pathname.endsWith('/{page}') && document.readyState == 'complete'")


async def follow(browser: Browser, page: str) -> str:
    """Click the first link to a page in the text, and return that page's text."""
    link = f"[...document.querySelectorAll('.document a, pre a')].find(a => a.pathname.endsWith('/{page}'))"
    await browser.run(f"{link}.click()")
    await arrive(browser, page)
    return await browser.run("document.body.innerText")


@needs_chromium
@pytest.mark.thorough
async def test_every_link_leads_to_a_page_and_nothing_is_loaded_from_outside(site: Path, browser: Browser) -> None:
    def file_of(url: str) -> Path:
        assert url.startswith(f"{site.as_uri()}/"), url
        return Path(unquote(url.removeprefix("file://")))

    anchors: dict[str, list[str]] = {}
    links = {(site / "index.html").as_uri()}
    while unread := {urldefrag(link).url for link in links} - anchors.keys():
        for url in unread:
            assert url.endswith((".html", ".svg", ".png")), f"a browser would list or download {url}"
            text = file_of(url).read_text(encoding="utf-8") if url.endswith(".html") else ""
            targets, loaded, anchors[url] = await browser.run(f"{READ_PAGE}({json.dumps(text)}, {json.dumps(url)})")
            assert all(file_of(each).is_file() for each in (url, *loaded)), url
            links.update(target for target in targets if target.startswith("file:"))
    assert not [(url, anchor) for url, anchor in map(urldefrag, links) if anchor and anchor not in anchors[url]]
    assert {(site / path).as_uri() for path in ("deploy/systemd/install.sh.html", "tests/pd.html")} <= anchors.keys()


@needs_chromium
@pytest.mark.thorough
async def test_a_reader_clicks_through_to_the_code(site: Path, browser: Browser) -> None:
    assert await browser.run("document.images.length && [...document.images].every(image => image.naturalWidth)")
    assert "T001" in await follow(browser, "specs/004-multi-raft/tasks.html")
    await follow(browser, "tests/store/test_store.py.html")
    assert (
        await browser.run("document.querySelector('pre').textContent")
        == (ROOT / "tests/store/test_store.py").read_text()
    )
    await browser.click("a")
    await arrive(browser, "index.html")
    await follow(browser, "docs/quickstart.html")
    assert (ROOT / "docs/examples/service.py").read_text().strip() in await follow(
        browser, "docs/examples/service.py.html"
    )


@needs_chromium
@pytest.mark.thorough
async def test_the_search_finds_a_section(browser: Browser) -> None:
    await browser.click("#rtd-search-form input")
    for key in (*"Hibernation wakes", "Enter"):
        await browser.press(key)
    await browser.until("document.querySelector('#mkdocs-search-results a')")
    await follow(browser, await browser.run("document.querySelector('article a').pathname.split('/').pop()"))
    assert await browser.run("Boolean(document.querySelector(':target'))")
    assert "hibernation" in (await browser.run("document.body.innerText")).lower()


def test_every_page_of_the_guide_is_in_the_menu() -> None:
    menu = (ROOT / "mkdocs.yml").read_text(encoding="utf-8")
    pages = [path.relative_to(ROOT) for path in (ROOT / "docs").rglob("*.md")]
    assert not [page for page in pages if str(page) not in menu]
