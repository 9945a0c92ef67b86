"""What requests cost the model's stores and PD, and the rate at which clients with one call each are served.

The costs are CPU seconds of real stores, from ``python -m bench store_costs``. A store's loop takes all requests that
have arrived as one batch. So the more wait, the fewer steps, log entries and syncs each of them costs.
"""

from dataclasses import dataclass, field

READ, ROW_READ, READ_STEP = 30e-6, 12e-6, 390e-6
WRITE, ROW_WRITE, ENTRY, SYNC = 73e-6, 84e-6, 290e-6, 1_350e-6
FOLLOWED_ROW, FOLLOWED_ENTRY, FOLLOWED_SYNC = 33e-6, 80e-6, 700e-6
STEPS_PER_SYNC, STEPS_PER_FOLLOWED_SYNC = 3.0, 1.3
IDLE, IDLE_PER_PARTNER = 0.0055, 0.0012
"""Cores."""

MONITORED_MAX = 5
"""Further partners cost an idle store nothing."""

PD_REQUEST, PD_IDLE = 180e-6, 0.015
"""For any number of timestamps, as ``python -m bench scaling`` shows it. A heartbeat counts as two requests."""

PROXIED, PROXY_REQUEST = 50e-6, 100e-6
"""Estimates for a store as a proxy: a client's request for a timestamp, and its own request to PD."""

CROWDED = 12
"""PD names proxies once so many requests wait for it."""


@dataclass(slots=True, eq=False)
class Duty:
    """What a store has to do for one transaction, on average."""

    cores: float
    """What it has for requests, at the speed of the measured stores."""

    reads: float = 0.0
    writes: float = 0.0
    seconds: float = 0.0
    """Of requests and rows, which no batch saves."""

    written_regions: int = 0
    followed: list[tuple[Duty, float]] = field(default_factory=list)
    """The leader and the writes of each region that it follows."""

    timestamps: float = 0.0
    turn_s: float = 0.0
    """The timestamps for which it is the proxy, and the time in which PD serves each proxy once."""

    cycle_s: float = 0.0
    """From one batch to the next; 0 while the loop keeps up with single requests."""

    busy: float = 0.0
    steps_per_s: float = 0.0

    @property
    def unbatched_s(self) -> float:
        """``seconds``, with those of a proxy."""
        return self.seconds + PROXIED * self.timestamps

    def serve(self, rate: float) -> float:
        """Find the shortest cycle that keeps up with the rate. Returns how many callers wait here."""
        reads, writes, left = rate * self.reads, rate * self.writes, self.cores - rate * self.unbatched_s
        timestamps = rate * self.timestamps
        entries = sum(rate * each / (1 + rate * each * leader.cycle_s) for leader, each in self.followed)
        kinds = (  # arrivals in a second, the queues among which they divide, and the cost and steps of a batch
            (timestamps / max(1.0, timestamps * self.turn_s), 1, PROXY_REQUEST, 0.0),
            (reads, 1, READ_STEP, 1.0),
            (writes, max(self.written_regions, 1), ENTRY, 0.0),
            (writes, 1, SYNC - FOLLOWED_SYNC, STEPS_PER_SYNC - STEPS_PER_FOLLOWED_SYNC),
            (writes + entries, 1, FOLLOWED_SYNC, STEPS_PER_FOLLOWED_SYNC),
            (entries, max(len(self.followed), 1), FOLLOWED_ENTRY, 0.0),
        )
        cycle_s = 0.0
        while True:  # Newton's method, on the inverse of the batches' cost
            spent = slope = self.steps_per_s = 0.0
            for arrivals, queues, cost, steps in kinds:
                batches = arrivals / (1 + arrivals * cycle_s / queues)
                spent, slope = spent + cost * batches, slope + cost * batches**2 / queues
                self.steps_per_s += steps * batches
            if spent <= 1.01 * left:
                break
            cycle_s += spent * (spent / left - 1) / slope
        self.cycle_s, self.busy = cycle_s, min(1.0, 1 - (left - spent) / self.cores)
        # A request waits for half of the batch before its own.
        queued = 1.5 * (cycle_s * (reads + writes) + max(timestamps * cycle_s, timestamps * self.turn_s - 1))
        return queued + (reads * READ_STEP + writes * (SYNC + FOLLOWED_SYNC)) / self.cores


@dataclass(frozen=True, slots=True)
class PdDuty:
    """``cores``: what PD has left for timestamps. ``timestamps``: of one transaction, on average."""

    cores: float
    timestamps: float
    has_proxies: bool = True
    """False for TiKV's clients, which always ask PD."""


def serve(duties: list[Duty], pd: PdDuty, callers: float, demand: float = float("inf")) -> float:
    """The transactions a second, up to ``demand``. The duties are left with their cycles and loads at that rate."""
    pd_s = PD_REQUEST * pd.timestamps / pd.cores
    rate = _rate(duties, pd_s, callers, demand)
    if not pd.has_proxies or _waiting_at_pd(rate * pd_s) < CROWDED:
        return rate
    for duty in duties:
        duty.timestamps, duty.turn_s = pd.timestamps / len(duties), len(duties) * PD_REQUEST / pd.cores
    return _rate(duties, 0.0, callers, demand)


def _waiting_at_pd(busy: float) -> float:
    return busy / (1 - busy)


def _rate(duties: list[Duty], pd_s: float, callers: float, demand: float) -> float:
    longest_s = max([pd_s, *(duty.unbatched_s / duty.cores for duty in duties)])
    limit = 1 / longest_s if longest_s else 0.0
    low, high = 0.0, min(limit, demand)
    leaders_first = sorted(duties, key=lambda duty: -duty.writes)
    for _ in range(9):
        rate = (low + high) / 2
        waiting = _waiting_at_pd(rate * pd_s) + sum(duty.serve(rate) for duty in leaders_first)
        low, high = (rate, high) if waiting < callers else (low, rate)
    return rate
