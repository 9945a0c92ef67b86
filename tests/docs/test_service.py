"""The sample service in docs/examples works in a directory, and on a cluster while a store is killed."""

import asyncio
import importlib.util
import time
from types import ModuleType
from typing import Any

import pytest

import flaredb
from flaredb import codecs
from flaredb.local.waiting import pause
from flaredb.testing import Cluster
from flaredb.tuples import pack
from tests.patience import HANG_S
from tests.tidy.sources import ROOT

pytest.importorskip("fastapi")

ORDERS = pack(("table", "orders", "row"))


def load() -> ModuleType:
    spec = importlib.util.spec_from_file_location("service", ROOT / "docs" / "examples" / "service.py")
    assert spec is not None
    assert spec.loader is not None
    module = importlib.util.module_from_spec(spec)
    spec.loader.exec_module(module)
    return module


def until_served(call: Any) -> Any:
    """Repeat a request that has failed, also with an unknown outcome, as a browser's user would."""
    deadline_s = time.monotonic() + HANG_S
    while (response := call()).status_code in (500, 503):
        assert time.monotonic() < deadline_s, response.text
        pause(0.1)
    assert response.status_code == 200, response.text
    return response.json()


def shop(between: Any) -> None:
    """Order through two instances, call ``between``, order again, and wait until all is packed."""
    from fastapi.testclient import TestClient

    service = load()
    with TestClient(service.app) as first, TestClient(service.make_app("other")) as second:
        assert first.get("/").status_code == 401
        until_served(lambda: first.post("/login/ada"))
        second.cookies = first.cookies
        assert until_served(lambda: second.get("/")) == {"customer": "ada", "visits": 1}
        orders = [until_served(lambda: first.post("/orders/tea")) for _ in range(5)]
        between()
        orders += [until_served(lambda: second.post("/orders/tea")) for _ in range(5)]
        assert until_served(lambda: first.get("/"))["customer"] == "ada"
        deadline_s = time.monotonic() + HANG_S
        while int(until_served(lambda: first.get("/report")).split()[0].replace("nothing", "0")) < len(orders):
            assert time.monotonic() < deadline_s
            pause(0.2)
        page = until_served(lambda: first.get("/orders"))
        rest = until_served(lambda: second.get("/orders", params={"after": page["next"]}))
        assert [number for number in (*page["orders"], *rest["orders"]) if number in orders] == orders[::-1]
        assert rest["next"] is None
        feed = until_served(lambda: first.get("/feed", params={"friend": ["bob", "ada"]}))
        assert (feed["bought"], bool(feed["next"])) == ([["ada", "tea"]] * service.PAGE_ORDERS, True)
        assert first.get("/feed", params={"friend": "ada", "after": page["next"]}).status_code == 400


@pytest.mark.process
@pytest.mark.thorough
@pytest.mark.filterwarnings("ignore::DeprecationWarning")
def test_the_service_in_a_directory(monkeypatch: pytest.MonkeyPatch, tmp_path: Any) -> None:
    monkeypatch.delenv("FLAREDB_URL", raising=False)
    monkeypatch.chdir(tmp_path)
    shop(lambda: None)
    with flaredb.open("./shop", codec="json") as db, flaredb.open("./shop") as same, flaredb.open("./b") as other:
        assert [order["state"] for _, order in db.view(ORDERS, codecs.tuple_keys("json")).scan()] == ["packed"] * 10
        assert db.within(same.snapshot()).get("count/packed") == 10
        assert same.count(prefix=b"count/packed-until/") >= 1
        assert same.count(prefix=b"closings/job/") == 1
        with pytest.raises(ValueError, match="of another database"):
            db.within(other.snapshot())


@pytest.mark.process
@pytest.mark.thorough
@pytest.mark.filterwarnings("ignore::DeprecationWarning")
def test_the_service_through_a_killed_store(monkeypatch: pytest.MonkeyPatch) -> None:
    with Cluster(stores=3) as cluster:
        monkeypatch.setenv("FLAREDB_URL", cluster.url)
        shop(lambda: cluster.kill(cluster.leader(ORDERS)))


@pytest.mark.process
@pytest.mark.filterwarnings("ignore::DeprecationWarning")
def test_the_service_invites_a_retry_only_if_that_can_help(monkeypatch: pytest.MonkeyPatch, tmp_path: Any) -> None:
    monkeypatch.delenv("FLAREDB_URL", raising=False)
    monkeypatch.chdir(tmp_path)
    handler = load().app.exception_handlers[flaredb.ClientError]
    errors = flaredb.TimeoutError("busy"), flaredb.UndeterminedError("unknown"), flaredb.TableError("another class")
    responses = [asyncio.run(handler(None, error)) for error in errors]
    assert [(each.status_code, "Retry-After" in each.headers) for each in responses] == [
        (503, True),
        (500, False),
        (500, False),
    ]
