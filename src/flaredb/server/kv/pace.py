"""How much new work each round of a store's event loop admits (ADR 109).

It is a token bucket with a clock of its own, like a window of TCP: the work that a round has done earns the credit for
the next one, times a gain that follows the round's length. The work under way therefore doubles while rounds are short,
stays the same while they are on target, and shrinks while they are longer. Some credit is always left, for light kinds.
"""

from __future__ import annotations

import math

from flaredb.model.load_control import FEW, LONG_MEMORY_MS, MEMORY_MS

ROUND_SECONDS, ROUND_SECONDS_MAX = 0.02, 0.04
"""Bounds of the target: how much of a round the admitted calls should take."""


class Pace:
    """The credit for new calls, in the unit of store/costs.py."""

    def __init__(self) -> None:
        self._work = self._credit = 0.0
        """What admitted calls have given to the core in this round, and what new calls may cost."""
        self._batch, self._starved = 0.0, 0
        """Their work since the last long round, and how many long rounds in a row have had next to none."""
        self._round_s = self._usual_s = 0.0
        """Averages over the last rounds and over MEMORY_MS. Each round counts by its length, because most are short."""
        self._target_s = self._wanted_s = ROUND_SECONDS
        self._raised_s = 0.0
        """The target while the rounds are long for a reason that has no price."""
        self._is_idle = True
        self._idle_s: float | None = 0
        """For how long they have had no work. After long enough, a call is admitted without credit. While the usual
        round is too long, the calls are probably just at other stores, and come back."""

    def afford(self, allowed_s: float) -> None:
        """Let rounds be as long as all kinds of call can afford. They have ``allowed_s`` to spare for each request."""
        self._wanted_s = min(max(allowed_s / FEW, ROUND_SECONDS), ROUND_SECONDS_MAX)

    def count(self, work: float) -> None:
        """Count a request of an admitted call."""
        self._work += work
        self._batch += work

    @property
    def has_work(self) -> bool:
        """True if admitted calls have made a request in this round."""
        return self._work > 0

    def begin_round(self, passed_s: float, is_saving: bool, own_share: float = 1) -> None:
        """Earn credit. ``is_saving``: a call waits for it. ``own_share``: the admitted calls' part of the time."""
        last_s = passed_s * own_share
        sunk_s = min(self._raised_s * math.exp(-1000 * last_s / LONG_MEMORY_MS), 2 * self._round_s)
        self._raised_s, self._target_s = sunk_s, max(sunk_s, self._wanted_s)
        self._round_s += (last_s - self._round_s) * min(last_s / self._target_s, 1) / 2
        self._usual_s += (min(last_s, FEW * self._target_s) - self._usual_s) * min(1000 * passed_s / MEMORY_MS, 1)
        if last_s > self._target_s:
            self._batch, self._starved = 0, self._starved + 1 if self._batch < FEW and is_saving else 0
            if self._starved >= FEW:  # holding calls back has not shortened the rounds
                self._raised_s, self._starved = 2 * self._round_s, 0
        earned = self._work * max(2 - self._round_s / self._target_s, 1 / FEW)
        self._credit = self._credit + earned if is_saving else max(self._credit, earned)
        # The work of one round runs in the next, which therefore is not idle.
        self._idle_s = None if self._work else 0 if self._idle_s is None else self._idle_s + last_s
        excess_s = max((self._round_s - self._target_s) / FEW, 2 * (self._usual_s - self._target_s))
        self._is_idle = self._idle_s is not None and self._idle_s >= excess_s
        self._work = 0

    def admits(self, cost: float) -> bool:
        """True if there is credit for a call, which then takes it. If the store is idle, one call needs none."""
        if cost > self._credit and not self._is_idle:
            return False
        self._credit, self._is_idle = max(self._credit - cost, 0), False
        return True
