"""The data browser over HTTP: what it shows, its bounds, and whom it refuses."""

import asyncio
import json
import random
import ssl
import sys
from dataclasses import make_dataclass
from decimal import Decimal
from pathlib import Path

import pytest

from flaredb import aio
from flaredb.client.database.aio_database import Database
from flaredb.client.raw.aio_client import Client
from flaredb.security.certificates import create_client
from flaredb.security.tls import TlsFiles
from flaredb.server.pd.console.browse import reader, worker
from flaredb.server.pd.console.browse.at_pd import is_local
from flaredb.server.pd.console.browse.prefixes import range_of
from flaredb.server.pd.console.browse.route import REQUESTS_MAX
from flaredb.status.pd_http import Pd
from flaredb.testing import AsyncMemoryClient, Cluster
from flaredb.tuples import pack
from tests.client.tables.issues import declare, issue
from tests.patience import HANG_S
from tests.server.pd.console.standalone import Console, running_console
from tests.server.pd.test_port import exchange
from tests.server.pd_rig import running_pd

MIB = 1024 * 1024


@pytest.mark.parametrize(
    ("own", "peer", "headers", "expected"),
    [
        ("127.0.0.1", "127.0.0.1", {"Host": "localhost:2379"}, True),
        ("::1", "::1", {"Host": "[::1]:2379"}, True),
        ("10.0.0.1", "127.0.0.1", {"Host": "127.0.0.1"}, False),
        ("127.0.0.1", "10.0.0.2", {"Host": "127.0.0.1"}, False),
        ("127.0.0.1", "", {"Host": "127.0.0.1"}, False),
        ("127.0.0.1", "127.0.0.1", {"Host": "127.0.0.1.example"}, False),
        ("127.0.0.1", "127.0.0.1", {"Host": "printer.local"}, False),
        ("127.0.0.1", "127.0.0.1", {}, False),
        ("127.0.0.1", "127.0.0.1", {"Host": "127.0.0.1", "X-Forwarded-For": "10.0.0.2"}, False),
    ],
)
def test_what_counts_as_local(own: str, peer: str, headers: dict[str, str], expected: bool) -> None:
    assert is_local(own, peer, headers) is expected


async def test_pd_refuses_other_sites_proxies_and_too_many_requests(tmp_path: Path, monkeypatch) -> None:
    asked, go_on = [], asyncio.Event()

    async def answer(_worker, body):
        asked.append(body)
        await go_on.wait()
        return 200, b"{}"

    monkeypatch.setattr(worker.Worker, "answer", answer)
    async with running_pd(tmp_path) as pd, asyncio.timeout(HANG_S):
        console = Console(f"http://127.0.0.1:{pd.port}")
        for name, value in [
            ("Origin", "http://127.0.0.1:1"),
            ("Sec-Fetch-Site", "same-site"),
            ("Host", "printer.local"),
            ("Via", "1.1 proxy"),
            ("PD-Redirector", "pd-2"),
        ]:
            assert (await console.ask("keys", {name: value}))[0] == 403, name
        assert (await console.send("GET", "/console/browse"))[0] == 405
        assert (await console.send("POST", "/console/browse", data=b"{}"))[0] == 415
        assert (await console.ask("keys", prefix="a" * 200_000))[0] == 413
        assert asked == []

        requests = [asyncio.create_task(console.ask("keys")) for _ in range(REQUESTS_MAX + 1)]
        assert (await next(asyncio.as_completed(requests)))[0] == 429
        go_on.set()
        await asyncio.gather(*requests)
        head = "POST /console/browse HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\nContent-Length: 2\r\n"
        response = await exchange(pd.port, f"{head}Content-Type: application/json\r\n\r\n{{}}".encode())
        assert b"Cache-Control: no-store" in response
        assert b"Access-Control" not in response


async def test_a_table_is_shown_as_rows_and_columns() -> None:
    async def read(**request):
        status, body = await reader.Reader(client).answer(json.dumps(request).encode())
        assert status == 200, body
        return json.loads(body)

    async with AsyncMemoryClient() as client:
        view = Database(client).view("app/")
        await declare(view).put_many([issue(1, slug=None, labels=["a"]), issue(2, slug="\u202e" + "x" * 200)])
        await view.raw.put(b"app/" + pack(("table", "issues", "row", "x")), b"no row")
        assert (await read(show="tables"))["rows"] == []
        (link,) = (await read(show="tables", prefix="app/"))["rows"]
        table = (await read(show="keys", prefix=link["name"]))["table"]
        assert (link["label"], table["columns"][:3]) == ("issues", ["project", "number", "slug"])
        first, second, third = table["rows"]
        assert first == {"version": 1, "cells": ["web", "1", None, "open", "2026-01-05T01:00:00Z", '["a"]', "0"]}
        assert (second["cells"][2], third) == ("\\u202e" + "x" * 159 + "…", None)
        assert "table" not in await read(show="keys", prefix="app/")
        assert (await read(show="tables", prefix=link["name"]))["rows"] == [link]


