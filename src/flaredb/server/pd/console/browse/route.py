"""The one HTTP route of the data browser."""

from collections.abc import Awaitable, Callable

from aiohttp import web

from flaredb.server.pd.pages.answers import CONSOLE, refusal

BROWSE = f"{CONSOLE}browse"
"""Not below CONSOLE_DATA: a member of PD would relay that to the leader, under its own certificate."""

REQUESTS_MAX = 8
REQUEST_BYTES_MAX = 128 * 1024

PRIVATE = {
    "Cache-Control": "no-store",
    "Content-Security-Policy": "default-src 'none'; frame-ancestors 'none'; sandbox",
    "Cross-Origin-Resource-Policy": "same-origin",
    "X-Content-Type-Options": "nosniff",
}
"""Headers of a response with users' data: it is not stored, not embedded, and not taken for a page."""


def browse_route(answer: Callable[[bytes], Awaitable[tuple[int, bytes]]]) -> web.RouteDef:
    """A POST of JSON, so that keys stay out of URLs and other sites cannot send it. ``answer``: as Reader's."""
    under_way = 0

    async def browse(request: web.Request) -> web.Response:
        nonlocal under_way
        if request.content_type != "application/json":
            return refusal(415, "write Content-Type: application/json")
        if not 0 < (request.content_length or 0) <= REQUEST_BYTES_MAX:
            return refusal(413, f"the request needs a Content-Length of at most {REQUEST_BYTES_MAX} bytes")
        body = await request.read()
        if under_way >= REQUESTS_MAX:
            return refusal(429, "the console is busy with other requests: try again in a few seconds")
        under_way += 1
        try:
            status, result = await answer(body)
        finally:
            under_way -= 1
        kind = "application/json" if status == 200 else "text/plain"
        return web.Response(status=status, body=result, content_type=kind, charset="utf-8", headers=PRIVATE)

    return web.post(BROWSE, browse)
