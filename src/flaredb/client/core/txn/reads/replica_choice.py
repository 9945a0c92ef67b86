"""Chooses the replica for a read, by the times that a client has measured of each store (docs/design/leaders.md).

A follower asks its leader, so it never responds sooner than that one, however busy that is. It can only shorten the
leader's queue. So the choice is a latency window over moving averages, as in MongoDB's drivers, which opens with the
leader's queueing delay. That is measured as in TCP Vegas: the mean time of a read, less the shortest.

All of this is hints. Any thread may change them, and be interrupted anywhere.
"""

from collections import defaultdict
from collections.abc import Callable
from math import inf
from random import Random

from flaredb.client.core.region_cache import Route
from flaredb.model.ids import StoreId

WEIGHT, SMOOTHING_S = 1 / 4, 0.04
"""Of a new time in a moving average. A leader's spans at least that time, or one slow frame would be all of it."""

SLOW_SMOOTHING_S = 0.5
"""For comparing leaders. Under an even load, their queues differ by chance from one moment to the next."""

WINDOW = 2
"""A time is much longer than another if it is so many times as long."""

PEAK, SURGE = 1.15, 1.5
"""A mean counts as the time without followers only up to the first multiple of the slow mean, because the rest may be
chance. Beyond the second, the load has risen, and all of it counts."""

SLOWDOWN_MAX = 1.1
"""Of the mean time of all reads, over that of the leader without followers.

The leader's time is the peak of a varying mean, so the true slowdown can be greater. It must stay below 1 / 0.8.
"""

RELIEF_MAX = 3
"""Two followers shorten a leader's queue by this factor. If it has shrunk more, so has the load."""

RISE_MAX = 1.05
"""Of a follower's response time with each probe. One probe that meets a short queue must not keep readers away."""

MEMORY_S = 30
"""A leader's shortest time counts for this long, or up to twice as long."""

QUICK_S = 0.001
"""A timestamp that takes no longer is not suspected of being chance."""

GOLDEN_RATIO = (5**0.5 - 1) / 2
"""The fractional parts of its multiples are spread evenly between 0 and 1."""

IDLE_MIN, IDLE_PERIOD_S = 0.05, 0.1
"""The least share of a core that the client's process is taken to have left, and how often that is measured."""


class LeaderTimes:
    """How long a store takes for the reads of regions that it leads."""

    def __init__(self) -> None:
        self.last_s = self._renews_s = -inf
        self.shortest_s = self._young_shortest_s = inf
        self.mean_s = self.slow_mean_s = 0.0
        self.unshared_s = 0.0
        """Stands for the mean without followers: the highest, as far as they can explain the difference."""
        self.lot = self._drawn_s = 0.0
        """Between 0 and 1: the lower, the more a follower may cost. It stays for half the time of a read, so that one
        which has taken a timestamp for a follower's sake usually gets there."""

    @property
    def spare_s(self) -> float:
        """So much time may the use of followers add to an average read."""
        return SLOWDOWN_MAX * self.unshared_s - self.mean_s

    def draw(self, now_s: float) -> None:
        """Draw the next lot if that is due."""
        if abs(now_s - self._drawn_s) >= self.mean_s / 2:
            self.lot, self._drawn_s = (self.lot + GOLDEN_RATIO) % 1, now_s

    def note(self, took_s: float, now_s: float) -> None:
        """Take the time of a read. A single long one, as behind a lock or for a new connection, counts little."""
        passed_s, self.last_s = abs(now_s - self.last_s), now_s
        self.draw(now_s)
        if now_s >= self._renews_s:
            self._renews_s = now_s + MEMORY_S
            self.shortest_s, self._young_shortest_s = self._young_shortest_s, inf
        if took_s < self._young_shortest_s:
            self._young_shortest_s, self.shortest_s = took_s, min(took_s, self.shortest_s)
        self.mean_s += min(WEIGHT, passed_s / SMOOTHING_S) * (min(took_s, 2 * self.mean_s or inf) - self.mean_s)
        self.slow_mean_s += min(1, passed_s / SLOW_SMOOTHING_S) * (self.mean_s - self.slow_mean_s)
        level_s = self.mean_s if self.mean_s > SURGE * self.slow_mean_s else min(self.mean_s, PEAK * self.slow_mean_s)
        self.unshared_s = min(max(self.unshared_s, level_s), RELIEF_MAX * max(self.mean_s, self.slow_mean_s))


