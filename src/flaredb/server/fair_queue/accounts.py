"""What a store knows of its clients: what each has asked for lately, and what waits.

*Work* is counted in bytes here: the weight of a request (work.py), and the bytes of its answer.

The gate shares a store by start-time fair queueing, on two levels: between clients (Account), and between the
connections of one client (Flow). Virtual time is measured in work. Whoever has the lowest finish tag is served next,
and serving ``work`` does this:

    virtual_time = max(virtual_time, finish_tag)    the start tag
    finish_tag = virtual_time + work

So those who wait get equal work, whatever the size of their requests, and an idle one saves up no credit.
"""

from collections import OrderedDict, deque
from typing import Any, NamedTuple

from flaredb.model.commands import Request
from flaredb.security.rights import Caller
from flaredb.server.fair_queue.budgets import Budget, Budgets
from flaredb.support.lazy_dataclasses import dataclass

IDLE_SECONDS = 10.0
"""A connection without requests for this long is forgotten, and so is a client without connections.
It is also how long a client counts as using the store, so that the large requests of others must queue."""

RATE_SAMPLES = 4
"""Totals are sampled every second, so the reported rates cover the last three to four seconds."""

ACCOUNTS_MAX = 10_000
"""Bounds the memory, because the number of addresses is unbounded."""

OTHERS = "(others)"
"""The account that further clients share, unless they have a limit."""


@dataclass(slots=True, eq=False)
class Waiting:
    """A request in the fair queue."""

    request: Request
    work: int
    """What it is expected to cause, with a guess at its answer. The finish tags grow by this."""

    sure_work: int
    """The same without the guess. The client's totals grow by this, and later by the real answer."""

    size_bytes: int
    """Of the keys and values that it writes."""

    start_ts: int
    """Of the transaction whose locks it changes; 0: none."""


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

    def __init__(self, name: str, caller: Caller, now_s: float) -> None:
        self.name = name
        self.caller = caller
        self.work = self.requests = self.bytes_written = self.bytes_read = 0
        self.samples = deque([Usage(now_s, 0, 0, 0, 0)], maxlen=RATE_SAMPLES)
        self.connections = 0
        self.waiting: dict[Flow, None] = {}
        """Its connections with waiting requests."""
        self.finish_tag = 0
        """The gate's virtual time at which its last service ends."""
        self.virtual_time = 0
        """Among its connections: the start tag of the one that was served last."""
        self.running: dict[Running, None] = {}
        """Its large requests in the store, oldest first."""
        self.running_work = 0

    def work_per_s(self, now_s: float) -> float:
        """Over the last seconds."""
        return self._per_s(self.work - self.samples[0].work, now_s)

    def report(self, budget: Budget | None, now_s: float) -> dict[str, Any]:
        """Its rates over the last seconds."""
        delayed = 0 if budget is None else sum(map(len, budget.lanes.values()))
        then = self.samples[0]
        return {
            "client": self.name,
            "work_per_s": self.work_per_s(now_s),
            "requests_per_s": self._per_s(self.requests - then.requests, now_s),
            "bytes_read_per_s": self._per_s(self.bytes_read - then.bytes_read, now_s),
            "bytes_written_per_s": self._per_s(self.bytes_written - then.bytes_written, now_s),
            "connections": self.connections,
            "waiting": sum(len(flow.urgent) + len(flow.ordinary) for flow in self.waiting) + delayed,
            "limited": budget is not None,
        }

    def _per_s(self, amount: int, now_s: float) -> float:
        return round(amount / max(now_s - self.samples[0].at_s, 1), 1)


class Flow:
    """One connection of a client."""

    def __init__(self, connection: Any, account: Account) -> None:
        self.connection = connection
        self.account = account
        self.active_s = 0.0
        self.mean_work = 0.0
        """Of the requests that it sends at once: a moving average in which the newest has the weight 1/8."""
        self.mean_answer_bytes = 0
        """The guess at its next answer: a moving average in which the newest has the weight 1/4."""
        self.unmeasured = 0
        """Requests given to the store since ``mean_answer_bytes`` was updated."""
        self.finish_tag = 0
        """Its account's virtual time at which its last service ends."""
        self.urgent: deque[Waiting] = deque()
        """Requests that end locks, and the earlier ones of their transactions. They go first."""
        self.ordinary: OrderedDict[Waiting, None] = OrderedDict()
        self.by_transaction: dict[int, list[Waiting]] = {}
        """The ordinary requests that take locks."""

    def count_answers(self) -> None:
        """Count the bytes that were sent to it since the last call."""
        connection, account = self.connection, self.account
        size_bytes = connection.uncounted_bytes
        if size_bytes:
            connection.uncounted_bytes = 0
            account.bytes_read += size_bytes
            account.work += size_bytes
            self.mean_answer_bytes += (size_bytes // (self.unmeasured or 1) - self.mean_answer_bytes) // 4
            self.unmeasured = 0


class Accounts:
    """The clients and connections of the last seconds."""

    def __init__(self) -> None:
        self.flows: dict[Any, Flow] = {}
        self._by_name: dict[str, Account] = {}
        self.budgets = Budgets()
        self.busiest = ""
        """The client with the most work, as of the last ``sample``."""

    def add(self, connection: Any, now_s: float) -> Flow:
        """Begin to count a connection."""
        name = connection.caller.label
        if len(self._by_name) >= ACCOUNTS_MAX and name not in self._by_name and name not in self.budgets.by_name:
            name = OTHERS
        account = self._by_name.get(name)
        if account is None:
            account = self._by_name[name] = Account(name, connection.caller, now_s)
        account.connections += 1
        flow = self.flows[connection] = Flow(connection, account)
        return flow

    def sample(self, now_s: float) -> bool:
        """Call it every second. It forgets what is idle, and returns False if nothing is left."""
        for connection, flow in list(self.flows.items()):
            flow.count_answers()
            is_waiting = flow in flow.account.waiting or connection in self.budgets.delayed
            if (connection.is_closed or now_s - flow.active_s > IDLE_SECONDS) and not is_waiting:
                flow.account.connections -= 1
                del self.flows[connection]
        for name, each in list(self._by_name.items()):
            if each.connections or each.work != each.samples[0].work:
                each.samples.append(Usage(now_s, each.work, each.requests, each.bytes_written, each.bytes_read))
            else:
                del self._by_name[name]
        first = max(self._by_name.values(), key=lambda account: account.work_per_s(now_s), default=None)
        self.busiest = "" if first is None else first.name
        return first is not None

    def report(self, most: int, now_s: float) -> list[dict[str, Any]]:
        """The rates of at most ``most`` clients, the busiest first."""
        delayed = {connection.caller.label for connection in self.budgets.delayed}
        active = [
            each
            for each in self._by_name.values()
            if each.work != each.samples[0].work or each.waiting or each.name in delayed
        ]
        active.sort(key=lambda account: -account.work_per_s(now_s))
        return [account.report(self.budgets.of(account.caller), now_s) for account in active[:most]]
