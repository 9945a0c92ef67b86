"""What a store knows of its clients: what each has asked for lately, what waits, and what its limit allows."""

from __future__ import annotations

from collections import OrderedDict, deque
from collections.abc import Mapping
from typing import Any, NamedTuple

from flaredb.lazy_dataclasses import dataclass
from flaredb.model.client_limits import ClientLimit
from flaredb.model.commands import Request

BURST_SECONDS = 0.1
"""A limited client may be ahead of its rate by this much."""

DEBT_SECONDS_MAX = 4.0
"""What a client has got beyond its limit delays it for at most this long."""

IDLE_SECONDS = 10.0
"""A connection without requests for this long is forgotten, and so is a client without connections."""

RATE_SAMPLES = 4
ACCOUNTS_MAX = 10_000
OTHERS = "(others)"
"""The account that further clients share, unless they have a limit."""

TRANSACTIONS_MAX = 4096


@dataclass(slots=True, eq=False)
class Waiting:
    """A request that waits for its turn."""

    request: Request
    work: int
    """What it is expected to cause."""

    sure_work: int
    size_bytes: int
    start_ts: int
    due_s: float
    """From then on its client's limit does not delay it."""


@dataclass(slots=True, eq=False)
class Running:
    """A large request that the store works on, and until when it counts as such."""

    work: int
    until_s: float


class Usage(NamedTuple):
    """Totals of a client at some time."""

    at_s: float
    work: int
    requests: int
    bytes_written: int
    bytes_read: int


class Account:
    """One client: all connections with one certificate's name, or without a certificate from one address."""

    def __init__(self, name: str, limit: ClientLimit | None, now_s: float) -> None:
        self.name = name
        self.limit = limit
        self.work = self.requests = self.bytes_written = self.bytes_read = 0
        self.samples = deque([Usage(now_s, 0, 0, 0, 0)], maxlen=RATE_SAMPLES)
        self.connections = 0
        self.waiting: dict[Flow, None] = {}
        """Its connections with waiting requests."""
        self.served = 0
        """Its place among the clients: the lowest goes first."""
        self.level = 0
        """The ``served`` at which its last connection began a turn. An idle one saves up no more."""
        self.running: dict[Running, None] = {}
        """Oldest first."""
        self.running_work = 0
        self.locking: OrderedDict[int, None] = OrderedDict()
        """While it is limited: its latest transactions that may have locks here."""
        self._requests_paid_s = self._bytes_paid_s = 0.0

    @property
    def allowed_s(self) -> float:
        """When its limit allows the next request."""
        return max(self._requests_paid_s, self._bytes_paid_s) - BURST_SECONDS

    def set_limit(self, limit: ClientLimit | None) -> None:
        """A changed limit begins without debt."""
        if limit != self.limit:
            self.limit = limit
            self._requests_paid_s = self._bytes_paid_s = 0.0
            self.locking.clear()

    def charge(self, requests: int, size_bytes: int, now_s: float) -> None:
        """Count requests and bytes towards its limit, if it has one."""
        if self.limit is not None:
            self._requests_paid_s = _paid_s(self._requests_paid_s, requests, self.limit.requests_per_s, now_s)
            self._bytes_paid_s = _paid_s(self._bytes_paid_s, size_bytes, self.limit.bytes_per_s, now_s)

    def note_locking(self, start_ts: int) -> None:
        """Remember that a transaction may have locks here."""
        self.locking[start_ts] = None
        if len(self.locking) > TRANSACTIONS_MAX:
            self.locking.popitem(last=False)

    def work_per_s(self, now_s: float) -> float:
        """Over the last seconds."""
        return self._per_s(self.work - self.samples[0].work, now_s)

    def report(self, now_s: float) -> dict[str, Any]:
        """Its rates over the last seconds."""
        then = self.samples[0]
        return {
            "client": self.name,
            "work_per_s": self.work_per_s(now_s),
            "requests_per_s": self._per_s(self.requests - then.requests, now_s),
            "bytes_read_per_s": self._per_s(self.bytes_read - then.bytes_read, now_s),
            "bytes_written_per_s": self._per_s(self.bytes_written - then.bytes_written, now_s),
            "connections": self.connections,
            "waiting": sum(len(flow.urgent) + len(flow.ordinary) for flow in self.waiting),
            "limited": self.limit is not None,
        }

    def _per_s(self, amount: int, now_s: float) -> float:
        return round(amount / max(now_s - self.samples[0].at_s, 1), 1)


