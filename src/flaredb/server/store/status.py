"""The HTTP pages of the status port (wire facts 6). Import this module late: see status_port."""

import asyncio
import json
import os
from collections.abc import Awaitable, Callable, Collection
from typing import Any

from aiohttp import web

from flaredb.model.errors import ConfigError
from flaredb.model.keys import format_key
from flaredb.model.timestamps import LOGICAL_BITS
from flaredb.security.tls import NO_TLS, Tls
from flaredb.server.browser_guard import guard
from flaredb.server.http_rights import PageRefusal, check_rights, refuse_no_page
from flaredb.server.listener_access import NO_SECURITY, Security
from flaredb.server.observe import logs
from flaredb.server.observe.prometheus import CONTENT_TYPE
from flaredb.server.store.metrics import render_store_metrics
from flaredb.server.store.status_port import Sources
from flaredb.store.txn.holders import lock_holders

ENGINE_TYPE = "raft-kv"
"""TiKV's name for one storage engine shared by all regions of a store."""

_LACKS = {
    "has its first regions": "it waits for the first regions of the cluster",
    "every region has a leader": "some region here has no leader",
    "every replica has caught up": "some replica here has not caught up with its leader",
}
"""What is missing, by the name of the condition in ``Sources.ready``."""

BODY_BYTES_MAX = 4096
CLIENTS_MAX = 50
CONTENDED_MAX = 50
_REGIONS_NAMED_MAX = 20

Handler = Callable[[web.Request], Awaitable[web.StreamResponse]]


def make_app(
    sources: Sources,
    own_hosts: Collection[str] = (),
    security: Security = NO_SECURITY,
    refusal_of_page: PageRefusal = refuse_no_page,
) -> web.Application:
    """Make the HTTP application. ``own_hosts`` are the host names by which browsers may address it."""
    pages = StatusPages(sources, security.tls)
    guards = [guard(own_hosts), check_rights(security, refusal_of_page), _explain_refusals]
    app = web.Application(middlewares=guards, client_max_size=BODY_BYTES_MAX)
    app.add_routes(
        [
            web.get("/metrics", pages.metrics),
            web.get("/status", pages.status),
            web.get("/ready", pages.ready),
            web.get("/config", pages.config),
            web.get("/regions", pages.regions),
            web.get("/region/{id}", pages.region),
            web.get("/slow", pages.slow),
            web.get("/clients", pages.clients),
            web.get("/contention", pages.contention),
            web.get("/lock-holders", pages.holders),
            web.get("/ca-key-path", pages.ca_key_path),
            web.get("/engine_type", pages.engine_type),
            web.put("/log-level", pages.set_log_level),
        ]
    )
    return app


