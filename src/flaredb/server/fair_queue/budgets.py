"""What the limits of clients allow, and when (docs/design/load.md#fair-queue). Pure.

A request is paid for afterwards: it passes once all earlier ones are paid, so none is too large for a limit. Smaller
ones may also pass meanwhile, at a share of the rate, which the larger ones then pay for.
"""

import ipaddress
from collections import OrderedDict
from collections.abc import Mapping
from functools import lru_cache
from typing import Any, NamedTuple

from flaredb.model.client_limits import ClientLimit
from flaredb.model.errors import ServerIsBusy
from flaredb.model.outcomes import LIMITED, PER_SECOND
from flaredb.model.units import format_size
from flaredb.security.rights import ANONYMOUS, Caller

BURST_SECONDS = 0.1
LOCKING_BURST_SECONDS = 2.0
"""A client may be ahead of its rate by this much; with transactions whose locks others may wait for, by more."""

SMALL, MEDIUM, LARGE = range(3)
SMALL_SECONDS = 0.01
MEDIUM_SECONDS = 0.25
"""The classes of sizes, by the time that they take at the limit."""

SMALL_BYTES_MIN = 256
SHARE = 0.07
"""The part of the rate that each of the two smaller classes gets while the client is in debt."""

TRANSACTIONS_MAX = 4096


class Lane(NamedTuple):
    """What waits in one lane goes in order. Lanes take turns."""

    size: int | None
    """The class of its size; None: it has no bytes."""

    is_request: bool = True
    """False for the answer to a read."""

    has_locks: bool = False


class Budget:
    """One limit, and what its clients have used of it."""

    def __init__(self, name: str, limit: ClientLimit) -> None:
        self.name = name
        self.limit = limit
        self.lanes: dict[Lane, OrderedDict[Any, None]] = {}
        """What waits. No lane is empty, and the one whose turn is next comes first."""
        self.locking: OrderedDict[int, None] = OrderedDict()
        """The latest transactions that may have locks here."""
        self._requests_paid_s = self._bytes_paid_s = 0.0
        self._share_paid_s = {SMALL: 0.0, MEDIUM: 0.0}

    def size_class(self, size_bytes: int) -> int | None:
        """See Lane. Under a limit of requests alone, the parts of a large call still get a lane of their own."""
        if not size_bytes:
            return None
        rate = self.limit.bytes_per_s
        if size_bytes <= max(rate * SMALL_SECONDS, SMALL_BYTES_MIN):
            return SMALL
        return MEDIUM if size_bytes <= rate * MEDIUM_SECONDS else LARGE

    def allowed_s(self, lane: Lane) -> float:
        """When the next one of a lane may pass."""
        bytes_s = 0.0
        if lane.size is not None:
            bytes_s = min(self._bytes_paid_s, self._share_paid_s.get(lane.size, self._bytes_paid_s))
        burst_s = LOCKING_BURST_SECONDS if lane.has_locks else BURST_SECONDS
        return max(bytes_s, self._requests_paid_s if lane.is_request else 0) - burst_s

    def charge(self, requests: int, size_bytes: int, now_s: float, size: int | None = None) -> None:
        """Count requests and bytes, or with negative amounts refund them. ``size``: the class as which they passed."""
        if requests and self.limit.requests_per_s:
            self._requests_paid_s = max(self._requests_paid_s, now_s) + requests / self.limit.requests_per_s
        if size_bytes and self.limit.bytes_per_s:
            cost_s = size_bytes / self.limit.bytes_per_s
            if size is not None and size != LARGE:
                is_in_debt = self._bytes_paid_s - BURST_SECONDS > now_s
                self._share_paid_s[size] = max(self._share_paid_s[size], now_s) + cost_s / SHARE if is_in_debt else 0
            self._bytes_paid_s = max(self._bytes_paid_s, now_s) + cost_s

    def note_locking(self, start_ts: int) -> None:
        """Remember that a transaction may have locks here."""
        self.locking[start_ts] = None
        if len(self.locking) > TRANSACTIONS_MAX:
            self.locking.popitem(last=False)

    def refusal(self, lane: Lane, now_s: float) -> ServerIsBusy:
        """The error for a request that cannot wait any longer."""
        requests, size_bytes = self.limit.requests_per_s, self.limit.bytes_per_s
        rates = " and ".join([f"{requests} requests"] * bool(requests) + [format_size(size_bytes)] * bool(size_bytes))
        wait_s = max(self.allowed_s(lane) - now_s, 0) + BURST_SECONDS / 2
        return ServerIsBusy(f'{LIMITED}"{self.name}" to {rates}{PER_SECOND} at each store', int(1000 * wait_s))


class Budgets:
    """All limits of a store."""

    def __init__(self) -> None:
        self.by_name: dict[str, Budget] = {}
        self.delayed: dict[Any, tuple[int, int]] = {}
        """By connection: the number and the bytes of what waits."""

    def set_limits(self, limits: Mapping[str, ClientLimit]) -> None:
        """Go by these limits from now on. A changed one begins without debt."""
        known = {(each.name, each.limit): each for each in self.by_name.values()}
        self.by_name = {_normal(name): known.get((name, each)) or Budget(name, each) for name, each in limits.items()}

    def of(self, caller: Caller) -> Budget | None:
        """The limit of its name, else of its address, else of all anonymous clients.

        That of an address spares the certificates of nodes and operators.
        """
        if (budget := self.by_name.get(_normal(caller.label))) is not None:
            return budget
        if not caller.name:
            return self.by_name.get(ANONYMOUS)
        return self.by_name.get(_normal(caller.host)) if caller.is_client else None


@lru_cache(4096)
def _normal(name: str) -> str:
    """One spelling for each IP address."""
    try:
        address = ipaddress.ip_address(name)
    except ValueError:
        return name
    return str(getattr(address, "ipv4_mapped", None) or address)
