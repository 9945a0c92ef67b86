"""Clients that watch all keys, by the real client core, and check that no event is missing and none comes twice.

The old value of each event must be the new value of the event before it, for each key. All values differ, so a gap, a
repetition or a wrong order would break this chain. In the end the last values must be those in the cluster.

Now and then a watcher pauses, or starts again from a revision, as a process that was restarted does.
"""

from typing import TYPE_CHECKING, Any

from flaredb.client.core.errors import TimeoutError
from flaredb.client.core.limits import ClientOptions
from flaredb.client.core.retry import Core
from flaredb.client.core.watching import Watching
from flaredb.model.errors import FlareDBError
from flaredb.sim.machines.client import Driver
from flaredb.sim.world import MS, Violation

if TYPE_CHECKING:
    from flaredb.sim.machines.cluster import SimCluster

BEGIN_MS = 5_000
WAIT_MS = 3_000
RESTARTS = 0.02
PAUSES = 0.02
PAUSE_MS_MAX = 5_000


class SimWatcher:
    """One watcher. It never stops by itself."""

    def __init__(self, cluster: SimCluster, name: str) -> None:
        self._cluster = cluster
        self._world = cluster.world
        self._name = name
        self._rng = self._world.rng(name)
        self.values: dict[bytes, bytes | None] = {}
        """The last value seen of each key."""

        self.events = 0
        self._watching = self._new_watching(None)

    def start(self) -> None:
        """Begin to watch."""
        self._begin()

    def missing(self, rows: dict[bytes, bytes]) -> str:
        """The first difference between what was seen and the cluster's rows, in words; empty if there is none."""
        for key, value in self.values.items():
            if rows.get(key) != value:
                return f"{self._name} last saw {value!r} for {key!r}, and the cluster has {rows.get(key)!r}"
        return ""

    def _new_watching(self, after: str | None) -> Watching:
        options = ClientOptions(timeout_ms=BEGIN_MS, watch_wait_ms=WAIT_MS)
        core = Core(options, lambda: self._world.now_us // MS, self._rng)
        self._driver = Driver(self._cluster, self._name, core)
        return Watching(core, b"", b"", after, with_old=True)

    def _begin(self) -> None:
        self._driver.start(self._watching.begin(self._world.now_us // MS + BEGIN_MS), self._on_begun)

    def _on_begun(self, outcome: Any) -> None:
        if isinstance(outcome, TimeoutError):
            self._watching = self._new_watching(self._watching.revision if self.events else None)
            self._begin()
        else:
            self._read(outcome)

    def _read(self, outcome: Any) -> None:
        """Check the events that have come, and wait for the next."""
        if isinstance(outcome, FlareDBError):
            raise Violation(f"{self._name}: {type(outcome).__name__}: {outcome}")
        while (event := self._watching.pop()) is not None:
            known = self.values.get(event.key, event.old_value)
            if event.old_value != known:
                raise Violation(
                    f"{self._name} saw {known!r} for {event.key!r}, then {event.old_value!r} -> {event.value!r}"
                )
            self.values[event.key] = event.value
            self.events += 1
            if self._rng.random() < RESTARTS:
                self._watching = self._new_watching(event.revision)
                self._begin()
                return
        pause_ms = self._rng.randrange(PAUSE_MS_MAX) if self._rng.random() < PAUSES else 0
        self._world.after(pause_ms * MS, lambda: self._driver.start(self._watching.fetch(None), self._read))
