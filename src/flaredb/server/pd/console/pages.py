"""Serves the console: its files, from any member of PD, and its data, from the leader."""

import json
import time
from collections.abc import Iterator
from functools import partial
from pathlib import Path

import msgspec
from aiohttp import web

from flaredb import __version__
from flaredb.model.ids import RegionId
from flaredb.model.keys import encode_memcomparable, parse_key, plain_key_from
from flaredb.pd.cluster.heat import MINUTES, Traffic
from flaredb.server.kept_code import files_in
from flaredb.server.pd.console.key_space import key_label, key_space
from flaredb.server.pd.console.looking import Looker
from flaredb.server.pd.pages.answers import CONSOLE, CONSOLE_DATA, json_answer
from flaredb.server.pd.pages.api import PdApi
from flaredb.server.pd.pages.bodies import BadRequest, hex_key, limit
from flaredb.status.pd_http import key_path

DEFAULT_MINUTES = 60
YOUNG_MINUTES = 15
"""The minutes that are shown by default, until the history is longer."""

SLOW_MAX = 12

FILES = Path(__file__).parent / "page"
"""The page, as browsers get it."""

_TYPES = {".html": "text/html", ".css": "text/css", ".js": "text/javascript", ".svg": "image/svg+xml"}
_HEADERS = {
    "Content-Security-Policy": (
        "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; "
        "base-uri 'none'; form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'"
    ),
    "Cross-Origin-Opener-Policy": "same-origin",
    "Cross-Origin-Resource-Policy": "same-origin",
    "X-Content-Type-Options": "nosniff",
    "Referrer-Policy": "no-referrer",
    "Cache-Control": "no-cache",
}
"""The page loads nothing from elsewhere, runs no code but its own files, and cannot be put into another page."""


class ConsolePages:
    """One method per page."""

    def __init__(self, api: PdApi, looker: Looker) -> None:
        self._api = api
        self._looker = looker

    def routes(self) -> Iterator[web.RouteDef]:
        """The page's files, and what it asks about the cluster."""
        yield from file_routes()
        yield web.get(f"{CONSOLE_DATA}overview", self.overview)
        yield web.get(f"{CONSOLE_DATA}keys", self.keys)
        yield web.get(f"{CONSOLE_DATA}slow", self.slow)
        yield web.get(f"{CONSOLE_DATA}why", self.why)

    async def overview(self, _request: web.Request) -> web.Response:
        """The verdict, stores with their rates, and moves: as ``flaredb top -o json``."""
        cluster_id = str(self._api.loop.cluster_id)  # as text: JavaScript rounds numbers of 64 bits
        body = await self._looker.look("overview", {"cluster_id": cluster_id, "release": __version__})
        return web.Response(body=body, content_type="application/json")

    async def keys(self, request: web.Request) -> web.Response:
        """Regions and traffic of the keys from ?start= to ?end= (hexadecimal), in ?minutes= up to ?until= (unix s).

        ?measure= is a field of Traffic.
        """
        start, end = (hex_key(request.query.get(name, "")) for name in ("start", "end"))
        if end and end <= start:
            raise BadRequest("end must be after start")
        measure = request.query.get("measure", "keys_read")
        if measure not in Traffic._fields:
            raise BadRequest(f'measure "{measure}" is not known: write one of {", ".join(Traffic._fields)}')
        core = self._api.core
        now_minute = int(time.time()) // 60
        is_young = now_minute - core.heat.since_minute < YOUNG_MINUTES
        minutes = limit(request, YOUNG_MINUTES if is_young else DEFAULT_MINUTES, MINUTES, "minutes")
        until = min(now_minute, limit(request, now_minute * 60, now_minute * 60, "until") // 60)
        history = core.heat.history(Traffic._fields.index(measure), start, end, now_minute * 60_000)
        past = [(key, amounts[: len(amounts) - (now_minute - until)]) for key, amounts in history]
        times = {"minutes": minutes, "until_s": until * 60, "since_s": core.heat.since_minute * 60}
        records = core.regions.scan(start, end)
        body = msgspec.json.encode(await key_space(records, past, minutes, end) | times)
        answer = web.Response(body=body, content_type="application/json")
        answer.enable_compression()
        return answer

    async def slow(self, _request: web.Request) -> web.Response:
        """The slowest requests of the last minutes, and in which keys they were."""
        calls = json.loads(await self._looker.look("slow", SLOW_MAX))
        for call in calls:
            record = self._api.core.regions.by_id(call["region_id"])
            call["start"] = key_label(record.region.start_key) if record and record.region.start_key else ""
            call["key"] = key_label(bytes.fromhex(call["key_hex"])) if call.get("key_hex") else ""
        return json_answer(calls)

    async def why(self, request: web.Request) -> web.Response:
        """Why something is or is not happening to ?region=, ?store= or the region of ?key=: as ``flaredb ctl why``."""
        kinds = [kind for kind in ("region", "store", "key") if kind in request.query]
        if len(kinds) != 1:
            raise BadRequest("ask for one of region, store and key")
        value, key = request.query[kinds[0]], b""
        if kinds[0] == "key":
            try:
                value = key_path(key := self._stored(parse_key(value)))
            except ValueError as error:
                raise BadRequest(str(error)) from error
        elif not value.isascii() or not value.isdigit():
            raise BadRequest(f'"{value}" is not a {kinds[0]} id: write a number')
        answer, text = json.loads(await self._looker.look("why", f"/why/{kinds[0]}/{value}"))
        region = self._api.core.regions.by_id(answer.get("region_id") or RegionId(0))
        start_hex = region.region.start_key.hex() if region else ""
        key_hex = key.hex() if region and region.region.contains(key) else start_hex
        return json_answer({**answer, "text": text, "start_hex": start_hex, "key_hex": key_hex})

    def _stored(self, key: bytes) -> bytes:
        """Where a key is on the map depends on its kind of data. The bound before it shows the kind."""
        core, encoded = self._api.core, encode_memcomparable(key)
        starts = [record.region.start_key for record in core.regions.scan(encoded, encoded + b"\x00")]
        is_database = core.heat.is_transactional(encoded) or any(map(_is_encoded, starts))
        return encoded if key and is_database and not _is_encoded(key) else key


def file_routes() -> Iterator[web.RouteDef]:
    """The routes of the page's files, which are read once."""
    for path in ("/", CONSOLE.rstrip("/"), "/dashboard", "/dashboard/"):
        yield web.get(path, _redirect)
    for name, content in sorted(files_in(FILES).items()):
        path = CONSOLE if name == "index.html" else f"{CONSOLE}{name}"
        yield web.get(path, partial(_serve_file, content, _TYPES[Path(name).suffix]))


async def _redirect(_request: web.Request) -> web.Response:
    """Lead from addresses that people try, such as that of TiKV's dashboard, to the console."""
    return web.Response(status=302, headers={"Location": CONSOLE})


async def _serve_file(body: bytes, content_type: str, _request: web.Request) -> web.Response:
    return web.Response(body=body, headers={**_HEADERS, "Content-Type": f"{content_type}; charset=utf-8"})


def _is_encoded(key: bytes) -> bool:
    return encode_memcomparable(plain_key_from(key)) == key
