"""The requests that a store cannot serve yet. They have had no effect, and are admitted anew when they wake.

Requests that wait for a key are not here, because they keep their place in its queue (txn/region_txns.py).
See docs/design/cores.md#requests.
"""

from enum import Enum
from typing import NamedTuple

from flaredb.model.commands import Request
from flaredb.model.ids import RegionId
from flaredb.store.writes.written_keys import WrittenKeys


class Awaited(Enum):
    """What all regions of a store may wait for."""

    REGIONS = "the store's first regions"
    TIMESTAMP = "a timestamp of PD"
    CLOCK = "the time by which rows expire"
    LINKS = "room on the links to other stores"


Reason = Awaited | RegionId
"""A region's id stands for a leader of that region."""


class Parked(NamedTuple):
    """A request, and when it is refused."""

    request: Request
    until_ms: int
    pd_request: int = 0
    """The number of the request to PD that it waits for (txn/pd_time.py)."""

    written: WrittenKeys | None = None
    """Of a raw write that waits for the links."""


class ParkedRequests:
    """Invariants: no queue is empty; each is in the order of arrival."""

    __slots__ = ("queues",)

    def __init__(self) -> None:
        self.queues: dict[Reason, list[Parked]] = {}

    def add(self, reason: Reason, parked: Parked) -> None:
        """Keep a request."""
        self.queues.setdefault(reason, []).append(parked)

    def take(self, reason: Reason) -> list[Parked]:
        """Remove and return all that wait for this reason."""
        return self.queues.pop(reason, [])
