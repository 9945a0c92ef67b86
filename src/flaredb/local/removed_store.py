"""The status port of a store that was removed from its cluster, which the process above the stores serves."""

from __future__ import annotations

import logging
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import TYPE_CHECKING

from flaredb.model.address import Address
from flaredb.model.errors import ConfigError
from flaredb.security.rights import Right
from flaredb.server.grpc.port_mux import PortMux
from flaredb.server.listening import ConnectionLimits
from flaredb.server.settings.addresses import read_address
from flaredb.server.settings.settings import StoreSettings
from flaredb.server.store.status_port import CONNECTIONS_MAX, SETTING

if TYPE_CHECKING:
    from aiohttp import web

log = logging.getLogger(__name__)


@asynccontextmanager
async def removed_status_port(settings: StoreSettings, count: int, address: str) -> AsyncIterator[None]:
    """Answer at the status address of a removed store, so that ``ctl ready --all`` still finds all ``count`` stores."""

    def load() -> web.Application:
        from aiohttp import web

        from flaredb.server.browser_guard import guard

        async def answer(request: web.Request) -> web.Response:
            if request.path != "/config":
                return web.Response(status=410, text="this store was removed from the cluster\n")
            addresses = {name: text for name, text in settings.to_dict()["server"].items() if name.endswith("addr")}
            return web.json_response({"processes": count, "server": addresses})

        app = web.Application(middlewares=[guard(hosts)])
        app.router.add_get("/{page:.*}", answer)
        return app

    hosts = [Address.given(text).host for text in (address, settings.server.advertise_status_addr)]
    port = None
    try:
        access = settings.security.load(hosts[:1]).listener_access(Right.CLIENT)
        port = PortMux(load, connections=ConnectionLimits(CONNECTIONS_MAX, "a fixed limit", access=access))
        port.bind(read_address(address, SETTING), SETTING)
        port.serve()
    except ConfigError as error:  # the other stores must run nevertheless
        log.warning("nothing answers at the status address of a removed store: %s", error)
    try:
        yield
    finally:
        if port is not None:
            await port.stop()
