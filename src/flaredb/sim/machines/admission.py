"""The servers' own rights check, client limits and fair scheduling before a simulated store (ADR 73, 74)."""

from __future__ import annotations

import math
from collections.abc import Callable
from dataclasses import dataclass, field
from types import SimpleNamespace
from typing import TYPE_CHECKING, Any

from flaredb.client.core.steps import Plan
from flaredb.client.core.txn.referee import Referee
from flaredb.model.client_limits import ClientLimit
from flaredb.model.commands import Request
from flaredb.model.errors import Denied
from flaredb.model.grants import Grant, Rights
from flaredb.security.rights import Caller
from flaredb.server.rights.guard import Guard
from flaredb.server.rights.table import RightsTable
from flaredb.server.turns.accounts import Accounts
from flaredb.server.turns.gate import Gate
from flaredb.server.turns.limiter import Limiter
from flaredb.sim.workloads.auditor import AUDITOR
from flaredb.sim.world import SECOND, Action, Violation
from flaredb.store.messages import RequestsReceived
from flaredb.txn.doubts import InDoubt

if TYPE_CHECKING:
    from flaredb.sim.machines.store_node import StoreNode

GRANTS = {f"t{number}": Grant({b"k": True}) for number in range(16)} | {AUDITOR: Grant({b"k": False})}
"""The clients that transfer money, one that may only read their accounts, and a table's. All others are operators."""
GRANTS |= {f"table{number}": Grant({b"d/table/": True, b"x/table/": True}) for number in range(16)}

LIMITS = {
    "t0": ClientLimit(10, 500),
    "c0": ClientLimit(1, 100),
    "c1": ClientLimit(0, 30),
    AUDITOR: ClientLimit(20, 200),
}


@dataclass(eq=False)
class _Connection:
    caller: Caller
    streams: dict[int, Any] = field(default_factory=dict)
    is_closed: bool = False
    description: str = ""
    uncounted_bytes: int = 0
    unsent_bytes: int = 0


class _UnloggedRights(RightsTable):
    def note(self, caller: Caller, denied: Denied) -> Denied:
        if caller.name != AUDITOR:
            raise Violation(f"a client that keeps to its grant is refused: {denied}")
        return denied


class Admission:
    """Lasts as long as its store's process. To the servers' code it is the event loop, the referrals and the sink."""

    def __init__(self, node: StoreNode) -> None:
        assert node.store is not None
        self._node = node
        self._connections: dict[str, Any] = {}
        stand_in: Any = self
        accounts, table, peers = Accounts(), _UnloggedRights(), node.store.peers
        table.rights = Rights(True, GRANTS, bytes(32))
        limiter = Limiter(Gate(node.submit, accounts, stand_in).submit, accounts.budgets, stand_in)
        limiter.set_limits(LIMITS)
        self._guard = Guard(table, limiter.submit, stand_in, lambda at: peers[at].region if at in peers else None)

    def submit(self, client: str, request: Request, due_us: int) -> None:
        """Take a request as a unary call with this deadline."""
        if client not in self._connections:
            self._connections[client] = _Connection(Caller(client, is_client=client in GRANTS))
        request.client = self._connections[client]
        request.call = SimpleNamespace(remaining_s=due_us / SECOND - self.time())
        request.token = (self, (request.token, due_us))
        self._guard.submit(RequestsReceived([request]))

    def answer(self, slot: tuple[Any, int], result: Any) -> None:
        """Send a result to its client."""
        if isinstance(result, InDoubt):
            self._node.cluster.referees.take(self._node, result)
        else:
            self._node.cluster.respond(self._node, slot[0], result)

    def is_given_up(self, slot: tuple[Any, int]) -> bool:
        """True if the client no longer waits."""
        return self._node.world.now_us >= slot[1]

    def flush(self) -> None:
        """Do nothing: ``answer`` sends at once."""

    def run(self, plan: Callable[[Referee], Plan[None]], done: Callable[[str], None]) -> None:
        """As Referrals.run."""
        self._node.cluster.referees.run(self._node, plan, lambda error: done(str(error or "")))

    def time(self) -> float:
        """As an event loop's."""
        return self._node.world.now_us / SECOND

    def call_later(self, delay_s: float, action: Action) -> SimpleNamespace:
        """As an event loop's."""
        pending = [action]
        self._node.later(max(0, math.ceil(delay_s * SECOND)), lambda: pending.pop()() if pending else None)
        return SimpleNamespace(cancel=pending.clear)

    def call_at(self, at_s: float, action: Action) -> SimpleNamespace:
        """As an event loop's."""
        return self.call_later(at_s - self.time(), action)

    def call_soon(self, action: Action) -> SimpleNamespace:
        """As an event loop's."""
        return self.call_later(0, action)
