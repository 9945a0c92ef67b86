"""The data browser on PD's port. PD reads with its own access, so it shows data only to those who have as much."""

import ipaddress
from collections.abc import Awaitable, Callable, Mapping

from aiohttp import web

from flaredb.model.address import Address
from flaredb.rpc.channels import address_of_url
from flaredb.security.rights import Right
from flaredb.server.listener_access import Security
from flaredb.server.pd.console.browse.route import BROWSE, browse_route
from flaredb.server.pd.console.browse.worker import Worker
from flaredb.server.pd.pages.answers import refusal
from flaredb.server.pd.pages.api import PdApi
from flaredb.server.pd.pages.relay import RELAYED

_PROXY_HEADERS = (RELAYED, "Forwarded", "Via", "X-Forwarded-For", "X-Forwarded-Host", "X-Real-IP")


class PdBrowsing:
    """Checks who asks, and has a Worker answer."""

    def __init__(self, api: PdApi, security: Security) -> None:
        self._api = api
        self._security = security
        self._address = address_of_url(api.client_url)
        self._worker = Worker(self._address, security.outgoing.files)

    def route(self) -> web.RouteDef:
        """It needs the middleware ``check_access``."""
        return browse_route(self._worker.answer)

    async def stop(self, _app: web.Application) -> None:
        """End the worker."""
        await self._worker.stop()

    @web.middleware
    async def check_access(
        self, request: web.Request, handler: Callable[[web.Request], Awaitable[web.StreamResponse]]
    ) -> web.StreamResponse:
        """Refuse data to everybody else, and name the command that reads with their own access."""
        if request.path == BROWSE and (why := self._refusal(request)):
            return refusal(403, why)
        return await handler(request)

    def _refusal(self, request: web.Request) -> str:
        transport, command = request.transport, f"flaredb console --pd {self._address}"
        if self._security.tls:
            has_certificate = transport is not None and transport.get_extra_info("ssl_object") is not None
            is_operator = transport is not None and Right.OPERATOR in self._security.rights_of(transport)
            if has_certificate and is_operator and RELAYED not in request.headers:
                return ""
            return (
                "PD shows data only to an operator's certificate. To see the data that your certificate may read, "
                f"run: {command} --cacert FILE --cert FILE --key FILE"
            )
        if is_local(self._api.host, request.remote or "", request.headers):
            return ""
        return (
            "Without TLS, PD shows data only on its own machine, and only if its address is a local one. "
            f"On a machine that can reach the stores, run: {command}"
        )


def is_local(own_host: str, peer: str, headers: Mapping[str, str]) -> bool:
    """True if PD is known by a loopback address, and a request comes from there without a sign of a proxy."""
    try:
        asked = Address.parse(headers.get("Host", ""), 80).host
    except ValueError:
        return False
    return all(map(_is_loopback, (own_host, peer, asked))) and not any(name in headers for name in _PROXY_HEADERS)


def _is_loopback(host: str) -> bool:
    """True only for what no DNS server can point elsewhere."""
    try:
        return host == "localhost" or ipaddress.ip_address(host).is_loopback
    except ValueError:
        return False
