"""The console's files and data over HTTP, as browsers ask for them."""

import asyncio
import json
import re
import time
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest

from flaredb.server.pd.console.overview import Overview
from flaredb.server.pd.console.pages import FILES
from flaredb.status.gather import gather
from flaredb.status.pd_http import Pd
from flaredb.status.poller import Poller, View
from flaredb.status.verdict import judge, unreachable
from flaredb.wire.pb import pdpb_pb2 as pdpb
from tests.pd.helpers import region
from tests.server.pd.test_port import exchange
from tests.server.pd_rig import PdRig, heartbeat_pb, running_pd


@pytest.fixture
async def pd(tmp_path: Path) -> AsyncIterator[PdRig]:
    async with running_pd(tmp_path) as rig:
        await rig.bootstrap()
        yield rig


async def ask(pd: PdRig, path: str, method: str = "GET", **headers: str) -> tuple[int, dict[str, str], str]:
    """Status, headers in lower case, and body."""
    named = "".join(f"{name.replace('_', '-')}: {value}\r\n" for name, value in headers.items())
    host = f"127.0.0.1:{pd.port}"
    request = f"{method} {path} HTTP/1.1\r\nHost: {host}\r\nConnection: close\r\n{named}\r\n"
    head, _, body = (await exchange(pd.port, request.encode())).partition(b"\r\n\r\n")
    status, *lines = head.decode().split("\r\n")
    pairs = (line.split(": ", 1) for line in lines)
    return int(status.split()[1]), {name.lower(): value for name, value in pairs}, body.decode()


async def data(pd: PdRig, path: str) -> Any:
    status, _, body = await ask(pd, f"/console/data/{path}")
    assert status == 200, body
    return json.loads(body)


async def test_the_page_and_all_its_files(pd: PdRig) -> None:
    for path in ("/", "/console", "/dashboard/"):
        status, headers, _ = await ask(pd, path)
        assert (status, headers["location"]) == (302, "/console/")
    status, headers, page = await ask(pd, "/console/")
    assert (status, headers["content-type"]) == (200, "text/html; charset=utf-8")
    assert "default-src 'none'" in headers["content-security-policy"]
    for name in ("console.css", "icon.svg", "main.js"):
        assert name in page
        assert (await ask(pd, f"/console/{name}"))[0] == 200
    assert (await ask(pd, "/console/../app.py"))[0] == 404


def test_the_scripts_import_what_there_is_and_load_nothing_from_elsewhere() -> None:
    scripts = {path.name: path.read_text(encoding="utf-8") for path in FILES.glob("*.js")}
    for name, text in scripts.items():
        for names, source in re.findall(r'^import \{ (.*?) \} from "\./(.*?)";$', text, re.MULTILINE):
            for imported in names.split(", "):
                assert re.search(rf"^export .*\b{imported}\b", scripts[source], re.MULTILINE), f"{name}: {imported}"
    for path in FILES.iterdir():
        found = set(re.findall(r"https?://[^\s\"']+", path.read_text(encoding="utf-8")))
        assert found <= {"http://www.w3.org/2000/svg"}, path.name


async def test_the_overview_is_that_of_the_commands(pd: PdRig) -> None:
    found = await data(pd, "overview")
    said = judge(await asyncio.to_thread(gather, Pd(f"127.0.0.1:{pd.port}")))
    assert (found["verdict"], found["sentence"]) == (said.level.name.lower(), said.sentence)
    assert [store["id"] for store in found["stores"]] == [1]
    assert found["cluster_id"] == str((await asyncio.to_thread(Pd(f"127.0.0.1:{pd.port}").cluster)).id)


async def test_the_overview_has_the_age_of_its_state(pd: PdRig, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(Poller, "poll", lambda _: View(unreachable("it hangs"), at_s=time.time() - 100))
    overview = Overview(lambda: Pd(f"127.0.0.1:{pd.port}"))
    try:
        assert (await overview.read())["age_s"] >= 100
    finally:
        overview.stop()


async def test_regions_and_their_traffic(pd: PdRig) -> None:
    first = region(2)
    stream = pd.stream("RegionHeartbeat")
    report = heartbeat_pb(pd, first)
    report.MergeFrom(
        pdpb.RegionHeartbeatRequest(keys_read=600, interval=pdpb.TimeInterval(start_timestamp=60, end_timestamp=120))
    )
    await stream.write(report)
    await stream.done_writing()
    assert [message async for message in stream] == []
    assert (await data(pd, "keys"))["minutes"] == 15
    found = await data(pd, "keys?minutes=60")
    (row,) = found["rows"]
    assert (row["first_id"], row["reads_per_s"], len(row["heat"])) == (2, 10, 60)
    assert found["since_s"]
    earlier = await data(pd, f"keys?minutes=120&until={found['until_s'] - 3600}&measure=bytes_written")
    assert earlier["until_s"] == found["until_s"] - 3600
    assert len(earlier["rows"][0]["heat"]) == 120


@pytest.mark.parametrize("query", ["measure=all", "minutes=none", "start=62&end=61", "start=xy", "until=yesterday"])
async def test_questions_that_make_no_sense(pd: PdRig, query: str) -> None:
    status, _, sentence = await ask(pd, f"/console/data/keys?{query}")
    assert status == 400
    assert sentence.endswith("\n")


async def test_slow_requests_are_those_of_stores_that_answer(pd: PdRig) -> None:
    assert await data(pd, "slow") == []


async def test_why(pd: PdRig) -> None:
    assert "egion 2" in (await data(pd, "why?key=hex:00ff"))["text"]
    assert (await data(pd, "why?region=2"))["start_hex"] == ""
    assert "Store 1" in (await data(pd, "why?store=1"))["text"]
    for query in ("", "key=hex:0", "region=x", "region=1&store=1"):
        assert (await ask(pd, f"/console/data/why?{query}"))[0] == 400
    assert (await ask(pd, "/console/data/why?region=99"))[0] == 404


async def test_pages_of_other_sites_can_give_no_orders(pd: PdRig) -> None:
    path, own = "/pd/api/v1/store/1", f"http://127.0.0.1:{pd.port}"
    assert (await ask(pd, path, "DELETE", Origin="http://evil.example"))[0] == 403
    assert (await ask(pd, path, "DELETE", Origin=own, Sec_Fetch_Site="cross-site"))[0] == 403
    status, _, sentence = await ask(pd, path, "DELETE", Origin=own, Sec_Fetch_Site="same-origin")
    assert status != 403, sentence
