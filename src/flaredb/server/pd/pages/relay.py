"""Passes HTTP requests on from a follower to PD's leader, so that tools may ask any member."""

import asyncio
import time
from collections.abc import Awaitable, Callable
from typing import TYPE_CHECKING
from urllib.parse import quote

import aiohttp
from aiohttp import web

from flaredb.model.pd_errors import LEADERLESS, NO_LEADER
from flaredb.rpc.channels import address_of_url
from flaredb.security.tls import NO_TLS, Tls
from flaredb.server.http_rights import AUTHOR, author_of
from flaredb.server.listener_access import Security
from flaredb.server.pd.deposed import Deposed, unless_deposed
from flaredb.server.pd.pages.answers import API, CONSOLE_DATA, interrupted, refusal

if TYPE_CHECKING:
    from aiohttp.typedefs import Middleware

    from flaredb.server.pd.loop import PdLoop
    from flaredb.wire.pd_members import MemberRecord

LOCAL = frozenset(f"{API}/{name}" for name in ("ping", "status", "version", "members", "rights/own", "contention"))
"""Pages of the API that every member answers itself, as it does /status, /metrics and the console's files."""

RELAYED = "PD-Redirector"
"""Header of a relayed request. It is not relayed again, so requests never go round in circles."""

_NO_LEADER_BODY = f"{NO_LEADER}\n".encode()
LEADER_WAIT_SECONDS = 3.0
POLL_SECONDS = 0.05
ANSWER_SECONDS_MAX = 60.0
ORDER_SECONDS = 2.0
"""How long a former leader has to answer an order, which cannot be repeated and may be the one that replaced it."""

_PASSED_HEADERS = ("Content-Type", "Accept")


def relay(loop: PdLoop, security: Security) -> Middleware:
    """Make an aiohttp middleware that relays what this member cannot answer."""

    @web.middleware
    async def pass_on(
        request: web.Request, handler: Callable[[web.Request], Awaitable[web.StreamResponse]]
    ) -> web.StreamResponse:
        needs_leader = request.path.startswith((API, CONSOLE_DATA)) and request.path not in LOCAL
        if needs_leader and not loop.serves:
            author = author_of(request, security)
            await loop.wait_for_leader(LEADER_WAIT_SECONDS)
            if not loop.serves:
                if RELAYED in request.headers:
                    return refusal(503, NO_LEADER)
                answer = await relay_to_leader(loop, request, security.outgoing, author)
                if not (loop.serves and _is_refused(answer)):
                    return answer
        response = await handler(request)
        if request.path == f"{API}/ping" and loop.leader() is None:
            response.headers[LEADERLESS] = "1"
        return response

    return pass_on


async def relay_to_leader(loop: PdLoop, request: web.Request, tls: Tls = NO_TLS, author: str = "") -> web.Response:
    """Return the leader's response, or 503 if there is no leader or it does not answer."""
    until = time.monotonic() + LEADER_WAIT_SECONDS
    while True:
        answer = await _ask_leader(loop, request, tls, author)
        if not _is_refused(answer) or loop.serves or time.monotonic() >= until:
            return answer
        await asyncio.sleep(POLL_SECONDS)  # while leadership moves, the member asked may not know yet that it leads


def _is_refused(answer: web.Response) -> bool:
    return answer.status == 503 and answer.body == _NO_LEADER_BODY


async def _ask_leader(loop: PdLoop, request: web.Request, tls: Tls, author: str) -> web.Response:
    leader = await loop.wait_for_leader(LEADER_WAIT_SECONDS)
    if leader is None or loop.leads:
        return refusal(503, NO_LEADER)
    is_read = request.method in ("GET", "HEAD")
    try:
        return await unless_deposed(
            loop, leader, _ask(loop, leader, request, tls, author), 0 if is_read else ORDER_SECONDS
        )
    except Deposed:
        if is_read:
            return refusal(503, NO_LEADER)
        return interrupted(request, "PD's leader was replaced before it answered")


async def _ask(loop: PdLoop, leader: MemberRecord, request: web.Request, tls: Tls, author: str) -> web.Response:
    headers = {name: request.headers[name] for name in _PASSED_HEADERS if name in request.headers}
    url = f"{'https' if tls else 'http'}://{address_of_url(leader.client_urls[0])}{request.raw_path}"
    body = await request.read()
    limit = aiohttp.ClientTimeout(ANSWER_SECONDS_MAX)
    try:
        async with (
            aiohttp.ClientSession(timeout=limit) as session,
            session.request(
                request.method,
                url,
                data=body,
                headers={**headers, RELAYED: loop.member.me.name, AUTHOR: quote(author)},
                allow_redirects=False,
                ssl=tls.client_context() or True,
            ) as answer,
        ):
            kept = {name: answer.headers[name] for name in ("Content-Type", "Allow") if name in answer.headers}
            return web.Response(status=answer.status, body=await answer.read(), headers=kept)
    except (aiohttp.ClientError, TimeoutError) as error:
        return interrupted(
            request, f"PD's leader at {leader.client_urls[0]} does not answer ({str(error) or 'in time'})"
        )
