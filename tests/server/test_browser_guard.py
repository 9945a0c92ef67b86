"""What web pages may ask of PD and the stores by way of a browser, and that tools are let alone."""

from pathlib import Path

import aiohttp
import pytest
from multidict import CIMultiDict

from flaredb.server.browser_guard import refusal_of
from tests.server.pd_rig import running_pd
from tests.server.store.test_status import Server
from tests.server.store.test_status import server as server

HOST = "127.0.0.1:2379"
BROWSER = {"User-Agent": "Mozilla/5.0", "Accept-Language": "en"}

CASES: list[tuple[str, str, dict[str, str], int]] = [
    ("pd-ctl", "POST", {"Host": "pd.example.com:2379", "Content-Type": "application/json"}, 0),
    ("curl -d", "POST", {"Host": HOST, "User-Agent": "curl/8", "Content-Type": "application/x-www-form-urlencoded"}, 0),
    ("Prometheus", "GET", {"Host": "store1.example.com:20180", "User-Agent": "Prometheus/3"}, 0),
    ("a person who looks", "GET", {"Host": HOST, **BROWSER, "Sec-Fetch-Site": "none"}, 0),
    ("a person who follows a link", "GET", {"Host": HOST, **BROWSER, "Sec-Fetch-Site": "cross-site"}, 0),
    ("by the advertised name", "GET", {"Host": "Db.example.com:2379", **BROWSER}, 0),
    ("by a name of the local network", "GET", {"Host": "pd-0:2379", **BROWSER}, 0),
    ("its own page", "POST", {"Host": HOST, "Origin": f"http://{HOST}", "Content-Type": "application/json"}, 0),
    ("another site's page", "POST", {"Host": HOST, "Origin": "http://evil.example"}, 403),
    ("another port's page", "POST", {"Host": HOST, "Origin": "http://127.0.0.1:8000"}, 403),
    ("a page without an origin", "POST", {"Host": HOST, "Origin": "null"}, 403),
    ("another site's form", "POST", {"Host": HOST, **BROWSER, "Sec-Fetch-Site": "cross-site"}, 403),
    ("an old browser's form", "POST", {"Host": HOST, **BROWSER, "Content-Type": "text/plain;charset=UTF-8"}, 415),
    ("a rebound name", "GET", {"Host": "evil.example:2379", **BROWSER}, 403),
    ("a rebound name's page", "POST", {"Host": "evil.example:2379", "Origin": "http://evil.example:2379"}, 403),
    ("no host", "GET", {"Host": "", **BROWSER}, 403),
]


@pytest.mark.parametrize(("case", "method", "headers", "status"), CASES, ids=[row[0] for row in CASES])
def test_who_may_ask(case: str, method: str, headers: dict[str, str], status: int) -> None:
    refused = refusal_of(method, CIMultiDict(headers), ["db.example.com"])
    assert (refused[0] if refused else 0) == status


async def test_pd_takes_orders_from_tools_and_not_from_pages(tmp_path: Path) -> None:
    async with running_pd(tmp_path) as pd, aiohttp.ClientSession(f"http://127.0.0.1:{pd.port}") as session:
        await pd.bootstrap()

        async def limit() -> int:
            async with session.get("/pd/api/v1/config/schedule") as answer:
                return int((await answer.json())["region-schedule-limit"])

        before = await limit()
        for headers, status, after in (({"Origin": "http://evil.example"}, 403, before), ({}, 200, before + 3)):
            order = f'{{"region-schedule-limit": {before + 3}}}'
            async with session.post("/pd/api/v1/config", data=order, headers=headers) as answer:
                assert answer.status == status, await answer.text()
            assert await limit() == after


async def test_a_store_does_not_answer_rebound_names(server: Server) -> None:
    rebound = {"Host": "evil.example", "Accept-Language": "en"}
    async with aiohttp.request("GET", f"http://127.0.0.1:{server.port}/config", headers=rebound) as answer:
        assert answer.status == 403
