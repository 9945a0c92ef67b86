"""Finds out what listens where PD was expected, because users often give a store's address instead of PD's."""

import http.client
from collections.abc import Iterable

from flaredb.model.address import Address
from flaredb.security.dialling import http_connection
from flaredb.security.tls import NO_TLS, Tls
from flaredb.status.tls_trouble import describe_tls_trouble

TIMEOUT_S = 2.0
_BYTES_MAX = 256 * 1024


def describe_strangers(places: Iterable[Address], tls: Tls = NO_TLS) -> str:
    """Say why PD cannot be asked at these addresses, and what to name instead; "" if that is not known."""
    places = list(places)
    for place in places:
        if trouble := describe_tls_trouble(place, tls):
            return trouble
    strangers = "; ".join(filter(None, (describe_stranger(place, tls) for place in places)))
    return f"{strangers}: give PD's address with --pd or FLAREDB_URL" if strangers else ""


def describe_stranger(place: Address, tls: Tls = NO_TLS) -> str:
    """Name what listens there instead of PD, and PD's address if it can be found; "" if it is PD or not known."""
    try:
        if _ask(place, "/pd/api/v1/version", tls) is not None:
            return ""
        kind = _ask(place, "/engine_type", tls)
    except http.client.BadStatusLine as error:
        if str(error.args[0]).startswith("\0\0"):  # a frame of HTTP/2; HTTP/1 begins with letters
            return f"{place} is not PD's address but a gRPC server's, such as a store's port for clients"
        if isinstance(error, http.client.RemoteDisconnected):
            return f"{place} closes the connection without an answer: it is not PD, or a PD that is shutting down"
        return f"{place} is not PD's address: what listens there does not speak HTTP"
    except OSError, http.client.HTTPException:
        return ""
    if kind is None:
        return f"{place} is not PD's address but another web server's"
    return f"{place} is not PD's address but a store's status port{_pd_of(place, tls)}"


def _pd_of(place: Address, tls: Tls) -> str:
    """PD's address according to the settings that a store shows."""
    import json  # imported here, because `flaredb kv get` uses this module too and must start fast

    try:
        endpoints = json.loads(_ask(place, "/config", tls) or "")["pd"]["endpoints"]
        return f", whose PD is at {', '.join(map(str, endpoints))}"
    except OSError, http.client.HTTPException, ValueError, LookupError, TypeError:
        return ""


def _ask(place: Address, path: str, tls: Tls) -> str | None:
    """The text of a page, None if there is no such page. Errors: OSError, HTTPException."""
    connection = http_connection(place, TIMEOUT_S, tls)
    try:
        connection.request("GET", path, headers={"Connection": "close"})
        response = connection.getresponse()
        text = response.read(_BYTES_MAX).decode("utf-8", "replace")
        return text if response.status == 200 else None
    finally:
        connection.close()
