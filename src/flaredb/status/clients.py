"""The busiest clients of all stores."""

from collections.abc import Iterable
from dataclasses import dataclass

from flaredb.status.store_pages import Page, items_in

_SUMMED = ("work_per_s", "requests_per_s", "bytes_read_per_s", "bytes_written_per_s", "connections", "waiting")


@dataclass(slots=True)
class ClientLoad:
    """What a client has asked of all stores in the last seconds."""

    client: str
    """The name in its certificate, or without one its address."""

    work_per_s: float = 0.0
    """An estimate, in which writing one byte is 1."""

    requests_per_s: float = 0.0
    bytes_read_per_s: float = 0.0
    bytes_written_per_s: float = 0.0
    connections: int = 0
    waiting: int = 0
    """Requests that wait for their turn or for the limit."""

    limited: bool = False


def busiest_clients(pages: Iterable[Page]) -> tuple[ClientLoad, ...]:
    """Add up the stores' answers to /clients, the busiest first."""
    found: dict[str, ClientLoad] = {}
    for page in pages:
        for each in items_in(page):
            load = found.setdefault(each["client"], ClientLoad(each["client"]))
            load.limited |= each["limited"]
            for name in _SUMMED:
                setattr(load, name, round(getattr(load, name) + each[name], 1))
    return tuple(sorted(found.values(), key=lambda load: (-load.work_per_s, load.client)))


def printable(name: str) -> str:
    """A client's name for a terminal, with escapes for control characters."""
    return "".join(char if char.isprintable() else ascii(char)[1:-1] for char in name)
