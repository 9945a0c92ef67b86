"""Clients that take ids and timestamps from PD all the time.

They check that nothing is given twice, and that timestamps are in real-time order.
"""

from collections.abc import Callable
from typing import TYPE_CHECKING, Any

from flaredb.pd.cluster.messages import AllocIds, PdError, TakeTimestamps, Timestamps
from flaredb.sim.world import MS, Violation

if TYPE_CHECKING:
    from flaredb.sim.machines.cluster import SimCluster

CLIENTS = 3
CALL_TIMEOUT_MS = 2_000
IDS_SHARE = 0.3


class PdClients:
    """A timestamp must be later than all that had been received, by any client, before its call began."""

    def __init__(self, cluster: SimCluster) -> None:
        self._cluster = cluster
        self._rng = cluster.world.rng("pd clients")
        self._newest = (0, 0)
        self._stamps: dict[int, list[tuple[int, int]]] = {}
        """Millisecond -> (first, last) counter of each answer."""

        self._ids: set[int] = set()
        self.answers = 0
        self._received: set[int] = set()
        self._newest_ts = 0
        """Of the timestamps that clients with transactions have received, from PD or from a proxy."""

    def start(self) -> None:
        """Begin to call."""
        for number in range(CLIENTS):
            self._call(f"t{number}")

    def forget_ids(self) -> None:
        """Forget allocated ids: a PD restored from a backup does not know those that no store has reported."""
        self._ids.clear()

    def checking(self, name: str, done: Callable[[Any], None]) -> Callable[[Any], None]:
        """What checks the timestamp for which a client asks now, and passes it on."""
        before = self._newest_ts

        def check(ts: Any) -> None:
            if isinstance(ts, int):
                if ts <= before or ts in self._received:
                    why = "which is given twice" if ts in self._received else f"but {before} was received before"
                    self._cluster.world.fail(Violation(f"{name} gets timestamp {ts}, {why}"))
                self._received.add(ts)
                self._newest_ts = max(self._newest_ts, ts)
            done(ts)

        return check

    def _call(self, name: str) -> None:
        before, count = self._newest, self._rng.choice((1, 1, 1_000))
        call = AllocIds(1) if self._rng.random() < IDS_SHARE else TakeTimestamps(count)

        def answered(answer: Any) -> None:
            if isinstance(answer, Timestamps):
                self._check_stamp(name, answer, before)
            elif isinstance(answer, int):
                self._check_id(name, answer)
            else:
                assert isinstance(answer, str | PdError), f"unknown answer {answer!r}"
            self._cluster.world.after(self._rng.randrange(1, 200) * MS, lambda: self._call(name))

        # Any member first: one that no longer leads must not answer.
        self._cluster.pd.ask_first(name, self._rng.randrange(len(self._cluster.pd.nodes)))
        self._cluster.pd.call(name, call, answered, CALL_TIMEOUT_MS)

    def _check_stamp(self, name: str, stamp: Timestamps, before: tuple[int, int]) -> None:
        first, last = stamp.logical - stamp.count + 1, stamp.logical
        if (stamp.physical_ms, first) <= before:
            raise Violation(f"{name} gets timestamp {stamp.physical_ms}.{first}, but {before} was received before")
        known = self._stamps.setdefault(stamp.physical_ms, [])
        for other_first, other_last in known:
            if first <= other_last and other_first <= last:
                raise Violation(f"{name} gets timestamp {stamp.physical_ms}.{first}, which is given twice")
        known.append((first, last))
        self._newest = max(self._newest, (stamp.physical_ms, last))
        self.answers += 1

    def _check_id(self, name: str, number: int) -> None:
        if number in self._ids:
            raise Violation(f"{name} gets the id {number}, which is given twice")
        self._ids.add(number)
        self.answers += 1
