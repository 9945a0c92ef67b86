"""Clients that compete for a key with a ttl, as the holders of a Lock do. They are checked against the true time.

While clocks agree, a value stays for its ttl from the call that wrote it, so no two holders overlap; and it is gone
soon after its ttl from that call's return.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

from flaredb.client.core.errors import ClientError
from flaredb.client.core.results import SwapResult
from flaredb.client.core.txn import single_calls
from flaredb.client.core.txn.regions import TxnCore
from flaredb.sim.machines.txn_driver import TxnDriver
from flaredb.sim.world import MS, Violation

if TYPE_CHECKING:
    from flaredb.sim.machines.cluster import SimCluster

KEY = b"d/lease"
CLIENTS = 2
TTLS_MS = (300, 1_000, 1_000, 3_000)
RENEWED_SHARE = 0.5
PAUSE_MS_MAX = 200
LATE_MS_MAX = 100


@dataclass(slots=True)
class Swap:
    """A call that takes or renews the lease, and has returned. Each writes a value of its own."""

    client: str
    value: bytes
    ttl_ms: int
    invoked_ms: int
    returned_ms: int
    expected: bytes | None
    found: bytes | None


class Leases:
    """Runs the clients until the faults end."""

    def __init__(self, cluster: SimCluster, connect: Callable[[str], tuple[TxnCore, TxnDriver]]) -> None:
        self._cluster, self._world, self._connect = cluster, cluster.world, connect
        self._rng = cluster.world.rng("leases")
        self._calls = 0
        self._unknown: set[bytes | None] = set()
        """The values that a renewal with an unknown outcome may have replaced."""
        self.swaps: list[Swap] = []

    def start(self) -> None:
        """Start the clients."""
        for number in range(CLIENTS):
            self._pause(f"l{number}", self._connect(f"l{number}"), None)

    def check(self) -> None:
        """Errors: Violation."""
        if self._cluster.drift.missed_us or not self._cluster.wall_clocks.have_agreed:
            return
        written = {swap.value: swap for swap in self.swaps if swap.found == swap.expected}
        replaced = {swap.expected for swap in written.values()} | self._unknown
        for swap in self.swaps:
            seen = written.get(swap.found or b"")
            if seen is not None and swap.invoked_ms > seen.returned_ms + seen.ttl_ms + LATE_MS_MAX:
                raise Violation(f"lease: the value of {seen} outlasts its ttl in true time: {swap}")
            for held in written.values() if swap.found is None else ():
                is_valid = held.returned_ms < swap.invoked_ms and swap.returned_ms < held.invoked_ms + held.ttl_ms
                if is_valid and held.value not in replaced:
                    raise Violation(f"lease: the value of {held} is gone before its ttl in true time: {swap}")

    def _pause(self, name: str, client: tuple[TxnCore, TxnDriver], held: bytes | None) -> None:
        self._world.after(self._rng.randrange(PAUSE_MS_MAX * MS), lambda: self._swap(name, client, held))

    def _swap(self, name: str, client: tuple[TxnCore, TxnDriver], held: bytes | None) -> None:
        if self._cluster.is_healing:
            return
        core, driver = client
        self._calls += 1
        value, ttl_ms, invoked_ms = b"%d" % self._calls, self._rng.choice(TTLS_MS), self._world.now_us // MS
        self._unknown.add(held)

        def ended(result: Any) -> None:
            if isinstance(result, SwapResult):
                self._unknown.discard(held)
                swap = Swap(name, value, ttl_ms, invoked_ms, self._world.now_us // MS, held, result.previous)
                self.swaps.append(swap)
                self._world.trace(name, "lease", str(swap))
            elif not isinstance(result, ClientError):
                raise result
            renews = isinstance(result, SwapResult) and result and self._rng.random() < RENEWED_SHARE
            self._pause(name, client, value if renews else None)

        plan = single_calls.SingleCalls(core).compare_and_swap(KEY, held, value, ttl_ms / 1000, None, None)
        driver.start(plan, ended)