async def test_rows_are_found_by_key_or_index() -> None:
    async def read(**request):
        request |= {"show": "keys", "prefix": "b''+('table', 'prices', 'row')"}
        status, body = await reader.Reader(client).answer(json.dumps(request).encode())
        assert status == 200, body
        return json.loads(body)

    async def found(**request):
        return [int(row["cells"][0]) for row in (await read(**request))["table"]["rows"]]

    price = make_dataclass("Price", [("id", int), ("name", str), ("amount", Decimal | None)])
    async with AsyncMemoryClient() as client:
        table = Database(client).table("prices", price, key="id", indexes={"name": ("name", "amount")})
        await table.put_many([price(at, "tea" if at % 2 else "teak", Decimal(-at) or None) for at in range(70)])
        assert await found(values=["7"]) == [7]
        assert await found(index="name", values=["tea", "-7.0"]) == [7]
        assert await found(index="name", values=["tea", "-8"]) == []
        assert await found(index="name", values=["teak", "null"]) == [0]
        first = await read(index="name", values=["te"])
        assert (first["rows"][0]["label"], len(first["rows"]), first["later"]) == ("table 'prices' (69)", 50, True)
        assert await found(index="name", values=["te"], after=first["rows"][-1]["entry"]) == list(range(40, 0, -2))
        assert "id needs a value of type int" in (await read(values=["x"]))["problem"]
        assert "more values" in (await read(values=["1", "2"]))["problem"]
        assert "does not exist" in (await read(index="gone"))["problem"]


@pytest.mark.process
async def test_a_directory_is_shown_to_the_browser_that_has_the_link(tmp_path: Path) -> None:
    async with aio.open(tmp_path / "shop") as db, running_console(tmp_path / "shop") as console:
        await db.put_many({b"stock/%03d" % number: b"5" for number in range(120)})
        await db.put(b"users/" + pack(("ann", 7)), b'{"age": 30}', ttl=3600)
        for headers in ({}, {"Authorization": "Bearer "}, {"Authorization": f"Bearer {console.link[-32:]}"}):
            assert (await console.ask("keys", headers))[0] == 401
        assert (await console.send("GET", "/console/data/overview"))[0] == 401
        used_code = console.link.partition("=")[2].encode()
        await console.log_in()

        first = await console.read("keys", prefix="stock/")
        assert first["rows"][0] == {"label": "stock/000", "name": "stock/000", "value": "5", "size": 1, "ttl_s": None}
        assert (len(first["rows"]), first["earlier"], first["later"]) == (50, False, True)
        assert (await console.labels(prefix="stock/", after="stock/099"))[::19] == ["stock/100", "stock/119"]
        assert await console.read("keys", prefix="stock/", after="stock/050", backward=True) == first
        assert (await console.labels(backward=True))[-1] == "b'users/'+('ann', 7)"
        value = await console.read("value", key="b'users/'+('ann', 7)")
        assert (value["pieces"], 3000 < value["ttl_s"] < 3601) == (['{\n  "age": 30\n}'], True)
        assert await console.read("value", key="stock") == {"key": "stock"}
        sizes = (await console.read("prefixes"))["rows"]
        assert [(row["label"], row["keys"]) for row in sizes] == [("stock/", 120), ("users/", 1)]
        assert sizes[0]["size"] == 1200
        assert await console.read("count", prefix="stock/1") == {"keys": 20}
        assert (await console.read("keys", raw=True))["other_kind_has_keys"]
        for wrong in ({"prefix": "hex:0"}, {"prefix": "a" * 9000}, {"prefix": "\ud800"}, {"part": -1}, {"put": 1}):
            assert (await console.ask("keys", **wrong))[0] == 400, wrong

        assert "verdict" in json.loads((await console.send("GET", "/console/data/overview"))[1])
        for method, path in [("DELETE", "/pd/api/v1/store/1"), ("GET", "/pd/api/v1/config")]:
            assert (await console.send(method, path))[0] == 404
        for headers in ({"Host": "printer.local"}, {"Origin": "http://127.0.0.1:1"}):
            assert (await console.ask("keys", headers))[0] == 403

        assert (await Console(console.origin).send("POST", "/console/login", data=used_code))[0] == 401
        assert (await console.ask("keys"))[0] == 401, "a link that is used twice logs out the first browser"