class FollowerTimes:
    """How long a store takes for the reads of regions that it follows."""

    def __init__(self) -> None:
        self.next_probe_ms = self.reads_until_probe = 0
        self.mean_s = 0.0
        self.response_s = inf
        """How soon it responds if it need not ask a leader."""

    @property
    def is_known(self) -> bool:
        """True if it has served a probe, and has not failed since."""
        return self.response_s < inf

    def note(self, took_s: float) -> None:
        """Take the time of a read."""
        self.mean_s += WEIGHT * (took_s - self.mean_s) if self.mean_s else took_s

    def note_probe(self, took_s: float, response_s: float) -> None:
        """Take the times of a probe that it has served. Probes are rare, so one counts as much as several reads."""
        self.mean_s = (self.mean_s + took_s) / 2 if self.mean_s else took_s
        self.response_s = min(response_s, RISE_MAX * self.response_s)

    def note_failure(self, took_s: float) -> None:
        """Take the time that a read has cost in vain."""
        self.response_s, self.mean_s = inf, max(took_s, self.mean_s)


class ReplicaChoice:
    """The times of all stores. The clocks resolve microseconds; ``cpu_s`` is the CPU time of this process."""

    probe_ms, probe_reads = 1_000, 32
    """So much time, and so many reads that it could have served, pass between two probes of a store."""

    def __init__(self, now_s: Callable[[], float], cpu_s: Callable[[], float] = float) -> None:
        self.now_s, self._cpu_s = now_s, cpu_s
        self._idle, self._idle_since = 1.0, (-inf, 0.0)
        self._timestamp_s = 0.0
        self.leaders: defaultdict[StoreId, LeaderTimes] = defaultdict(LeaderTimes)
        self.followers: defaultdict[StoreId, FollowerTimes] = defaultdict(FollowerTimes)

    def note_leader(self, store_id: StoreId, began_s: float) -> None:
        """Note that a leader has served a read."""
        now_s, (since_s, cpu_before_s) = self.now_s(), self._idle_since
        self.leaders[store_id].note(now_s - began_s, now_s)
        if now_s >= since_s + IDLE_PERIOD_S:
            self._idle_since = now_s, (cpu_s := self._cpu_s())
            self._idle = min(max(1 - (cpu_s - cpu_before_s) / (now_s - since_s), IDLE_MIN), 1)

    def note_timestamp(self, began_s: float) -> None:
        """Note that PD has issued a timestamp. A single long wait, as for a new connection, counts little."""
        self._timestamp_s = min(self.now_s() - began_s, WINDOW * max(self._timestamp_s, QUICK_S))

    def begin_probes(self, route: Route, now_ms: int) -> list[Route]:
        """Count a read of a region. Returns the routes to the followers that the caller should probe."""
        due = []
        for each in route.for_replica_reads()[1:]:
            follower = self.followers[each.store_id]
            follower.reads_until_probe -= 1
            if follower.reads_until_probe <= 0 and follower.next_probe_ms <= now_ms and self._has_room(route, each):
                follower.reads_until_probe, follower.next_probe_ms = self.probe_reads, now_ms + self.probe_ms
                due.append(each)
        return due

    def helpers(self, route: Route) -> list[Route]:
        """The routes to the followers that respond much sooner than the leader at ``route``, and keep up with it.

        The queue of a busy client is mostly its own, and smaller frames for more stores would only lengthen it.
        """
        leader = self.leaders[route.store_id]
        queue_s = (leader.mean_s - leader.shortest_s) * self._idle
        return [
            each
            for each in route.for_replica_reads()[1:]
            if WINDOW * (follower := self.followers[each.store_id]).response_s < queue_s
            and follower.mean_s < WINDOW * leader.unshared_s
            and self._has_room(route, each)
        ]

    def _has_room(self, route: Route, follower: Route, /) -> bool:
        """False if the follower's store is about as slow for the regions that it leads. Sharing only adds work then."""
        leader, other = self.leaders[route.store_id], self.leaders[follower.store_id]
        is_outdated = 1_000 * (leader.last_s - other.last_s) > self.probe_ms
        return is_outdated or WINDOW * other.slow_mean_s <= leader.slow_mean_s

    def is_worth_a_timestamp(self, route: Route) -> bool:
        """Whether the next read of several keys should take one, without which only the leader can serve it.

        It pays for that even if the leader is then chosen. So only as many take one as the spare time allows.
        """
        if not (helpers := self.helpers(route)):
            return False
        leader = self.leaders[route.store_id]
        extra_s = sum(self.followers[each.store_id].mean_s - leader.mean_s for each in helpers) / (1 + len(helpers))
        return leader.lot * (self._timestamp_s + extra_s) < leader.spare_s

    def choose(self, route: Route, helpers: list[Route], rng: Random, /) -> Route | None:
        """One of the helpers, or None for the leader. Each gets an equal share, unless that would cost too much."""
        if not (at := int(rng.random() * (1 + len(helpers)))):
            return None
        leader, helper = self.leaders[route.store_id], helpers[at - 1]
        is_worth_it = leader.lot * (self.followers[helper.store_id].mean_s - leader.mean_s) < leader.spare_s
        leader.draw(self.now_s())
        return helper if is_worth_it else None
