"""Sessions of a Starlette application, as browsers see them."""

import asyncio
from collections.abc import Awaitable, Callable
from datetime import timedelta
from typing import Any

import pytest

import flaredb
from flaredb.errors import ClosedError, ConfigError
from flaredb.integrations.asgi import ID_LENGTH, SessionMiddleware
from flaredb.testing import AsyncMemoryClient, AsyncMemoryDatabase, MemoryClient, MemoryDatabase

pytest.importorskip("starlette")

from starlette.applications import Starlette
from starlette.requests import Request
from starlette.responses import JSONResponse
from starlette.routing import Route, WebSocketRoute
from starlette.testclient import TestClient

pytestmark = pytest.mark.filterwarnings("ignore::DeprecationWarning")


async def look(request: Request) -> JSONResponse:
    return JSONResponse(request.session)


async def log_in(request: Request) -> JSONResponse:
    request.session["customer"] = request.path_params["name"]
    return JSONResponse(request.session)


async def log_out(request: Request) -> JSONResponse:
    request.session.clear()
    return JSONResponse({})


async def log_out_with_a_word(request: Request) -> JSONResponse:
    request.session.clear()
    request.session["notice"] = "bye"
    return JSONResponse({})


async def listen(socket: Any) -> None:
    await socket.accept()
    await socket.send_json(socket.session)
    await socket.close()


def app(db: AsyncMemoryClient, **options: Any) -> Starlette:
    routes = [
        Route("/", look),
        Route("/login/{name}", log_in),
        Route("/logout", log_out),
        Route("/bye", log_out_with_a_word),
        WebSocketRoute("/listen", listen),
    ]
    made = Starlette(routes=routes)
    made.add_middleware(SessionMiddleware, db=db, **options)
    return made


@pytest.mark.thorough
@pytest.mark.parametrize("is_view", [False, True])
@pytest.mark.parametrize("kind", [AsyncMemoryClient, AsyncMemoryDatabase, MemoryClient, MemoryDatabase])
def test_a_session_from_login_to_logout(kind, is_view) -> None:
    with TestClient(app(kind().view("shop/") if is_view else kind())) as browser:
        assert browser.get("/").json() == {}
        assert not browser.cookies
        answer = browser.get("/login/ada")
        assert "HttpOnly; SameSite=Lax" in answer.headers["set-cookie"]
        answer = browser.get("/")
        assert answer.json() == {"customer": "ada"}
        assert "set-cookie" not in answer.headers
        assert answer.headers["vary"] == "Cookie"
        with browser.websocket_connect("/listen") as socket:
            assert socket.receive_json() == {"customer": "ada"}
        stolen = dict(browser.cookies)
        browser.get("/logout")
        assert not browser.cookies
        browser.cookies.update(stolen)
        assert browser.get("/").json() == {}


def test_a_name_from_before_the_login_opens_nothing() -> None:
    with TestClient(app(AsyncMemoryClient())) as browser:
        browser.get("/login/attacker")
        planted = browser.cookies["session"]
        browser.get("/login/ada")
        assert browser.cookies["session"] != planted
        assert browser.get("/").json() == {"customer": "ada"}
        browser.cookies.clear()
        browser.cookies["session"] = planted
        assert browser.get("/").json() == {"customer": "attacker"}


@pytest.mark.parametrize("path", ["/logout", "/bye"])
def test_a_logout_ends_the_session_under_all_its_names(path: str) -> None:
    with TestClient(app(AsyncMemoryClient())) as browser:
        names = []
        for customer in ("ada", "bob", "eve"):
            browser.get(f"/login/{customer}")
            names.append(browser.cookies["session"])
        browser.cookies.clear()
        assert browser.get("/", headers={"cookie": f"session={names[0]}"}).json() == {"customer": "ada"}
        browser.get(path, headers={"cookie": f"session={names[1]}"})
        for name in names:
            browser.cookies.clear()
            assert browser.get("/", headers={"cookie": f"session={name}"}).json() == {}
            browser.get("/login/new", headers={"cookie": f"session={name}"})
            assert browser.cookies["session"][:ID_LENGTH] != name[:ID_LENGTH]


async def test_a_change_under_way_does_not_revive_a_session() -> None:
    db = AsyncMemoryClient()

    async def call(cookie: str, change: Callable[[Any], Awaitable[None]]) -> str | None:
        """Serve one request; the name that the browser gets."""
        sent: list[Any] = []

        async def application(scope: Any, _receive: Any, send: Any) -> None:
            await change(scope["session"])
            await send({"type": "http.response.start", "status": 200, "headers": []})

        async def send(message: Any) -> None:
            sent.append(message)

        scope = {"type": "http", "headers": [(b"cookie", cookie.encode())]}
        await SessionMiddleware(application, db)(scope, None, send)  # type: ignore[arg-type]
        set_cookie = dict(sent[0]["headers"]).get(b"set-cookie")
        return None if set_cookie is None else set_cookie.decode().partition(";")[0]

    async def log_in(session: Any) -> None:
        session["customer"] = "ada"

    async def clear(session: Any) -> None:
        session.clear()

    async def change_late(session: Any) -> None:
        assert await call(name, clear) == "session="
        session["visits"] = 1

    name = await call("", log_in) or ""
    assert await call(name, change_late) is None
    assert [key async for key, _ in db.scan(prefix=b"session/")] == []


def test_names_that_browsers_make_up() -> None:
    with TestClient(app(AsyncMemoryClient(), session_cookie="id")) as browser:
        for name in ("nonsense", "", "x" * 1000, "\u00e9", '"a;b"'):
            assert browser.get("/", headers={"cookie": f"a=b; id={name}".encode("latin-1")}).json() == {}