def _paid_s(before_s: float, amount: int, per_s: int, now_s: float) -> float:
    return min(max(before_s, now_s) + amount / per_s, now_s + DEBT_SECONDS_MAX) if per_s and amount else before_s


class Flow:
    """One connection of a client."""

    def __init__(self, connection: Any, account: Account) -> None:
        self.connection = connection
        self.account = account
        self.active_s = 0.0
        self.mean_work = 0.0
        """Of the requests that it sends at once."""
        self.mean_answer_bytes = 0
        self.unmeasured = 0
        """Requests given to the store since ``mean_answer_bytes`` was updated."""
        self.served = 0
        """Its place among its client's connections: the lowest goes first."""
        self.urgent: deque[Waiting] = deque()
        """They go first, and no limit delays them."""
        self.ordinary: OrderedDict[Waiting, None] = OrderedDict()
        self.ordinary_bytes = 0
        self.by_transaction: dict[int, list[Waiting]] = {}
        """The ordinary requests that take locks."""

    def count_answers(self, now_s: float) -> None:
        """Count the bytes that were sent to it since the last call."""
        connection, account = self.connection, self.account
        size_bytes = connection.uncounted_bytes
        if size_bytes:
            connection.uncounted_bytes = 0
            account.bytes_read += size_bytes
            account.work += size_bytes
            if account.limit is not None:
                account.charge(0, size_bytes, now_s)
            self.mean_answer_bytes += (size_bytes // (self.unmeasured or 1) - self.mean_answer_bytes) // 4
            self.unmeasured = 0


class Accounts:
    """The clients and connections of the last seconds."""

    def __init__(self) -> None:
        self.flows: dict[Any, Flow] = {}
        self._by_name: dict[str, Account] = {}
        self._limits: Mapping[str, ClientLimit] = {}
        self.busiest = ""
        """The client with the most work, as of the last ``sample``."""

    def set_limits(self, limits: Mapping[str, ClientLimit]) -> None:
        """Go by these limits from now on."""
        self._limits = limits
        for name, account in self._by_name.items():
            account.set_limit(limits.get(name))

    def add(self, connection: Any, now_s: float) -> Flow:
        """Begin to count a connection."""
        name = connection.caller.label
        if len(self._by_name) >= ACCOUNTS_MAX and name not in self._by_name and name not in self._limits:
            name = OTHERS
        account = self._by_name.get(name)
        if account is None:
            account = self._by_name[name] = Account(name, self._limits.get(name), now_s)
        account.connections += 1
        flow = self.flows[connection] = Flow(connection, account)
        return flow

    def delayed_of(self, connection: Any) -> tuple[int, int]:
        """The number and bytes of a connection's requests that wait because of a limit."""
        flow = self.flows.get(connection)
        return (0, 0) if flow is None or flow.account.limit is None else (len(flow.ordinary), flow.ordinary_bytes)

    def sample(self, now_s: float) -> bool:
        """Call it every second. It forgets what is idle, and returns False if nothing is left."""
        for connection, flow in list(self.flows.items()):
            flow.count_answers(now_s)
            if (connection.is_closed or now_s - flow.active_s > IDLE_SECONDS) and flow not in flow.account.waiting:
                flow.account.connections -= 1
                del self.flows[connection]
        for name, each in list(self._by_name.items()):
            if each.connections or each.work != each.samples[0].work or each.allowed_s > now_s:
                each.samples.append(Usage(now_s, each.work, each.requests, each.bytes_written, each.bytes_read))
            else:
                del self._by_name[name]
        first = max(self._by_name.values(), key=lambda account: account.work_per_s(now_s), default=None)
        self.busiest = "" if first is None else first.name
        return first is not None

    def report(self, most: int, now_s: float) -> list[dict[str, Any]]:
        """The rates of at most ``most`` clients, the busiest first."""
        active = [each for each in self._by_name.values() if each.work != each.samples[0].work or each.waiting]
        active.sort(key=lambda account: -account.work_per_s(now_s))
        return [account.report(now_s) for account in active[:most]]
