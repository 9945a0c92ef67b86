"""The console of ``flaredb console``: an ordinary client that serves the page to its user's browser.

See docs/design/deploy.md#console.
"""

import asyncio
import os
import secrets
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager

import aiohttp
from aiohttp import web

from flaredb.client.raw.aio_client import Client
from flaredb.model.address import Address
from flaredb.model.errors import ConfigError, FlareDBError
from flaredb.server.browser_guard import guard
from flaredb.server.pd.console.browse.at_pd import is_local
from flaredb.server.pd.console.browse.reader import Reader
from flaredb.server.pd.console.browse.route import PRIVATE, browse_route
from flaredb.server.pd.console.pages import file_routes
from flaredb.server.pd.pages.answers import API, CONSOLE, CONSOLE_DATA, refusal
from flaredb.status.pd_http import Pd
from flaredb.status.responsive import responsive_first

HOST = "127.0.0.1"
LOGIN = f"{CONSOLE}login"

FORWARDED = (
    *(f"{CONSOLE_DATA}{name}" for name in ("overview", "keys", "slow", "why")),
    f"{API}/operators/records",
    f"{API}/rights/own",
    f"{API}/contention",
)
"""The pages of PD that the console reads. Nothing else is passed on."""

_PD_TIMEOUT = aiohttp.ClientTimeout(total=20, connect=3)


class Logins:
    """A link has a code that a browser exchanges for a token, once.

    A link that is clicked becomes an argument of a process, which other users can read. If one of them is quicker,
    the user's own attempt withdraws the token that the other has got.
    """

    def __init__(self, announce: Callable[[str], None]) -> None:
        """``announce`` gets each new code."""
        self._announce = announce
        self._code = ""
        self._tokens: dict[str, str] = {}
        """By the code that was exchanged."""

    def renew(self) -> None:
        """Make the next code."""
        self._code = secrets.token_urlsafe(24)
        self._announce(self._code)

    def exchange(self, code: str) -> str | None:
        """A new token; None for a code that is wrong or used."""
        if not self._code or not _is_same(code, self._code):
            self._tokens.pop(code, None)
            return None
        token = self._tokens[code] = secrets.token_urlsafe(32)
        self.renew()
        return token

    def admits(self, request: web.Request) -> bool:
        """True if a request has a token. It is no cookie, which browsers send to all ports of a host."""
        given = request.headers.get("Authorization", "").removeprefix("Bearer ")
        return any(_is_same(given, token) for token in self._tokens.values())


def _is_same(given: str, secret: str) -> bool:
    return given.isascii() and secrets.compare_digest(given, secret)


@asynccontextmanager
async def serving(
    client: Client, find_pd: Callable[[], Awaitable[Pd]], port: int, announce: Callable[[str], None]
) -> AsyncIterator[None]:
    """Serve on a local port; 0: any. ``announce`` gets the first link, and another whenever one was used.

    Errors: ConfigError if the port cannot be used.
    """
    logins = Logins(lambda code: announce(f"http://{HOST}:{runner.addresses[0][1]}{CONSOLE}data.html#login={code}"))
    runner = web.AppRunner(_make_app(Reader(client), find_pd, logins), access_log=None, shutdown_timeout=1)
    await runner.setup()
    try:
        try:
            await web.TCPSite(runner, HOST, port).start()
        except OSError as error:
            reason = os.strerror(error.errno or 0)
            raise ConfigError(f"cannot listen on port {port} ({reason}): choose another with --port") from error
        logins.renew()
        yield
    finally:
        await runner.cleanup()


def _make_app(reader: Reader, find_pd: Callable[[], Awaitable[Pd]], logins: Logins) -> web.Application:
    files = list(file_routes())
    public = {LOGIN, *(route.path for route in files)}

    @web.middleware
    async def check_login(
        request: web.Request, handler: Callable[[web.Request], Awaitable[web.StreamResponse]]
    ) -> web.StreamResponse:
        if not is_local(HOST, request.remote or "", request.headers):
            return refusal(403, f"open this console as {HOST} or localhost, without a proxy")
        if request.path not in public and not logins.admits(request):
            return refusal(401, "This browser is not logged in: open the newest link that flaredb console has printed")
        return await handler(request)

    async def login(request: web.Request) -> web.Response:
        if logins.admits(request):  # it has opened its link again
            return web.Response(status=204)
        token = logins.exchange((await request.read()).decode(errors="replace"))
        if token is None:
            return refusal(401, "this link is wrong, or was used already")
        return web.Response(text=token, headers=PRIVATE)

    async def forward(request: web.Request) -> web.Response:
        try:
            return await _ask_pd(await find_pd(), request.path, request.rel_url.raw_query_string)
        except FlareDBError as error:
            return refusal(503, str(error))

    app = web.Application(middlewares=[guard(()), check_login])
    app.add_routes([*files, web.post(LOGIN, login), browse_route(reader.answer)])
    app.add_routes(web.get(path, forward) for path in FORWARDED)
    return app


async def _ask_pd(pd: Pd, path: str, query: str) -> web.Response:
    """The response of the first member that can give one."""
    places = [Address.given(address) for address in pd.addresses]
    last = refusal(503, f"PD does not answer at {', '.join(pd.addresses)}")
    async with aiohttp.ClientSession(timeout=_PD_TIMEOUT) as session:
        for place in await asyncio.to_thread(responsive_first, places, f"{API}/ping", pd.tls):
            url = f"{'https' if pd.tls else 'http'}://{place}{path}?{query}"
            try:
                async with session.get(url, ssl=pd.tls.client_context() or True, allow_redirects=False) as answer:
                    body = await answer.read()
            except aiohttp.ClientError, TimeoutError:
                continue
            last = web.Response(status=answer.status, body=body, content_type=answer.content_type, headers=PRIVATE)
            if answer.status != 503:
                break
    return last
