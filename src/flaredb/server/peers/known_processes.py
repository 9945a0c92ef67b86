"""Refuses connections of a second process that runs as the same store, also while PD is unavailable.

PD decides which process may run as a store (pd/cluster/store_processes.py). Until PD knows, the other stores protect
the regions: they accept no votes and no acknowledgements from a copy of a data directory.
"""

from flaredb.model.cluster import NO_PROCESS, StoreProcess
from flaredb.model.ids import StoreId
from flaredb.wire.peers.peer_stream import Hello

STORES_MAX = 1_024
SILENCE_SECONDS = 3.0
"""A process that has sent nothing for this long may have died with its machine."""

RESTART_SECONDS = 0.5
"""No process is restarted faster than this."""


class KnownProcesses:
    """The latest process of each store that connected."""

    def __init__(self) -> None:
        self._latest: dict[StoreId, StoreProcess] = {}

    def refusal(self, hello: Hello, silent_seconds: float | None, idle_seconds: float = 0.0) -> str | None:
        """Return why the process must not connect; None if it may.

        ``silent_seconds`` is how long bytes have been missed on the store's open connection; None if there is none.
        ``idle_seconds`` also counts the time in which none were expected.
        """
        reported, latest = hello.process, self._latest.get(hello.from_store, NO_PROCESS)
        if reported == NO_PROCESS:
            return None
        if latest not in (NO_PROCESS, reported) and latest.token != reported.token:
            if silent_seconds is not None and silent_seconds < SILENCE_SECONDS:
                if reported.generation > latest.generation and idle_seconds >= RESTART_SECONDS:
                    return (
                        f"another process runs as store {hello.from_store}, or did until just now, as before a power "
                        f"loss; this one is accepted once the other has been silent for {SILENCE_SECONDS:g} s"
                    )
                return (
                    f"another process runs as store {hello.from_store} and is connected; one of the two has a copy of "
                    "the other's data directory, and the later one must be stopped"
                )
            if reported.generation <= latest.generation:
                return (
                    f"the data directory of this process is an older copy of that of store {hello.from_store}, or its "
                    "disk has lost synced writes: it lacks writes that the store has acknowledged, and must not serve"
                )
        if hello.from_store in self._latest or len(self._latest) < STORES_MAX:
            self._latest[hello.from_store] = reported
        return None

    def forget(self, store_id: StoreId) -> None:
        """Forget a process that was sent nothing, and so has acknowledged nothing."""
        self._latest.pop(store_id, None)
