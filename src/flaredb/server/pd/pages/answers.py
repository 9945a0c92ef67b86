"""Responses of PD's HTTP API: JSON for results, one line of text for errors."""

import asyncio
import json
from collections.abc import Awaitable, Callable, Sequence
from typing import Any

import msgspec
from aiohttp import web

from flaredb.model.pd_errors import OUTCOME_UNKNOWN
from flaredb.pd.cluster.messages import PdError, PdErrorKind

API = "/pd/api/v1"
CONSOLE = "/console/"
CONSOLE_DATA = f"{CONSOLE}data/"

Ask = Callable[[Any], Awaitable[Any]]
"""PdLoop.call: passes a call to the core. Errors: PdError, LeadershipLost."""

_STATUS = {
    PdErrorKind.REGION_NOT_FOUND: 404,
    PdErrorKind.STORE_TOMBSTONE: 410,
    PdErrorKind.NOT_BOOTSTRAPPED: 503,
}
"""HTTP status by kind of error. All others are 400: the request does not fit the cluster's state."""

SLICE = 32
"""Items of a list that are encoded in one round of the event loop."""


def json_answer(value: Any) -> web.Response:
    """Respond 200 with a value as JSON."""
    text = msgspec.json.format(json.dumps(value))  # json's own indenting is several times slower
    return web.Response(text=f"{text}\n", content_type="application/json")


async def json_list[T](
    name: str, items: Sequence[T], shape: Callable[[T], Any], *, is_indented: bool = True
) -> web.Response:
    """Respond with a count and a list. A long one is encoded in slices, so that it delays no other calls."""
    if len(items) <= SLICE:
        return json_answer({"count": len(items), name: [*map(shape, items)]})

    def encode(item: T) -> bytes:
        if is_indented:
            return msgspec.json.format(json.dumps(shape(item)).encode()).replace(b"\n", b"\n    ")
        return msgspec.json.format(msgspec.json.encode(shape(item)), indent=0)

    parts = []
    for start in range(0, len(items), SLICE):
        parts.append(b",\n    ".join(map(encode, items[start : start + SLICE])))
        await asyncio.sleep(0)
    body = b'{\n  "count": %d,\n  "%b": [\n    %b\n  ]\n}\n' % (len(items), name.encode(), b",\n    ".join(parts))
    return web.Response(body=body, content_type="application/json", charset="utf-8")


def refusal(status: int, sentence: str) -> web.Response:
    """Respond with one line that says what is wrong and what to do."""
    return web.Response(status=status, text=f"{sentence}\n")


def interrupted(request: web.Request, cause: str) -> web.Response:
    """Respond 503 to a request that was begun. An order may be in PD's log, and take effect under the next leader."""
    return refusal(503, f"{cause}: {'try again' if request.method in ('GET', 'HEAD') else OUTCOME_UNKNOWN}")


def not_found(sentence: str) -> web.Response:
    """Respond 404."""
    return refusal(404, sentence)


def refused_by_core(error: PdError) -> web.Response:
    """Respond with an error of the core."""
    return refusal(_STATUS.get(error.kind, 400), error.message)
