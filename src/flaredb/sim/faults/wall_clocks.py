"""The wall clocks of all processes, of which one at a time may be far off, and checks that this decides nothing."""

from typing import TYPE_CHECKING

from flaredb.model.clocks import DELAY_MS_MAX, FRESH_MS, TOLERANCE_MS
from flaredb.model.timestamps import LOGICAL_BITS
from flaredb.sim.world import MS, WALL_START_MS, Violation

if TYPE_CHECKING:
    from flaredb.pd.core import PdCore
    from flaredb.sim.machines.cluster import SimCluster
    from flaredb.store.store import Store

ERRORS_MS = (20_000, 3_600_000, 2 * 86_400_000)
REST_MS = FRESH_MS + DELAY_MS_MAX
"""Another clock goes wrong only when no reading of the last wrong one has a vote any more."""

AHEAD_MS_MAX = 300_000
"""Bound for timestamps, which may follow an unconfirmed clock, and for stores with wrong monotonic clocks too."""


class WallClocks:
    """Knows the true time, which no process does."""

    def __init__(self, cluster: SimCluster) -> None:
        self._cluster = cluster
        self._world = cluster.world
        self._rng = self._world.rng("wall clocks")
        self._wrong, self._error_ms, self._right_since_ms = "", 0, 0
        self.used_error_ms = cluster.options.wall_skew_ms
        """Largest error of a time by which a store with expiring rows may have decided."""
        self.have_agreed = not cluster.options.faults.pd_copy_ms
        """True while PD has gone by the true time throughout."""
        if cluster.options.faults.wrong_clock_ms and self._rng.random() < 0.3:
            self._set("s1")

    def error_ms(self, name: str) -> int:
        """How far the clock of a process is set wrong."""
        return self._error_ms if name == self._wrong else 0

    def strike(self) -> None:
        """Set a clock wrong, or the wrong one right. One that is wrong when the faults end stays so."""
        if self._error_ms and self._rng.random() < 0.7:
            self._error_ms, self._right_since_ms = 0, self._true_ms()
            self._world.trace(self._wrong, "clock", "right")
        elif self._error_ms or self._true_ms() - self._right_since_ms < REST_MS:
            self._set(self._wrong)
        elif self._rng.random() < 0.4:
            members = self._cluster.pd.nodes
            leaders = [node for node in members if node.member is not None and node.member.is_leader]
            self._set(self._rng.choice(leaders or members).name)
        else:
            self._set(self._rng.choice(self._cluster.stores).name)

    def note_pd_jump(self) -> None:
        """Note that a wall clock of PD was set. PD follows a step within its tolerance, and shows no sign of it."""
        self.have_agreed = False

    def check_store(self, name: str, store: Store) -> None:
        """After a step: nothing can have expired early, nor got an expiry that is too early."""
        options = self._cluster.options
        if not (options.workload.expiring and store.time.is_known and store.peers and self._cluster.clients):
            return
        ahead_ms = store.wall_ms - self._true_ms()
        behind_ms = -ahead_ms - store.time.clock.doubt_ms
        bound_ms = AHEAD_MS_MAX if options.faults.clock_ms else options.wall_skew_ms + TOLERANCE_MS + 2 * DELAY_MS_MAX
        if max(ahead_ms, behind_ms) > bound_ms:
            raise Violation(f"a wrong clock counts: {name} judges expiry by a time that is off by {ahead_ms} ms")
        self.used_error_ms = max(self.used_error_ms, abs(ahead_ms), abs(behind_ms))

    def check_pd(self, name: str, core: PdCore) -> None:
        """After a step: neither timestamps nor the safe point have followed a clock that is ahead."""
        faults = self._cluster.options.faults
        workload = self._cluster.options.workload
        clock = core.time.clock
        if (name == self._wrong and self._error_ms) or (clock is not None and (clock.own_error_ms or clock.doubt_ms)):
            self.have_agreed = False
        if (workload.expiring or workload.collects_garbage) and not faults.pd_copy_ms:  # a recovery skips an hour
            for what, at_ms in (
                ("timestamp", core.tso.physical_ms),
                ("safe point", core.gc.safe_point >> LOGICAL_BITS),
            ):
                if at_ms > self._true_ms() + AHEAD_MS_MAX:
                    raise Violation(f"a wrong clock counts: the {what} of {name} is {at_ms - self._true_ms()} ms ahead")

    def _set(self, name: str) -> None:
        self._wrong, self._error_ms = name, self._rng.choice((-1, 1)) * self._rng.choice(ERRORS_MS)
        self._world.trace(name, "clock", f"off by {self._error_ms} ms")

    def _true_ms(self) -> int:
        return WALL_START_MS + self._world.now_us // MS