class StatusPages:
    """One method per page. Errors are plain text that says what to do."""

    def __init__(self, sources: Sources, tls: Tls = NO_TLS) -> None:
        self._sources = sources
        self._tls = tls

    async def metrics(self, _request: web.Request) -> web.Response:
        """Prometheus text."""
        text = render_store_metrics(self._sources.counters, self._sources.measure(), self._tls)
        return web.Response(body=text.encode(), headers={"Content-Type": CONTENT_TYPE})

    async def status(self, request: web.Request) -> web.Response:
        """200 with an empty body: the process is alive. With ?id the body says which store this is."""
        return web.Response(text=f"{self._sources.identity()}\n") if "id" in request.query else web.Response()

    async def ready(self, request: web.Request) -> web.Response:
        """200 if the store can serve, else 500. With ?verbose all conditions as JSON."""
        conditions = self._sources.ready()
        missing = [name for name, holds in conditions.items() if not holds]
        status = 500 if missing else 200
        if "verbose" in request.query:
            return _json(conditions, status)
        return web.Response(status=status, text="".join(f"not ready: {_LACKS[name]}\n" for name in missing))

    async def config(self, _request: web.Request) -> web.Response:
        """The settings in force."""
        return _json(self._sources.config())

    async def regions(self, request: web.Request) -> web.Response:
        """Ids of the regions here. With ?sound only those whose replica is complete and agrees with its leader.

        With ?behind only those that keep the store from being ready.
        """
        if "behind" in request.query:
            return _json([peer.region.id for peer in self._sources.loop.store.readiness.behind()])
        return _json(self._sources.region_ids("sound" in request.query))

    async def region(self, request: web.Request) -> web.Response:
        """State of one region on this store. A 404 names the regions that are here."""
        text = request.match_info["id"]
        if not text.isascii() or not text.isdigit():
            return web.Response(status=400, text=f'"{text}" is not a region id: write a number, such as /region/2\n')
        region = self._sources.region_status(int(text))
        if region is None:
            return web.Response(status=404, text=f"region {int(text)} is not on this store; {self._regions_here()}\n")
        return _json(region)

    async def slow(self, _request: web.Request) -> web.Response:
        """The slowest requests of the last minutes."""
        return _json(self._sources.counters.slow.recent())

    async def clients(self, _request: web.Request) -> web.Response:
        """The busiest clients of the last seconds."""
        return _json(self._sources.counters.clients.report(CLIENTS_MAX, asyncio.get_running_loop().time()))

    async def contention(self, request: web.Request) -> web.Response:
        """The most contended keys of the last minutes. With ?all every one that is remembered."""
        store = self._sources.loop.store
        keys = store.contention.recent(store.now_ms)[: None if "all" in request.query else CONTENDED_MAX]
        counts = ("conflicts", "lock_waits", "waited_ms")
        return web.json_response([{"key_hex": it.key.hex(), **{n: getattr(it, n) for n in counts}} for it in keys])

    async def holders(self, _request: web.Request) -> web.Response:
        """The transactions that hold a lock for which another has waited, or that have held one for some seconds."""
        store, found = self._sources.loop.store, []
        for start_ts, key, client in lock_holders(store):
            age_s = (max(store.read_times.issued_ts - start_ts, 0) >> LOGICAL_BITS) / 1000
            found.append({"start_ts": start_ts, "age_s": age_s, "key_hex": key.hex(), "client": client})
        return _json(found)

    async def ca_key_path(self, _request: web.Request) -> web.Response:
        """The path of the certificate authority's key if that lies beside its certificate, or else nothing."""
        return web.Response(text=_key_beside(self._tls.files.ca) if self._tls else "")

    async def engine_type(self, _request: web.Request) -> web.Response:
        """TiKV's name for this kind of storage."""
        return web.Response(text=ENGINE_TYPE)

    async def set_log_level(self, request: web.Request) -> web.Response:
        """Set the log level. The body is its name, or {"log_level": name} as in TiKV."""
        try:
            logs.set_level(_level_in((await request.read()).decode("utf-8", "replace")))
        except ConfigError as error:
            return web.Response(status=400, text=f"{error}\n")
        return web.Response()

    def _regions_here(self) -> str:
        ids = self._sources.region_ids()
        if not ids:
            return "there is none here yet"
        more = (
            f" and {len(ids) - _REGIONS_NAMED_MAX} more (/regions lists all)" if len(ids) > _REGIONS_NAMED_MAX else ""
        )
        return "here are: " + ", ".join(map(str, ids[:_REGIONS_NAMED_MAX])) + more


def _key_beside(ca_path: str) -> str:
    path = os.path.abspath(os.path.join(os.path.dirname(ca_path), "ca.key"))
    return path if os.path.exists(path) else ""


def readable(value: Any) -> Any:
    """Convert ``value`` for JSON. Bytes become a bytes literal, and a field NAME of bytes gets a NAME_hex beside it."""
    if isinstance(value, dict):
        plain: dict[str, Any] = {}
        for name, item in value.items():
            plain[str(name)] = readable(item)
            if isinstance(item, bytes):
                plain[f"{name}_hex"] = item.hex()
        return plain
    if isinstance(value, list | tuple):
        return [readable(item) for item in value]
    return format_key(value) if isinstance(value, bytes) else value


def _json(value: Any, status: int = 200) -> web.Response:
    text = json.dumps(readable(value), indent=2, default=str) + "\n"
    return web.Response(status=status, text=text, content_type="application/json")


def _level_in(body: str) -> str:
    try:
        parsed = json.loads(body)
    except ValueError:
        parsed = body.strip()
    if isinstance(parsed, dict):
        parsed = parsed.get("log_level")
    return str(parsed).lower()


@web.middleware
async def _explain_refusals(request: web.Request, handler: Handler) -> web.StreamResponse:
    """Answer unknown paths and methods with the existing ones."""
    try:
        return await handler(request)
    except web.HTTPMethodNotAllowed as error:
        allowed = ", ".join(sorted(error.allowed_methods - {"HEAD"}))
        return web.Response(
            status=405, text=f"{request.path} takes {allowed}, not {request.method}\n", headers={"Allow": allowed}
        )
    except web.HTTPNotFound:
        return web.Response(status=404, text=f"{request.path} does not exist; here are: {_pages(request.app)}\n")


def _pages(app: web.Application) -> str:
    pages = []
    for route in app.router.routes():
        if route.method != "HEAD" and route.resource is not None:
            pages.append(f"{route.method} {route.resource.canonical}")
    return ", ".join(pages)
