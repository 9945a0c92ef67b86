"""A simulated process that can be killed, restarted and paused; the base of stores and PD."""

from __future__ import annotations

from flaredb.sim.world import SECOND, Action, World


class Process:
    """One process, over its restarts, which ``incarnation`` counts.

    Invariant: an action that was scheduled before a restart never runs after it, and none runs during a pause.
    """

    def __init__(self, world: World, name: str) -> None:
        self.world = world
        self.name = name
        self.incarnation = 0
        self._paused_until_us = 0
        self._held: list[tuple[Action, int]] = []
        """Actions that became due during a pause."""

    def next_incarnation(self) -> None:
        """Cancel all scheduled actions, because the process starts or ends."""
        self.incarnation += 1
        self._held.clear()
        self._paused_until_us = 0

    @property
    def is_paused(self) -> bool:
        """True during a pause."""
        return self.world.now_us < self._paused_until_us

    @property
    def last_paused_us(self) -> int:
        """End of the last pause, or of the current one; long ago if there was none."""
        return self._paused_until_us or -SECOND * 1_000

    def pause(self, duration_us: int) -> None:
        """Pause the process: its messages wait while time passes. A duration of 0 ends the current pause."""
        self._paused_until_us = self.world.now_us + duration_us
        self.world.at(self._paused_until_us, self._resume)

    def later(self, delay_us: int, action: Action) -> None:
        """Run ``action`` after ``delay_us``, or after a pause that lasts longer, unless the process ends before."""
        self.world.after(delay_us, action, self, self.incarnation)

    def hold(self, action: Action, incarnation: int) -> bool:
        """Implements world.Owner."""
        if self.world.now_us >= self._paused_until_us:
            return False
        self._held.append((action, incarnation))
        return True

    def _resume(self) -> None:
        if not self.is_paused:
            held, self._held = self._held, []
            for action, incarnation in held:
                self.world.after(0, action, self, incarnation)
