"""Takes the console's pictures for the documentation: python -m scripts.take_pictures [--minutes N] [FOLDER].

A real cluster serves a small shop until the heat map has its 15 minutes of history. The script needs Chromium.
"""

import argparse
import asyncio
import base64
import json
import random
import tempfile
import time
from dataclasses import dataclass
from pathlib import Path

from tests.server.pd.console.browser import CHROMIUM, Browser, running_browser

from flaredb import aio
from flaredb.model.keys import encode_memcomparable
from flaredb.testing import Cluster

PICTURES = Path(__file__).resolve().parents[1] / "docs" / "pictures"
ROUND_S = 0.2
ORDERS = [f"order/{number}000" for number in range(1, 7)]
PRODUCTS = ["product/books", "product/toys"]
USERS = [f"user/{number}000" for number in (0, 2, 4, 6)]
RANGES = [*ORDERS, *PRODUCTS, "session/", *USERS]
"""The first key of each region. The shop uses only these keys, so the map has one row for each."""


@dataclass
class Customer:
    id: int
    name: str
    email: str


async def fill(db: aio.Database) -> None:
    """Write what the Data page shows."""
    chance = random.Random(1)
    customers = db.table("customers", Customer, key="id")
    for number, name in enumerate(("Ada", "Grace", "Edsger"), 1):
        await customers.put(Customer(number, name, f"{name.lower()}@example.com"))
    await db.put(b"cart/ada", b'["tea", "cups"]', ttl=3600)
    await db.put(b"cart/grace", b'["coffee"]', ttl=1800)
    for name, size in (b"cups", 48_000), (b"tea", 70_000):
        await db.put(b"images/%b.png" % name, b"\x89PNG\r\n\x1a\n" + chance.randbytes(size))
    for first in range(1000, 7000, 500):
        orders = {
            b"order/%d" % number: {"customer": chance.randint(1, 3), "item": chance.choice(("tea", "cups", "coffee"))}
            for number in range(first, first + 500)
        }
        await db.put_many({key: json.dumps(order).encode() for key, order in orders.items()})
    await db.put_many({key.encode(): b"{}" for key in RANGES if key not in ORDERS})


async def serve(db: aio.Database, seconds: float) -> None:
    """Read and write as a shop does, whose busiest orders and users change over ``seconds``."""
    began_s, chance = time.monotonic(), random.Random(1)
    while True:
        progress = min((time.monotonic() - began_s) / seconds, 0.999)
        order, user = (keys[int(progress * len(keys))] for keys in (ORDERS, USERS))
        sale = PRODUCTS * 4 if progress * 3 % 1 > 0.7 else []
        reads = [*[order] * 6, *[user] * 4, *["session/"] * 2, *sale, chance.choice(USERS)]
        await asyncio.gather(*(db.get(key.encode()) for key in reads), db.put(b"session/", b"{}"))
        await asyncio.sleep(ROUND_S)


async def save(browser: Browser, last: str, file: Path) -> None:
    """Save the page from its top to the end of the element ``last``."""
    bottom = await browser.run(f"document.querySelector({json.dumps(last)}).getBoundingClientRect().bottom")
    clip = {"x": 0, "y": 0, "width": await browser.run("innerWidth"), "height": round(bottom), "scale": 1}
    taken = await browser.call("Page.captureScreenshot", clip=clip, captureBeyondViewport=True)
    await asyncio.to_thread(file.write_bytes, base64.b64decode(taken["data"]))
    print(file)


async def photograph(address: str, folder: Path) -> None:
    """Take each picture in a new browser, so that the page is drawn for its size."""
    is_drawn = """document.querySelector('#labels span')
        && /^Healthy/.test(document.querySelector('#sentence').innerText)
        && !document.querySelector('#stores tbody').innerText.includes('–')"""  # rates need two samples
    has_keys = "document.querySelector('#keys tbody tr') && document.querySelector('#sizes tbody a')"
    for name, page, is_ready, last, width, is_phone in (
        ("console", "#minutes=15", is_drawn, "#space", 1150, False),
        ("console-phone", "#minutes=15", is_drawn, "#map", 390, True),
        ("console-data", "data.html#prefix=", has_keys, "#keys tbody tr:nth-child(14)", 1280, False),
    ):
        with tempfile.TemporaryDirectory(ignore_cleanup_errors=True) as profile:
            async with running_browser(Path(profile)) as browser:
                await browser.look_like(width, 2000, dark=is_phone, phone=is_phone)
                await browser.open(f"http://{address}/console/{page}")
                await browser.until(is_ready)
                await save(browser, last, folder / f"{name}.png")


async def take(cluster: Cluster, seconds: float, folder: Path) -> None:
    """Let the shop run for ``seconds``, and on while the pictures are taken."""
    async with aio.open(cluster.url, timeout=60) as db, asyncio.TaskGroup() as tasks:
        await fill(db)
        shop = tasks.create_task(serve(db, seconds))
        await asyncio.sleep(seconds)
        await photograph(cluster.address, folder)
        shop.cancel()


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("folder", nargs="?", type=Path, default=PICTURES)
    parser.add_argument("--minutes", type=float, default=16, help="how long the shop runs first")
    arguments = parser.parse_args()
    if not CHROMIUM:
        parser.error("install Chromium, or name it in $CHROMIUM")
    if not arguments.folder.is_dir():
        parser.error(f"{arguments.folder} is not a folder")
    with Cluster(3, split_keys=[f"hex:{encode_memcomparable(key.encode()).hex()}" for key in RANGES]) as cluster:
        asyncio.run(take(cluster, 60 * arguments.minutes, arguments.folder))


if __name__ == "__main__":
    main()