async def test_a_session_lives_as_long_as_the_cookie() -> None:
    db = AsyncMemoryClient()
    sent: list[Any] = []

    async def application(scope: Any, _receive: Any, send: Any) -> None:
        scope["session"]["customer"] = "ada"
        await send({"type": "http.response.start", "status": 200, "headers": []})

    async def send(message: Any) -> None:
        sent.append(message)

    middleware = SessionMiddleware(application, db, max_age=90, https_only=True, domain="a.example")
    await middleware({"type": "http", "headers": []}, None, send)  # type: ignore[arg-type]
    cookie = dict(sent[0]["headers"])[b"set-cookie"].decode()
    assert cookie.endswith("; Max-Age=90; Path=/; HttpOnly; SameSite=Lax; Secure; Domain=a.example")
    name = cookie.partition(";")[0].removeprefix("session=")
    assert 80 < (await db.ttl(f"session/{name}".encode()) or 0) <= 90


@pytest.mark.parametrize("other", ['state={"a":0}', "name=Ada Lovelace", "cart[0]=7", "version=2", "seen", "session="])
def test_other_cookies_of_the_site_log_nobody_out(other):
    with TestClient(app(AsyncMemoryClient())) as browser:
        own = browser.get("/login/ada").headers["set-cookie"].partition(";")[0]
        for header in (f"{other}; {own}", f"{own}; {other}"):
            assert browser.get("/", headers={"cookie": header}).json() == {"customer": "ada"}


def test_a_partitioned_cookie_that_ends_with_the_browser():
    with TestClient(app(AsyncMemoryClient(), max_age=None, partitioned=True)) as browser:
        for name in ("ada", "bob"):
            cookie = browser.get(f"/login/{name}").headers["set-cookie"]
            assert cookie.partition("; ")[2] == "Path=/; HttpOnly; SameSite=Lax; Partitioned"
        assert browser.get("/").json() == {"customer": "bob"}


def test_assigning_the_same_value_renews_the_session():
    with TestClient(app(AsyncMemoryClient())) as browser:
        browser.get("/login/ada")
        assert "Max-Age" in browser.get("/login/ada").headers["set-cookie"]


def test_only_responses_that_used_the_session_vary():
    site = app(AsyncMemoryClient())
    site.add_route("/bare", lambda request: JSONResponse(request.scope["session"].get("a"), headers={"vary": "Accept"}))
    with TestClient(site) as browser:
        browser.get("/login/ada")
        assert "vary" not in browser.get("/logo.png").headers
        assert browser.get("/bare").headers.get_list("vary") == ["Accept, Cookie"]


def test_values_keep_their_types_and_order():
    cart = {7: ("tea", 2), "b": 1, "a": 2}
    site = app(AsyncMemoryClient())
    site.add_route("/cart", lambda request: JSONResponse(repr(request.session.setdefault("cart", cart))))
    with TestClient(site) as browser:
        assert browser.get("/cart").json() == browser.get("/cart").json() == repr(cart)


def test_a_blocking_client_serves_requests_on_any_event_loop():
    with MemoryClient() as db:
        browser = TestClient(app(db, prefix="s/"))
        for name in ("ada", "grace"):
            browser.get(f"/login/{name}")
            assert browser.get("/").json() == {"customer": name}
        browser.get("/logout")
        assert list(db.keys(prefix=b"s/id/")) == []
        browser.close()


@pytest.mark.parametrize(("max_age", "seconds"), [(0, 0), (timedelta(hours=1).total_seconds(), 3600)])
def test_max_age_is_sent_as_a_whole_number(max_age, seconds):
    with TestClient(app(AsyncMemoryClient(), max_age=max_age)) as browser:
        assert f"Max-Age={seconds};" in browser.get("/login/ada").headers["set-cookie"]


def test_what_cannot_hold_sessions_is_refused_at_once():
    with pytest.raises(TypeError, match=r"has a codec: pass its \.raw"):
        SessionMiddleware(look, MemoryDatabase().view("", "json"))
    with pytest.raises(TypeError, match="not NoneType"):
        SessionMiddleware(look, None)
    with pytest.raises(ConfigError, match="could be a path or an address"):
        SessionMiddleware(look, "localhost")


async def test_a_directory_that_cannot_be_opened_fails_the_start(tmp_path):
    (tmp_path / "file").touch()
    sent = asyncio.Queue()
    await sent.put({"type": "lifespan.startup"})
    with pytest.raises(ConfigError):
        await app(tmp_path / "file")({"type": "lifespan"}, sent.get, sent.put)
    failure = sent.get_nowait()
    assert failure["type"] == "lifespan.startup.failed"
    assert str(tmp_path / "file") in failure["message"]


def test_a_location_is_open_for_the_lifespan_or_from_the_first_need(monkeypatch):
    store, opened = MemoryDatabase().store, []
    monkeypatch.setattr(flaredb, "open", lambda _location: opened.append(MemoryDatabase(store)) or opened[-1])
    browser = TestClient(app("./sessions"))
    assert (browser.get("/").json(), opened) == ({}, [])
    with browser:
        assert len(opened) == 1
        browser.get("/login/ada")
    with pytest.raises(ClosedError):
        opened[0].ping()
    assert [browser.get("/").json() for _ in range(2)] == [{"customer": "ada"}] * 2
    assert len(opened) == 2


@pytest.mark.process
def test_a_session_in_a_directory_outlives_the_application(tmp_path):
    with TestClient(app(tmp_path / "sessions")) as browser:
        browser.get("/login/ada")
    with TestClient(app(str(tmp_path / "sessions")), cookies=dict(browser.cookies)) as browser:
        assert browser.get("/").json() == {"customer": "ada"}
