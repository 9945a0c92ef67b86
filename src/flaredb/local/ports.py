"""Free ports for processes that must know each other's addresses before they start."""

import os
import random
import socket
import sys
from collections import OrderedDict
from collections.abc import Iterator
from itertools import chain

HOST = "127.0.0.1"
# Below the range from which systems take the source ports of outgoing connections: a dialler that retries a dead
# server inside that range can be given the very port it dials, and so connect to itself.
_FIRST, _LAST = 21_000, 32_000

# Another command could choose the same port before its server has started. So each choice binds a name in Linux's
# abstract socket namespace, which other commands check. The kernel releases the name when the process ends, and keeps
# network namespaces apart, as for ports. Only the newest CLAIMS_MAX names are kept. Other systems have no such names.
CLAIMS_MAX = 256
_claims: OrderedDict[int, int] = OrderedDict()


def is_free(port: int) -> bool:
    """True if this machine's loopback address has no listener on the port now."""
    with socket.socket(socket.AF_INET, socket.SOCK_STREAM) as probe:
        probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        try:
            probe.bind((HOST, port))
        except OSError:
            return False
    return True


def claim(port: int) -> bool:
    """Reserve the port among the FlareDB commands of this machine; False if it is reserved already."""
    if port in _claims:
        return False
    if sys.platform != "linux":
        return True
    with socket.socket(socket.AF_UNIX, socket.SOCK_STREAM) as name:
        try:
            name.bind(f"\0flaredb-port-{port}")
        except OSError:
            return False
        _claims[port] = name.detach()
    if len(_claims) > CLAIMS_MAX:
        os.close(_claims.popitem(last=False)[1])
    return True


class PortPicker:
    """Picks ports that are free, not reserved by another command, and not picked before."""

    def __init__(self) -> None:
        self._taken: set[int] = set()
        self._candidates = self._shuffled()

    def pick(self, preferred: int = 0) -> int:
        """Pick the preferred port if it is free, even if another command has reserved it; otherwise any free one.

        Errors: OSError if no port is free.
        """
        if preferred and preferred not in self._taken and is_free(preferred):
            claim(preferred)
            self._taken.add(preferred)
            return preferred
        return self._first_of(self._candidates)

    def pick_default(self, port: int) -> int:
        """Pick a default port if it is free and no other command has reserved it; otherwise any free one.

        Errors: OSError if no port is free.
        """
        return self._first_of(chain((port,), self._candidates))

    def _first_of(self, candidates: Iterator[int]) -> int:
        for port in candidates:
            if port not in self._taken and is_free(port) and claim(port):
                self._taken.add(port)
                return port
        raise OSError(f"no free port between {_FIRST} and {_LAST}")

    @staticmethod
    def _shuffled() -> Iterator[int]:
        ports, rng = list(range(_FIRST, _LAST)), random.SystemRandom()
        while ports:
            yield ports.pop(rng.randrange(len(ports)))
