"""HTTP requests that change something need the right to give orders. Reading needs only a connection; but while rights
by prefix are on, all pages except OPEN_PAGES and the console's static files need the right to read all keys.
"""

from collections.abc import Awaitable, Callable, Collection
from typing import TYPE_CHECKING
from urllib.parse import unquote

from flaredb.security.rights import ANONYMOUS, Caller, Right

if TYPE_CHECKING:
    from aiohttp import web
    from aiohttp.typedefs import Middleware

    from flaredb.server.listener_access import Security

REFUSAL = (
    "this connection may read, but not make changes: use an operator's certificate "
    "(security.cert-allowed-operators names them)"
)


_OPEN_AT_PD = (
    "ping",
    "version",
    "status",
    "members",
    "leader",
    "health",
    "min-resolved-ts",
    "rights/own",
    "contention",
)
OPEN_PAGES = frozenset(
    {
        "/metrics",
        "/metrics/targets",
        "/status",
        "/ready",
        "/engine_type",
        *(f"/pd/api/v1/{name}" for name in _OPEN_AT_PD),
    }
)
"""They show no keys or names of other clients. Monitoring and official clients need them."""

AUTHOR = "FlareDB-Author"
"""Who has sent a request that changes something: a header, percent-encoded, when a member of PD relays it."""

PageRefusal = Callable[[Caller, str], str]
"""Takes a caller and a path. Returns why it may not read that page, or ""."""


def refuse_no_page(_caller: Caller, _path: str) -> str:
    """The PageRefusal of a process without rights by prefix."""
    return ""


def author_of(request: web.Request, security: Security) -> str:
    """Who has sent a request, for the log. Only a member of PD can speak for another."""
    transport = request.transport
    if transport is None:
        return f"a closed connection from {request.remote}"
    caller = security.caller_of(transport)
    author = f"{caller.name or ANONYMOUS} at {caller.host}"
    if AUTHOR in request.headers and Right.PD in security.rights_of(transport):
        return f"{unquote(request.headers[AUTHOR])}, through {author}"
    return author


def check_rights(
    security: Security, refusal_of_page: PageRefusal = refuse_no_page, static_files: Collection[str] = ()
) -> Middleware:
    """Make an aiohttp middleware that answers 403 to what a client may not ask. All may get ``static_files``."""
    from aiohttp import web

    @web.middleware
    async def check(
        request: web.Request, handler: Callable[[web.Request], Awaitable[web.StreamResponse]]
    ) -> web.StreamResponse:
        transport = request.transport
        if request.method not in ("GET", "HEAD"):
            if transport is None or Right.OPERATOR not in security.rights_of(transport):
                return web.Response(status=403, text=f"{REFUSAL}\n")
        elif security.tls and request.path not in OPEN_PAGES and request.path not in static_files:
            if why := REFUSAL if transport is None else refusal_of_page(security.caller_of(transport), request.path):
                return web.Response(status=403, text=f"{why}\n")
        return await handler(request)

    return check
