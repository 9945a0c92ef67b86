"""Chooses a member of PD that responds: a frozen one accepts connections, and orders cannot be repeated."""

from __future__ import annotations

import http.client
from contextlib import closing, suppress

from flaredb.model.address import Address
from flaredb.security.dialling import http_connection
from flaredb.security.tls import Tls

PING_S = 1.0


def responsive_first(places: list[Address], ping_path: str, tls: Tls) -> list[Address]:
    """The addresses, from the first that responds to a ping in time. Unchanged if none does, or there is no choice."""
    for number, place in enumerate(places if len(places) > 1 else ()):
        with suppress(OSError, http.client.HTTPException), closing(http_connection(place, PING_S, tls)) as connection:
            connection.request("GET", ping_path, headers={"Connection": "close"})
            connection.getresponse().close()
            return places[number:] + places[:number]
    return places
