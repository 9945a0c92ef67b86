"""Chooses a member of PD that responds: a frozen one accepts connections, and orders cannot be repeated."""

from __future__ import annotations

import http.client
import socket
import threading
from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress

from flaredb.model.address import Address
from flaredb.security.dialling import http_connection
from flaredb.security.tls import Tls

PING_S = 1.0
PATIENCE_S = 2.0
"""After so long without its response, a member is pinged again."""


def responsive_first(places: list[Address], ping_path: str, tls: Tls) -> list[Address]:
    """The addresses, from the first that responds to a ping in time. Unchanged if none does, or there is no choice."""
    for number, place in enumerate(places if len(places) > 1 else ()):
        with suppress(OSError, http.client.HTTPException), closing(http_connection(place, PING_S, tls)) as connection:
            connection.request("GET", ping_path, headers={"Connection": "close"})
            connection.getresponse().close()
            return places[number:] + places[:number]
    return places


@contextmanager
def unless_frozen(
    connected: socket.socket, place: Address, places: list[Address], ping_path: str, tls: Tls
) -> Iterator[None]:
    """Break the connection to ``place`` if it stops responding to pings during the block, while another member does."""
    ordered = [place, *(other for other in places if other != place)]
    is_over = threading.Event()

    def watch() -> None:
        while not is_over.wait(PATIENCE_S):
            if responsive_first(ordered, ping_path, tls)[0] != place:
                with suppress(OSError):
                    socket.socket.shutdown(connected, socket.SHUT_RDWR)  # below TLS, whose state the reader is using
                return

    if len(ordered) > 1:
        threading.Thread(target=watch, name="flaredb-ping", daemon=True).start()
    try:
        yield
    finally:
        is_over.set()