@pytest.mark.process
@pytest.mark.thorough
async def test_the_link_works_when_nobody_reads_the_next_one(tmp_path: Path) -> None:
    async with aio.open(tmp_path / "shop"), running_console(tmp_path / "shop") as console:
        console.process._transport.get_pipe_transport(1).close()  # as in: flaredb console | head -2
        await console.process.stdout.read()
        assert (await console.send("POST", "/console/login", data=console.link.partition("=")[2].encode()))[0] == 200


@pytest.fixture
def cluster():
    with Cluster(stores=1, split_keys=["m"]) as running:
        yield running


@pytest.mark.process
@pytest.mark.thorough
@pytest.mark.parametrize("raw", [False, True], ids=["database", "raw"])
async def test_pd_shows_large_values_and_keys_in_small_responses(cluster: Cluster, raw: bool) -> None:
    console = Console(f"http://{cluster.address}")
    async with (aio.connect if raw else aio.open)(cluster.url, timeout=HANG_S) as db:
        for name in (b"big/1", b"big/2"):
            await db.put(name, b"\x01" * (8 * MIB), ttl=3600)
        await db.put_many({b"\xff" * 8191 + bytes([number]): b"" for number in range(196, 256)})
    rows = (await console.read("keys", raw=raw, prefix="big/"))["rows"]
    assert [row.get("size") for row in rows] == [8 * MIB, None]
    assert 3000 < rows[0]["ttl_s"] < 3602
    for form in ("text", "json", "hex"):
        status, text = await console.ask("value", raw=raw, key="big/2", form=form, part=511)
        assert (status, len(text) < 128 * 1024) == (200, True)
    status, text = await console.ask("keys", raw=raw, backward=True)
    assert (status, len(text) < MIB) == (200, True)
    name = json.loads(text)["rows"][-1]["name"]
    assert (await console.read("value", raw=raw, key=name))["size"] == 0
    assert await console.labels(raw=raw, after=name) == []
    assert await console.labels("prefixes", raw=raw, prefix=name) == []
    assert [row["keys"] for row in (await console.read("prefixes", raw=raw))["rows"]] == [2, 60]


@pytest.mark.process
@pytest.mark.thorough
async def test_each_key_is_in_one_prefix(cluster: Cluster) -> None:
    rng = random.Random(1)
    parts = [b"a", b"m", b"ab", b"/", b":", b"0", b"\0", b"\xff", "é".encode(), b"\x80", pack(("a",)), pack((1,))]
    keys = {b"".join(rng.choices(parts, k=rng.randint(1, 5))) for _ in range(300)}
    console = Console(f"http://{cluster.address}")
    async with aio.open(cluster.url, timeout=HANG_S) as db:
        await db.put_many(dict.fromkeys(keys, b""))
    for parent in ("", "a", "b''+('a',)", "hex:ff"):
        page, listed = {"later": True, "rows": [{"name": None}]}, []
        while page["later"]:
            page = await console.read("prefixes", prefix=parent, after=page["rows"][-1]["name"])
            for row in page["rows"]:
                start, end = range_of(row["name"])
                listed += sorted(key for key in keys if start <= key and (not end or key < end))
        start, end = range_of(parent)
        assert listed == sorted(key for key in keys if start < key and (not end or key < end))


@pytest.mark.process
@pytest.mark.thorough
async def test_a_request_ends_in_time_and_leaves_no_barrier(cluster: Cluster, monkeypatch) -> None:
    pd = Pd(cluster.address)
    async with Client(cluster.address, timeout=HANG_S) as client, asyncio.timeout(HANG_S):
        reading = reader.Reader(client)
        assert (await reading.answer(b'{"show": "keys"}'))[0] == 200
        monkeypatch.setattr(reader, "ANSWER_S", 2.0)
        cluster.pause(1)
        for status, sentence in await asyncio.gather(
            *(reading.answer(b'{"show": "%s", "key": "a"}' % show) for show in (b"keys", b"value", b"count"))
        ):
            assert (status, b"more than 2 seconds" in sentence) == (503, True), sentence
        cluster.resume(1)
        await asyncio.sleep(1)
        while "flaredb-client" in str(await asyncio.to_thread(pd.get, "/gc/safepoint")):
            await asyncio.sleep(0.1)


