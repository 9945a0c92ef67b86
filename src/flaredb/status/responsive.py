"""Chooses a member of PD that responds: a frozen one accepts connections, and orders cannot be repeated."""

import http.client
import queue
import socket
import threading
from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress

from flaredb.model.address import Address
from flaredb.model.pd_errors import LEADERLESS
from flaredb.security.dialling import http_connection
from flaredb.security.tls import Tls

STAGGER_S = 0.5
"""If a member has not responded to a ping after this time, the next one is pinged as well."""

PING_S = 3.0
"""Generous, because a member loads its HTTP library at the first request."""

PATIENCE_S = 2.5
"""After so long without its response, a member is pinged again."""


def responsive_first(places: list[Address], ping_path: str, tls: Tls) -> list[Address]:
    """The addresses, from the first that responds to a ping in time. Unchanged if none does, or there is no choice.

    A member that knows no leader may be cut off from it, so the others are asked too.
    """
    if len(places) == 1:
        return places
    outcomes: queue.SimpleQueue[int | None] = queue.SimpleQueue()
    leaderless: list[int] = []

    def ping(number: int) -> None:
        responder = None
        try:
            with suppress(OSError, http.client.HTTPException), closing(connections[number]) as connection:
                connection.request("GET", ping_path, headers={"Connection": "close"})
                with connection.getresponse() as response:
                    if response.getheader(LEADERLESS):
                        leaderless.append(number)
                    else:
                        responder = number
        finally:
            outcomes.put(responder)

    connections = [http_connection(place, PING_S, tls) for place in places]
    begun = failed = 0
    while failed < len(places):
        if begun < len(places):
            threading.Thread(target=ping, args=(begun,), name="flaredb-ping", daemon=True).start()
            begun += 1
        try:
            if (first := outcomes.get(timeout=STAGGER_S)) is not None:
                return places[first:] + places[:first]
            failed += 1
        except queue.Empty:
            if leaderless and begun == len(places):
                break
    first = min(leaderless, default=0)
    return places[first:] + places[:first]


@contextmanager
def unless_frozen(
    connected: socket.socket, place: Address, places: list[Address], ping_path: str, tls: Tls
) -> Iterator[None]:
    """Break the connection to ``place`` if pings during the block find it frozen or cut off, and another member not."""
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
