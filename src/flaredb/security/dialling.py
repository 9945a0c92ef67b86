"""Outgoing connections of asyncio protocols and of http.client, with TLS if the process has certificates.

For gRPC channels see ``flaredb.rpc.channels``.
"""

from collections.abc import Callable
from typing import TYPE_CHECKING

from flaredb.model.address import Address
from flaredb.security.tls import HANDSHAKE_SECONDS, Tls

if TYPE_CHECKING:
    import asyncio
    import http.client


async def connect(make_protocol: Callable[[], asyncio.BaseProtocol], address: Address, tls: Tls) -> None:
    """Connect to ``address`` on the running event loop. Errors: OSError, which includes ssl.SSLError; ConfigError."""
    import asyncio  # here, because short commands only use http_connection

    loop = asyncio.get_running_loop()
    # create_connection also looks the name up. But if the caller gives up meanwhile, uvloop logs a failure as an error.
    await loop.getaddrinfo(*address)
    context = tls.client_context()
    if context is None:
        await loop.create_connection(make_protocol, *address)
    else:
        await loop.create_connection(
            make_protocol,
            *address,
            ssl=context,
            server_hostname=address.host,
            ssl_handshake_timeout=HANDSHAKE_SECONDS,
        )


def http_connection(address: Address, timeout_s: float, tls: Tls) -> http.client.HTTPConnection:
    """A connection that opens with the first request. Errors: ConfigError."""
    import http.client  # here, because servers start with connect only

    context = tls.client_context()
    if context is None:
        return http.client.HTTPConnection(*address, timeout=timeout_s)
    return http.client.HTTPSConnection(*address, timeout=timeout_s, context=context)
