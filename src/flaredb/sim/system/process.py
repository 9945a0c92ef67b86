"""A simulated process, which can be killed, restarted and paused. It has a clock and a core of its own."""

from dataclasses import astuple, dataclass
from typing import TYPE_CHECKING, Any

from flaredb.sim.system.loop import Loop
from flaredb.sim.world import MS, SECOND, WALL_START_MS, Action, Clock

if TYPE_CHECKING:
    from flaredb.sim.system.network import Network


@dataclass(frozen=True, slots=True)
class Costs:
    """Microseconds of a core's time that work takes. They are fixed, so that a seed repeats exactly."""

    callback: int = 0
    """One callback of the event loop, or one step of a task."""

    socket: int = 0
    """One call that sends or receives."""

    kib: int = 0
    """Each KiB that is sent or received."""

    step: int = 0
    """One step of the core of a store or of PD."""

    item: int = 0
    """Each request or Raft message in such a step."""

    comparison: int = 0
    """Each time that a client compares the keys of two commits, which it does more often when it has a backlog."""

    def times(self, factor: float) -> Costs:
        """The costs on a core that is so many times slower."""
        return Costs(*(round(cost * factor) for cost in astuple(self)))


WALL_SET_US = SECOND
"""So long after a pause of its machine, the Unix time of a process is right again."""

SERVER_COSTS = Costs(callback=5, socket=15, kib=1, step=50, item=15, comparison=2)


class Process:
    """One process, over its restarts, which ``incarnation`` counts. Its name is also its host name.

    Invariant: an action that was scheduled before a restart never runs after it, and none runs during a pause.
    """

    loop_class: Any = Loop

    def __init__(self, network: Network, name: str, costs: Costs = Costs()) -> None:
        self.network = network
        self.world = network.world
        self.name = self.machine = name
        self.neighbours: list[Process] = []
        """The other processes of its machine."""
        self.costs = costs
        self.clock = Clock(self.world, self.world.now_us / MS)
        self.incarnation = 0
        self.loop: Loop = self.loop_class(self)
        """The event loop of the current process, or of the last one."""
        self.is_up = False
        self.blocked_until_us = 0
        """The end of the last long wait of its event loop for the disk."""
        self.paused_until_us = 0
        self.stood_at_ms = 0.0
        """What its clock showed when it last stood still."""
        self._stands_until_us = self._wall_lag_us = 0
        self._held: list[tuple[Action, int]] = []
        """Actions that became due during a pause."""

    def wall_error_ms(self) -> int:
        """How far the Unix time of its machine is off."""
        return 0

    def wall_ns(self) -> int:
        """Unix time as the running code reads it."""
        return (WALL_START_MS + self.wall_error_ms()) * 1_000_000 + (self.loop.now_us - self._wall_lag_us) * 1_000

    def boot(self) -> None:
        """Begin a new process, which has nothing to do yet."""
        assert not self.is_up, f"{self.name} runs already"
        self._next_incarnation()
        self.is_up, self.loop = True, self.loop_class(self)
        self.loop.open()
        self.network.powerless.discard(self.name)

    def kill(self, *, is_power_cut: bool = False) -> None:
        """End the process. Its kernel closes its connections, unless the machine has lost its power."""
        self._next_incarnation()
        self.is_up = False
        if is_power_cut:
            self.network.powerless.add(self.name)
        self.loop.end(is_silent=is_power_cut)

    def _next_incarnation(self) -> None:
        self.incarnation += 1
        self._held.clear()
        self._restart_clocks()
        self.paused_until_us = self.blocked_until_us = 0

    @property
    def is_paused(self) -> bool:
        """True during a pause."""
        return self.world.now_us < self.paused_until_us

    @property
    def last_paused_us(self) -> int:
        """End of the last pause, or of the current one; long ago if there was none."""
        return max(self.paused_until_us, self.blocked_until_us) or -SECOND * 1_000

    def pause(self, duration_us: int) -> None:
        """Pause the process, while its kernel goes on receiving. A duration of 0 ends the current pause."""
        self._restart_clocks()
        self.paused_until_us = self.world.now_us + duration_us
        self.world.at(self.paused_until_us, self._resume)

    def pause_machine(self, duration_us: int) -> None:
        """Pause it and its neighbours as a hypervisor does: their clocks stand still. Unix time is set right later."""
        for process in (self, *self.neighbours):
            process.pause(duration_us)
            process._stop_clocks(duration_us)

    def _stop_clocks(self, duration_us: int) -> None:
        """Nothing runs during the pause, so the clocks can lose all of it at once."""
        self.stood_at_ms = self.clock.seconds_at(max(self.loop.now_us, self.world.now_us)) * 1_000
        self._stands_until_us = self.paused_until_us
        self.clock.jump(-duration_us * self.clock.rate / MS)
        self._wall_lag_us += duration_us
        self.world.after(duration_us + WALL_SET_US, self._set_wall_clock)

    def _restart_clocks(self) -> None:
        """Give back what they have lost for the rest of a pause that ends early."""
        if (left_us := self._stands_until_us - self.world.now_us) > 0:
            self.clock.jump(left_us * self.clock.rate / MS)
            self._stands_until_us = self._wall_lag_us = 0

    def _set_wall_clock(self) -> None:
        if self.world.now_us >= self._stands_until_us:
            self._wall_lag_us = 0

    def later(self, delay_us: int, action: Action) -> None:
        """Run ``action`` after ``delay_us``, or after a pause that lasts longer, unless the process ends before."""
        self.world.after(delay_us, action, self, self.incarnation)

    def hold(self, action: Action, incarnation: int) -> bool:
        """Implements world.Owner."""
        if self.world.now_us >= self.paused_until_us:
            return False
        self._held.append((action, incarnation))
        return True

    def _resume(self) -> None:
        if not self.is_paused:
            self.loop.wake()
            held, self._held = self._held, []
            for action, incarnation in held:
                self.world.after(0, action, self, incarnation)
