"""Parses and validates requests to PD's HTTP API. Each error says what to write instead."""

import json
from collections.abc import Callable, Mapping
from typing import Any
from urllib.parse import unquote_to_bytes

from aiohttp import web

from flaredb.model.ids import RegionId
from flaredb.model.orders import SplitPolicy
from flaredb.pd.cluster.schedule_messages import (
    AddLearnerOp,
    AddPeerOp,
    MergeRegionOp,
    OperatorSpec,
    RemovePeerOp,
    ScatterRegionOp,
    SplitRegionOp,
    TransferLeaderOp,
    TransferPeerOp,
)

_ID_MAX = 2**64 - 1
_OF_IDS: dict[str, tuple[Callable[..., OperatorSpec], tuple[str, ...]]] = {
    "add-peer": (AddPeerOp, ("region_id", "store_id")),
    "add-learner": (AddLearnerOp, ("region_id", "store_id")),
    "remove-peer": (RemovePeerOp, ("region_id", "store_id")),
    "transfer-leader": (TransferLeaderOp, ("region_id", "to_store_id")),
    "transfer-peer": (TransferPeerOp, ("region_id", "from_store_id", "to_store_id")),
    "merge-region": (MergeRegionOp, ("source_region_id", "target_region_id")),
}
"""Operators that are made of ids only, and the fields that have them."""

OPERATORS = (*_OF_IDS, "split-region", "scatter-region")
_NOT_OFFERED = {
    "transfer-region": "move one replica at a time, by transfer-peer",
    "scatter-regions": "use POST /pd/api/v1/regions/scatter",
}


class BadRequest(Exception):
    """An invalid request. The message says what to write instead."""


async def read_json(request: web.Request) -> Any:
    """Parse the body. Errors: BadRequest if it is not JSON."""
    try:
        return json.loads(await request.text())
    except (ValueError, LookupError, RecursionError) as error:  # text: an unknown charset; json: nested too deeply
        raise BadRequest(f"the body is not JSON: {error}") from error


async def read_object(request: web.Request) -> dict[str, Any]:
    """Parse the body, which must be an object. Errors: BadRequest."""
    body = await read_json(request)
    if not isinstance(body, dict):
        raise BadRequest('the body is not an object such as {"name": "value"}')
    return body


def path_id(request: web.Request, what: str) -> int:
    """Parse the id in the path. ``what`` names its kind in the error. Errors: BadRequest."""
    text = request.match_info["id"]
    if not text.isascii() or not text.isdigit() or int(text) > _ID_MAX:
        raise BadRequest(f'"{text}" is not a {what} id: write a number')
    return int(text)


def path_key(request: web.Request, after: str) -> bytes:
    """Parse the key after ``after`` in the path, which is hexadecimal with ?format=hex. Errors: BadRequest."""
    text = request.rel_url.raw_path.partition(after)[2]
    key = unquote_to_bytes(text)
    return hex_key(key.decode("utf-8", "replace")) if request.query.get("format") == "hex" else key


def query_key(request: web.Request, name: str) -> bytes:
    """Parse a percent-encoded key in the query; b"" if it is missing."""
    for part in request.rel_url.raw_query_string.split("&"):
        found, _, value = part.partition("=")
        if found == name:
            return unquote_to_bytes(value.replace("+", " "))
    return b""


def hex_key(value: object) -> bytes:
    """Parse a hexadecimal key. Errors: BadRequest."""
    try:
        if not isinstance(value, str):
            raise ValueError
        return bytes.fromhex(value)
    except ValueError as error:
        raise BadRequest(f"{value} is not a key: write pairs of hexadecimal digits, such as 00ff") from error


def hex_keys(body: Mapping[str, Any], name: str) -> tuple[bytes, ...]:
    """Parse a list of hexadecimal keys; empty if it is missing. Errors: BadRequest."""
    values = body.get(name) or []
    if not isinstance(values, list):
        raise BadRequest(f'"{name}" is not a list of keys in hexadecimal digits')
    return tuple(hex_key(value) for value in values)


def limit(request: web.Request, default: int, most: int, name: str = "limit") -> int:
    """Parse ?limit= or another number in the query, capped at ``most``. Errors: BadRequest."""
    text = request.query.get(name, "")
    if not text:
        return default
    if not text.isascii() or not text.isdigit() or int(text) < 1:
        raise BadRequest(f'{name} "{text}" is not a number from 1 to {most}')
    return min(int(text), most)


def id_in(body: Mapping[str, Any], name: str) -> int:
    """Parse an id in the body. Errors: BadRequest if it is missing or not a whole number above 0."""
    value = body.get(name)
    if not _is_id(value):
        shown = "is missing" if value is None else f"{json.dumps(value)} is not an id"
        raise BadRequest(f'"{name}" {shown}: write a whole number, such as "{name}": 4')
    assert isinstance(value, int | float)
    return int(value)


def ids_in(body: Mapping[str, Any], name: str) -> tuple[int, ...]:
    """Parse a list of ids; empty if it is missing. Errors: BadRequest."""
    values = body.get(name) or []
    if not isinstance(values, list) or not all(_is_id(value) for value in values):
        raise BadRequest(f'"{name}" is not a list of ids, such as [4, 5]')
    return tuple(int(value) for value in values)


def number_in(body: Mapping[str, Any], name: str) -> float:
    """Parse a number of 0 or more. Errors: BadRequest."""
    value = body.get(name)
    if isinstance(value, bool) or not isinstance(value, int | float) or not 0 <= value < float("inf"):
        raise BadRequest(f'"{name}" must be a number of 0 or more')
    return float(value)


def text_in(body: Mapping[str, Any], name: str, default: str | None = None) -> str:
    """Parse a text, which is required if there is no ``default``. Errors: BadRequest."""
    value = body.get(name, default)
    if not isinstance(value, str):
        raise BadRequest(f'"{name}" is missing: write a text' if value is None else f'"{name}" is not a text')
    return value


def operator_in(body: Mapping[str, Any]) -> OperatorSpec:
    """Parse the body of ``POST /operators``. Errors: BadRequest."""
    name = text_in(body, "name")
    if name not in OPERATORS:
        why = _NOT_OFFERED.get(name, f"known are {', '.join(OPERATORS)}")
        raise BadRequest(f'operator "{name}" is not offered: {why}')
    if name in _OF_IDS:
        make, fields = _OF_IDS[name]
        return make(*(id_in(body, field) for field in fields))
    region_id = RegionId(id_in(body, "region_id"))
    if name == "split-region":
        return _split_in(region_id, body)
    return ScatterRegionOp(region_id, text_in(body, "group", ""))


def _split_in(region_id: RegionId, body: Mapping[str, Any]) -> SplitRegionOp:
    text = text_in(body, "policy", "scan")
    policy = SplitPolicy.__members__.get(text.upper())
    if policy is None:
        raise BadRequest(f'policy "{text}" is not known: write scan, approximate or usekey')
    keys = hex_keys(body, "keys")
    if policy == SplitPolicy.USEKEY and not keys:
        raise BadRequest('policy usekey needs "keys": a list of keys in hexadecimal digits')
    return SplitRegionOp(region_id, policy, keys if policy == SplitPolicy.USEKEY else ())


def _is_id(value: object) -> bool:
    """Accept 4.0 as well as 4, because JSON does not distinguish them."""
    if isinstance(value, bool) or not isinstance(value, int | float):
        return False
    return value == int(value) and 0 < value <= _ID_MAX if abs(value) < float("inf") else False