@pytest.mark.process
@pytest.mark.thorough
async def test_an_error_gives_no_advice_for_programs(cluster: Cluster) -> None:
    cluster.pause(1)
    async with Client(cluster.address, timeout=2) as client:
        reading = reader.Reader(client)
        requests = (b'{"show": "keys"}', b'{"show": "keys", "raw": true}', b'{"show": "prefixes"}')
        for status, sentence in await asyncio.gather(*map(reading.answer, requests)):
            assert (status, b"wait longer" in sentence) == (503, False), sentence


@pytest.mark.process
@pytest.mark.thorough
async def test_the_worker_starts_again_after_its_end(cluster: Cluster, monkeypatch) -> None:
    reading, request = worker.Worker(cluster.address, TlsFiles()), b'{"show": "count"}'
    try:
        assert await reading.answer(request) == (200, b'{"keys":0}')
        cluster.pause(1)
        waiting = asyncio.create_task(reading.answer(request))
        await asyncio.sleep(0)
        await reading.stop()
        assert b"has ended" in (await waiting)[1]
        cluster.resume(1)
        monkeypatch.setattr(worker, "IDLE_S", 0.05)
        assert (await reading.answer(request))[0] == 200
        await asyncio.wait_for(asyncio.shield(reading._listening), HANG_S)
        monkeypatch.setattr(worker, "IDLE_S", 2 * HANG_S)
        assert (await reading.answer(request))[0] == 200
        reading._process.stdin.close()  # as when PD is killed
        await asyncio.wait_for(reading._process.wait(), HANG_S)
    finally:
        await reading.stop()


@pytest.mark.process
@pytest.mark.thorough
async def test_a_certificate_sees_what_it_may_read(tmp_path: Path) -> None:
    with Cluster(stores=1, pds=3, tls=True, directory=tmp_path) as cluster:
        pd = Pd(cluster.url)
        certs = Path(pd.tls.files.ca).parent
        create_client(certs, "shop")
        async with aio.open(cluster.url, timeout=HANG_S) as db, aio.connect(cluster.url, timeout=HANG_S) as raw:
            for data in (db, raw):
                await data.put_many({b"billing/secret": b"secret", b"shop/1": b"lamp"})

        def files(name: str) -> tuple[Path, Path]:
            return certs / f"client.{name}.crt", certs / f"client.{name}.key"

        def at_pd(address: str, name: str) -> Console:
            context = ssl.create_default_context(cafile=certs / "ca.crt")
            context.load_cert_chain(*files(name))
            return Console(f"https://{address}", ssl=context)

        async def rights(*words: str) -> None:
            command = ("-m", "flaredb", "ctl", "rights", *words, "--pd", cluster.url)
            assert await (await asyncio.create_subprocess_exec(sys.executable, *command)).wait() == 0

        await rights("grant", "shop", "--prefix", "shop/")
        await rights("enable")
        for address in pd.addresses:
            assert await at_pd(address, "operator").labels() == ["billing/secret", "shop/1"]
            for path, expected in (("data.html", 200), ("browse.js", 200), ("data/keys", 403)):
                assert (await at_pd(address, "shop").send("GET", f"/console/{path}"))[0] == expected
            status, sentence = await at_pd(address, "shop").ask("keys")
            assert (status, "flaredb console" in sentence) == (403, True)

        cert, key = files("shop")
        async with running_console(cluster.address, "--ca", certs / "ca.crt", "--cert", cert, "--key", key) as console:
            await console.log_in()
            assert (await console.send("GET", "/console/data/keys"))[0] == 403
            for is_raw in (False, True):
                for show in ("keys", "prefixes"):
                    assert await console.labels(show, raw=is_raw, prefix="shop/") == ["shop/1"]
                for show in ("keys", "prefixes", "count", "value"):
                    for prefix in ("", "billing/"):
                        status, text = await console.ask(show, raw=is_raw, prefix=prefix, key="billing/secret")
                        assert (status, "may not read" in text, "Type a prefix" in text) == (403, True, True), text
            await rights("revoke", "shop", "--prefix", "shop/")
            assert (await console.ask("value", key="shop/1"))[0] == 403
