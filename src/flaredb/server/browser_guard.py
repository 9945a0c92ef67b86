"""Protects HTTP ports from malicious web pages, which can make a browser send requests to ports on its machine.

Tools such as pd-ctl, curl, Prometheus and ``flaredb ctl`` send none of the headers checked here.
"""

import socket
from collections.abc import Awaitable, Callable, Collection, Mapping
from typing import TYPE_CHECKING

from flaredb.model.address import Address

if TYPE_CHECKING:
    from aiohttp import web
    from aiohttp.typedefs import Middleware

_BROWSER_HEADERS = ("Origin", "Sec-Fetch-Site", "Accept-Language")
"""A browser always sends at least one of them, and a page cannot prevent it."""

_FORM_TYPES = ("text/plain", "multipart/form-data", "application/x-www-form-urlencoded")
"""Content types that a page can send to another site without a CORS preflight."""

_LOCAL_SUFFIXES = (".localhost", ".local", ".internal", ".svc", ".home.arpa")
"""Suffixes that cannot be registered in the public DNS."""


def refusal_of(method: str, headers: Mapping[str, str], own_hosts: Collection[str] = ()) -> tuple[int, str] | None:
    """Return status and reason if a request comes from a web page of another site; None if it is allowed.

    ``headers`` ignores case. ``own_hosts`` are the host names of this process.
    """
    if not any(name in headers for name in _BROWSER_HEADERS) and "Mozilla/" not in headers.get("User-Agent", ""):
        return None
    host = headers.get("Host", "").lower()
    if not _is_trusted(host, own_hosts):
        return 403, (
            f"a browser asks for {host or 'no host'}, by which this process is not known: "
            "open its IP address or its advertised address instead"
        )
    origin = headers.get("Origin", "").lower()
    if origin and origin.partition("://")[2] != host:
        return 403, f"web pages of {origin} may not send requests here"
    if headers.get("Sec-Fetch-Site", "none") not in ("same-origin", "none") and method not in ("GET", "HEAD"):
        return 403, "web pages of other sites may not send requests here"
    content_type = headers.get("Content-Type", "").partition(";")[0].strip().lower()
    if method not in ("GET", "HEAD") and content_type in _FORM_TYPES:
        return 415, f"browsers may not send {content_type} here: write Content-Type: application/json"
    return None


def _is_trusted(host: str, own_hosts: Collection[str]) -> bool:
    """False for a name that an attacker may have pointed to this machine (DNS rebinding)."""
    try:
        name = Address.parse(host, 80).host
    except ValueError:
        return False
    if not name:
        return False
    is_number = ":" in name or name.replace(".", "").isdigit()
    is_local = "." not in name or name.endswith(_LOCAL_SUFFIXES)
    return is_number or is_local or name in {own.lower() for own in (*own_hosts, socket.gethostname())}


def guard(own_hosts: Collection[str]) -> Middleware:
    """Make an aiohttp middleware that applies ``refusal_of``."""
    from aiohttp import web

    @web.middleware
    async def refuse_strangers(
        request: web.Request, handler: Callable[[web.Request], Awaitable[web.StreamResponse]]
    ) -> web.StreamResponse:
        refused = refusal_of(request.method, request.headers, own_hosts)
        if refused is not None:
            return web.Response(status=refused[0], text=f"{refused[1]}\n")
        return await handler(request)

    return refuse_strangers
