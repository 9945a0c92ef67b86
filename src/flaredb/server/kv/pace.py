"""How much new work each round of a store's event loop admits (ADR 109).

A round admits as much as the last one has done, times ``2 - length / target``. So the work under way stays the same
while rounds are on target, doubles while they are short, and gets nothing new from twice the target on. A call counts
with all the work that it will bring, so long transactions cause no waves. What light kinds have got beyond the pace is
subtracted, and a flood of long calls shortens the target.
"""

from __future__ import annotations

ROUND_SECONDS = 0.03

LONG_FLOOD_SHARE = 0.6
"""The target counts with this part under a flood of long calls, which would else run out of time halfway."""

IDLE_ROUNDS = 10
"""After so many rounds, a call is admitted in any case. An idle loop has many rounds, so it is never kept idle."""

DEBT_CALLS = 3
"""Such calls take from later credit, but no more than so many of them cost."""

FEW_REQUESTS = 3
"""A long round with fewer requests has another cause, such as a large write or a busy machine."""


class Pace:
    """The credit for new work. Its unit is that of server/kv/shares.py."""

    def __init__(self) -> None:
        self._work = self._credit = self._spare = 0.0
        """What has gone to the core in this round; what may be admitted; and what light kinds may get beyond that."""
        self._spared = 0.0
        """What they have got so in this round. The next round admits that much less."""
        self._round_s = 0.0
        """An average in which each round counts by its length, because most are short even under overload."""
        self._target_s = ROUND_SECONDS
        self._requests, self._per_long_round = 0, 2.0 * FEW_REQUESTS
        self._closed_rounds = 0

    def count(self, work: float) -> None:
        """Count a request that goes to the core."""
        self._work += work
        self._requests += 1

    def begin_round(self, round_s: float, has_backlog: bool, has_long_flood: bool = False) -> None:
        """Earn the credit for the next round, after one that took ``round_s`` and has left a backlog or not."""
        target_s = self._target_s
        self._round_s += (min(round_s, 3 * target_s) - self._round_s) * min(round_s / target_s, 1) / 2
        self._target_s = max(self._target_s * 0.93**round_s, ROUND_SECONDS)
        if round_s > target_s and (has_backlog or self._work):  # otherwise its length is only the loop's recent lag
            self._per_long_round += (min(self._requests, 4 * FEW_REQUESTS) - self._per_long_round) / 8
            self._requests = 0
            if self._per_long_round < FEW_REQUESTS:  # holding requests back cannot shorten such rounds
                self._target_s, self._per_long_round = 2 * min(round_s, 3 * target_s), 2.0 * FEW_REQUESTS
        length = self._round_s / target_s / (LONG_FLOOD_SHARE if has_long_flood else 1)
        earned = max(self._work * (2 - length) - self._spared, 0)
        self._credit = max(self._credit, earned) if self._credit > 0 else self._credit + earned
        self._work, self._spare, self._spared = 0, self._work + 1, 0
        self._closed_rounds = self._closed_rounds + 1 if has_backlog else IDLE_ROUNDS * (self._round_s < target_s)

    def admits(self, cost: float, is_light: bool) -> bool:
        """True if there is room for a call, which then takes it. Light kinds get as much as the last round has done."""
        if self._credit > 0:
            self._credit -= cost
        elif is_light and self._spare > 0:
            self._spare, self._spared = self._spare - cost, self._spared + cost
            return True
        elif self._closed_rounds >= IDLE_ROUNDS:
            self._credit -= cost if self._credit > -DEBT_CALLS * cost else 0
        else:
            return False
        self._closed_rounds = 0
        return True
