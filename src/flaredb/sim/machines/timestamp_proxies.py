"""Stores as proxies for timestamps, as in server/kv/timestamp_proxy.py, and the check of what clients get."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from typing import TYPE_CHECKING, Any

from flaredb.model.timestamp_batches import TimestampBatches
from flaredb.model.timestamps import LOGICAL_BITS
from flaredb.pd.cluster.messages import TakeTimestamps, Timestamps
from flaredb.sim.world import MS, Violation

if TYPE_CHECKING:
    from flaredb.sim.machines.cluster import SimCluster
    from flaredb.sim.machines.store_node import StoreNode

PROXY_WAIT_MS, AVOIDED_MS = 1_000, 10_000
Done = Callable[[Timestamps | None], None]


class _Proxy:
    """That of one process."""

    def __init__(self, node: StoreNode) -> None:
        self._node, self._incarnation = node, node.incarnation
        self._batches = TimestampBatches()
        self._response: Any = None

    def ask(self, done: Done) -> None:
        def respond(ts: int | None) -> None:
            if ts is None:
                done(None)
                return
            logical, whole = ts % (1 << LOGICAL_BITS), self._response
            done(replace(whole, logical=logical, count=1, spare=whole.logical + whole.spare - logical))

        self._batches.add(respond, 1, 0)
        self._request()

    def _request(self) -> None:
        node = self._node

        def arrive(response: Any) -> None:
            node.world.after(0, lambda: self._take(response), node, self._incarnation)

        if self._batches.waiting and not self._batches.count:
            self._batches.begin()
            node.cluster.pd.call(node.name, TakeTimestamps(self._batches.count), arrive, PROXY_WAIT_MS)

    def _take(self, response: Any) -> None:
        if isinstance(response, Timestamps):
            self._response = response
            self._batches.finish(response.physical_ms << LOGICAL_BITS | response.logical)
        else:
            self._batches.fail(None)
        self._request()


class SimProxies:
    """Clients share the first ``timestamp_proxies`` stores, and avoid one that has failed."""

    def __init__(self, cluster: SimCluster) -> None:
        self._cluster = cluster
        self._rng = cluster.world.rng("timestamp proxies")
        self._proxies: dict[tuple[str, int], _Proxy] = {}
        self._avoided_until_us: dict[tuple[str, str], int] = {}
        self._received: set[int] = set()
        self.newest_ts = 0
        """Of those that any client has received from a proxy."""

    def ask(self, client: str, done: Done, timeout_ms: int) -> None:
        """``done`` gets a timestamp, or None if the client has to ask PD."""
        world, network = self._cluster.world, self._cluster.network
        nodes = self._cluster.stores[: self._cluster.options.timestamp_proxies]
        nodes = [node for node in nodes if self._avoided_until_us.get((client, node.name), 0) <= world.now_us]
        if not nodes:
            done(None)
            return
        node, is_done = self._rng.choice(nodes), False

        def finish(stamp: Timestamps | None) -> None:
            nonlocal is_done
            if not is_done:
                is_done = True
                if stamp is None:
                    self._avoided_until_us[client, node.name] = world.now_us + AVOIDED_MS * MS
                done(stamp)

        def respond(stamp: Timestamps | None) -> None:
            network.send_call(node.name, client, lambda: finish(stamp))

        def arrive() -> None:
            if node.store is None:
                respond(None)
                return
            proxy = self._proxies.setdefault((node.name, node.incarnation), _Proxy(node))
            node.later(0, lambda: proxy.ask(respond))

        world.after(min(timeout_ms, PROXY_WAIT_MS) * MS, lambda: finish(None))
        network.send_call(client, node.name, arrive)

    def check(self, client: str, ts: int, newest_before: int) -> None:
        """Take a timestamp that a client has received. ``newest_before``: ``newest_ts`` when it asked."""
        if ts <= newest_before:
            raise Violation(f"{client} gets timestamp {ts}, but {newest_before} was received before")
        if ts in self._received:
            raise Violation(f"{client} gets timestamp {ts}, which is given twice")
        self._received.add(ts)
        self.newest_ts = max(self.newest_ts, ts)
