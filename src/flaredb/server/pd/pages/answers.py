"""Responses of PD's HTTP API: JSON for results, one line of text for errors."""

from __future__ import annotations

import json
from collections.abc import Awaitable, Callable
from typing import Any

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


def json_answer(value: Any) -> web.Response:
    """Respond 200 with a value as JSON."""
    return web.Response(text=json.dumps(value, indent=2) + "\n", content_type="application/json")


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
