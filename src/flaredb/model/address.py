"""Addresses: parsing and formatting "host:port", with brackets around IPv6 hosts."""

import re
from typing import NamedTuple

PORT_MAX = 65_535
EXAMPLES = 'host:port, such as "127.0.0.1:20160" or "[::1]:20160"'
_NAME = re.compile(r"[A-Za-z0-9_](?:[A-Za-z0-9._-]{0,252})")
_ZONE = re.compile(r"[A-Za-z0-9._-]{1,32}")
_SOCKET_SCHEMES = ("unix", "unix-abstract", "vsock")


class Address(NamedTuple):
    """A host and a port. Written as text, an IPv6 host gets its brackets back."""

    host: str
    """A name or an IP address, IPv6 without brackets. Empty: all interfaces."""

    port: int

    @classmethod
    def parse(cls, text: str, default_port: int | None = None) -> Address:
        """Read "host:port"; with ``default_port`` the port may be missing.

        Errors: ValueError that says what is wrong and how an address is written.
        """
        if text.partition(":")[0] in _SOCKET_SCHEMES and "/" in text:
            raise ValueError(f"Unix sockets are not supported: write {EXAMPLES}")
        host, colon, port = text.rpartition(":")
        if default_port is not None and (not colon or text.endswith("]")):
            host, port = text, str(default_port)
        if not port.isascii() or not port.isdigit() or len(port) > 5 or int(port) > PORT_MAX:
            raise ValueError(f"it is not an address: write {EXAMPLES}")
        if host.startswith("[") and host.endswith("]"):
            if not _is_ipv6(host[1:-1]):
                raise ValueError(f"{host} is not an IPv6 address: write {EXAMPLES}")
            return cls(host[1:-1], int(port))
        if _is_ipv6(host) or _is_ipv6(text):
            raise ValueError(f"an IPv6 address stands in brackets: write {EXAMPLES}")
        if host and not _NAME.fullmatch(host):
            raise ValueError(f"it is not an address: write {EXAMPLES}")
        return cls(host, int(port))

    @classmethod
    def given(cls, text: str) -> Address:
        """Parse an address reported by another process. An invalid one becomes a wildcard host with port 0."""
        try:
            return cls.parse(text)
        except ValueError:
            return cls("", 0)

    @property
    def is_wildcard(self) -> bool:
        """True if the host means all interfaces: processes can listen on it, but clients cannot connect to it."""
        return not self.host.strip("0:.")

    def __str__(self) -> str:
        return f"[{self.host}]:{self.port}" if ":" in self.host else f"{self.host}:{self.port}"


def without_port(address: str) -> str:
    """An address or URL with port 0, at which nothing can listen; "" stays.

    TiKV's clients give up on a store that is unknown or has no address, but ask again for one that they cannot reach.
    """
    return address and f"{address.rpartition(':')[0]}:0"


def _is_ipv6(text: str) -> bool:
    if text.count(":") < 2:
        return False
    import ipaddress  # here, because most addresses are names or IPv4 and never need it

    number, percent, zone = text.partition("%")
    try:
        ipaddress.IPv6Address(number)
    except ValueError:
        return False
    return not percent or bool(_ZONE.fullmatch(zone))
