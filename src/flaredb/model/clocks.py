"""Cluster time: the time that most clocks agree on. Expiry, timestamps and garbage collection use it.

Processes send each other readings of their wall clocks. Each keeps the cluster time as an offset from its monotonic
clock, so it goes on without any message, and only a majority can change it. While the local wall clock is within
TOLERANCE_MS of it, the wall clock is used as it is.

The rule is a form of Marzullo's algorithm, by which NTP selects its sources:

1. A reading is an interval. A report echoes the last one that its sender has received, so its delay is at most that
   round trip (Cristian's method). The other clock then shows a time in [reading, reading + round trip].
2. Each machine has one vote, because its processes share a clock. Each of its n processes has the weight 1/n.
3. The *floor* is the highest lower bound that a majority reaches, and the *ceiling* is the lowest upper bound that a
   majority does not exceed. These are weighted medians. If most clocks are right, each of the two majorities has a
   right one, so the true time lies between floor and ceiling, however far off the other clocks are.
4. The cluster time stays while it lies between them. Otherwise it moves to the point between them that is nearest to
   the local clock if that is within TOLERANCE_MS, and else to the floor.
5. If two halves of the votes are more than TOLERANCE_MS apart, neither wins. A cluster time that exists is only kept
   between floor and ceiling. Without one, ``time_ms`` is the earliest clock, and ``doubt_ms`` reaches to the latest.

A store takes the result of PD's leader instead of voting, since that process hears all clocks.

All offsets here are a Unix time minus this process's monotonic time, in milliseconds. See docs/design/pd.md#clocks.
"""

from collections import Counter
from collections.abc import Iterable
from typing import Annotated, Literal

import msgspec

from flaredb.support.lazy_dataclasses import dataclass

TOLERANCE_MS = 1_000
"""Clocks that differ by no more than this agree. A smaller step of the local clock is no jump."""

DELAY_MS_MAX = 3_000
"""A reading that may have been under way for longer is not used. This bounds the width of an interval."""

FRESH_MS = 6_000
"""How long a reading has a vote: three of the exchanges that a store has with PD every 2 s."""

VOTE_INTERVAL_MS = 500
"""Readings that confirm the cluster time cause a vote only this often. One that contradicts it does so at once."""

JUMP_WAIT_MS = 1_000
"""After the local clock has jumped ahead: how long to wait for news that the others did too."""

MAJORITY_WAIT_MS = 1_500
"""After the first reading of another clock: how long to wait for a majority."""

GAP_MS_MAX = 30_000
"""A process that did not run for longer cannot tell a pause from a jump of its monotonic clock, and asks the others."""

_Time = Annotated[int, msgspec.Meta(ge=0, le=1 << 53)]
_Number = Annotated[int, msgspec.Meta(ge=0, le=2**63 - 1)]

Kind = Literal["peer", "store", "pd"]
Source = tuple[Kind, int]
"""Another process. A peer shares a Raft group with this one: it is a store to stores, a member to members of PD."""

PD: Source = ("pd", 0)
"""PD's leader, as a store sees it. It hears all clocks, so the result of its vote counts."""


class ClockReport(msgspec.Struct, array_like=True, frozen=True, gc=False):
    """What a process tells another about the time."""

    wall_ms: _Time
    agreed_ms: _Time = 0
    """The sender's cluster time; 0: it is not sure of it."""

    is_voted: bool = False
    """A recent vote has confirmed ``agreed_ms``."""

    machine: _Number = 0
    """Equal for processes that share a clock; 0: not known."""

    process: _Number = 0
    sent_ms: _Time = 0
    """The sender's monotonic time."""

    echo_process: _Number = 0
    echo_ms: _Time = 0
    """``sent_ms`` of the last report of ``echo_process``, plus the time since it came. It bounds the delay."""

    timestamp_ms: Annotated[int, msgspec.Meta(ge=0, lt=1 << 45)] = 0
    """From PD: what its newest timestamp shows, if that is far ahead of the clock. To PD: the last one so heard."""


@dataclass(slots=True)
class _Reading:
    """The offset of a clock lies in [low, high]."""

    low: int
    high: int
    machine: int
    fresh_until_ms: int = 0
    agreed: int | None = None
    """Lower bound of the offset of that process's cluster time."""
    is_voted: bool = False

    def distance(self, offset: int) -> int:
        """How far the clock is at least ahead of ``offset``; negative: behind."""
        return min(max(offset, self.low), self.high) - offset


class ClusterClock:
    """The cluster time as one process knows it. Call ``advance`` first in each step."""

    def __init__(self, process: int) -> None:
        """``process``: a random number above 0, drawn at the start."""
        self.machine = 0
        """See ClockReport.machine. Set it before the first step."""
        self.is_known = False
        """False while nothing may be decided by the time: no other clock was heard yet, or this one has just jumped."""
        self.time_ms = 0
        """A Unix time that has certainly come; 0 if none is known."""
        self.doubt_ms = 0
        """How much later it may be. Above 0 only if clocks disagree and there never was a majority."""
        self.upsets = 0
        """Number of jumps and gaps. The others should be asked at once after each."""
        self._process = process
        self._now_ms = self._own = 0
        self._agreed: int | None = None
        self._is_local = False
        """``_agreed`` was last confirmed while no other machine was known, so it may rest on one clock."""
        self._expected: set[Source] = set()
        self._readings: dict[Source, _Reading] = {}
        self._echoes: dict[Source, tuple[int, int]] = {}
        self._elsewhere: set[Source] = set()
        """Processes that are known to run on other machines."""
        self.here: set[Source] = set()
        """Those that are known to run on this one."""
        self._waits_until_ms = self._next_vote_ms = self._voted_until_ms = 0

    # ------------------------------------------------ inputs

    def advance(self, now_ms: int, wall_ms: int) -> None:
        """Take the local clocks: the monotonic one, and Unix time."""
        own = wall_ms - now_ms
        passed_ms, jump_ms = now_ms - self._now_ms, own - self._own
        self._now_ms, self._own = now_ms, own
        has_run_ahead = -passed_ms - TOLERANCE_MS <= jump_ms < -TOLERANCE_MS  # the monotonic clock did, alone
        if has_run_ahead or not 0 <= passed_ms <= GAP_MS_MAX:
            self.upsets += 1
            self._agreed = None
            self._next_vote_ms = self._voted_until_ms = 0
            self._readings.clear()
            self._echoes.clear()
        elif abs(jump_ms) > TOLERANCE_MS:
            self.upsets += 1
            self._voted_until_ms = 0
            self._waits_until_ms = now_ms + JUMP_WAIT_MS
            for reading in self._readings.values():
                reading.fresh_until_ms = 0
        self._show()

    def expect(self, kind: Kind, ids: Iterable[int]) -> None:
        """Set which processes of one kind have a vote."""
        expected = {source for source in self._expected if source[0] != kind} | {(kind, at) for at in ids}
        for source in self._expected - expected:
            self._readings.pop(source, None)
            self._echoes.pop(source, None)
            self._elsewhere.discard(source)
            self.here.discard(source)
        if expected - self._expected:
            self.wait_for_majority()
        self._expected = expected
        self._show()

    def wait_for_majority(self) -> None:
        """Unless the time is agreed, do not use it for a moment: more clocks are about to be heard."""
        if self._agreed is None:
            self._waits_until_ms = self._now_ms + MAJORITY_WAIT_MS
            self._show()

    def hear(self, source: Source, report: ClockReport) -> None:
        """Take the report of another process."""
        if source not in self._expected:
            return
        now_ms = self._now_ms
        self._echoes[source] = report.process, report.sent_ms - now_ms
        if report.machine not in (0, self.machine):
            self._elsewhere.add(source)
            self.here.discard(source)
            if self._is_local:
                self._agreed, self._is_local, self._voted_until_ms = None, False, 0
                self.wait_for_majority()
        elif report.machine:
            self._elsewhere.discard(source)
            self.here.add(source)
        delay_ms = abs(now_ms - report.echo_ms)
        if report.echo_process == self._process and delay_ms <= DELAY_MS_MAX:
            low = report.wall_ms - now_ms
            agreed = report.agreed_ms - now_ms if report.agreed_ms else None
            machine = report.machine or self.machine
            self._take(source, _Reading(low, low + delay_ms, machine, now_ms + FRESH_MS, agreed, report.is_voted))

    # ------------------------------------------------ results

    def report(self, to: Source, asked: ClockReport | None = None) -> ClockReport:
        """The report for another process. ``asked``: the one that it has just sent, if this is the response."""
        now_ms = self._now_ms
        process, offset = (asked.process, asked.sent_ms - now_ms) if asked else self._echoes.get(to, (0, 0))
        agreed_ms = now_ms + self._agreed if self._agreed is not None and self.is_known else 0
        wall_ms, is_voted = max(now_ms + self._own, 0), now_ms < self._voted_until_ms
        return ClockReport(wall_ms, agreed_ms, is_voted, self.machine, self._process, now_ms, process, now_ms + offset)

    @property
    def is_agreed(self) -> bool:
        """True once a majority has settled the time, so that it is known which clocks are wrong."""
        return self._agreed is not None

    @property
    def has_heard_most(self) -> bool:
        """True if more than half of all clocks were read, this one included."""
        return 2 * (len(self._readings) + 1) > len(self._expected) + 1

    @property
    def own_error_ms(self) -> int:
        """How far the local clock is ahead of the cluster time; negative: behind; 0: right, or not known."""
        return self._now_ms + self._own - self.time_ms if self.is_agreed else 0

    def errors_ms(self) -> dict[Source, int]:
        """The same for the other clocks that are wrong. Without a majority they are compared with the local one."""
        offset = self._own if self._agreed is None else self._agreed
        errors = {source: reading.distance(offset) for source, reading in self._fresh().items()}
        return {source: error_ms for source, error_ms in errors.items() if abs(error_ms) > TOLERANCE_MS}

    # ------------------------------------------------ the vote

    def _take(self, source: Source, reading: _Reading) -> None:
        if not self._readings:
            self.wait_for_majority()
        self._readings[source] = reading
        is_news = self._agreed is None or abs(reading.distance(self._agreed)) > TOLERANCE_MS
        if is_news or source == PD or self._now_ms >= self._next_vote_ms:
            self._next_vote_ms = self._now_ms + VOTE_INTERVAL_MS
            self._decide()
            self._show()

    def _fresh(self) -> dict[Source, _Reading]:
        return {source: reading for source, reading in self._readings.items() if reading.fresh_until_ms > self._now_ms}

    def _decide(self) -> None:
        fresh = self._fresh()
        # A process on this machine may not have heard the other machines yet.
        informed = {at: one for at, one in fresh.items() if one.machine != self.machine or not self._elsewhere}
        pd = informed.get(PD)
        if pd is not None and pd.is_voted and pd.agreed is not None:
            self._move_into(pd.agreed, pd.agreed + pd.high - pd.low)
            return
        self._vote([_Reading(self._own, self._own, self.machine), *fresh.values()])
        for reading in informed.values():
            if self._agreed is None and reading.agreed is not None:  # that process remembers an earlier majority
                self._move_into(reading.agreed, reading.agreed + reading.high - reading.low)

    def _vote(self, readings: list[_Reading]) -> None:
        """Apply rules 2 to 5. One machine decides only if no other is known, and most processes were heard."""
        machines = Counter(reading.machine for reading in readings)
        if len(machines) == 1 and (self._elsewhere or 2 * len(readings) <= len(self._expected) + 1):
            return
        # The two medians of a list differ only if its votes can be divided into equal halves.
        floor, later_half_begins = _medians([(reading.low, 1 / machines[reading.machine]) for reading in readings])
        earlier_half_ends, ceiling = _medians([(reading.high, 1 / machines[reading.machine]) for reading in readings])
        is_tie = later_half_begins - earlier_half_ends > TOLERANCE_MS
        if not is_tie:
            self._move_into(floor, ceiling)
        elif self._agreed is not None:
            self._agreed = min(max(self._agreed, floor), ceiling)
        else:
            return
        self._voted_until_ms = self._now_ms + FRESH_MS

    def _move_into(self, low: int, high: int) -> None:
        """Change the cluster time if it is outside of these bounds. Messages are mostly quick, so ``low`` is likely."""
        self._is_local = not self._elsewhere
        if self._agreed is None or not low <= self._agreed <= high:
            nearest = min(max(self._own, low), high)
            self._agreed = nearest if abs(nearest - self._own) <= TOLERANCE_MS else low

    def _show(self) -> None:
        now_ms, own, agreed = self._now_ms, self._own, self._agreed
        self.doubt_ms = 0
        if (agreed is not None and abs(own - agreed) <= TOLERANCE_MS) or not self._expected:
            self.is_known, self.time_ms = True, now_ms + own
        elif agreed is not None:
            self.is_known, self.time_ms = now_ms >= self._waits_until_ms, now_ms + agreed
        elif not self._readings or (now_ms < self._waits_until_ms and len(self._readings) < len(self._expected)):
            self.is_known, self.time_ms = False, 0
        else:
            others = [reading.low for reading in self._readings.values() if abs(reading.distance(own)) > TOLERANCE_MS]
            earliest, latest = min([own, *others]), max([own, *others])
            self.is_known, self.time_ms, self.doubt_ms = True, max(now_ms + earliest, 1), latest - earliest


def _medians(votes: list[tuple[int, float]]) -> tuple[int, int]:
    """Of (value, weight): the highest value that a majority reaches, and the lowest that a majority does not exceed."""
    half = sum(weight for _, weight in votes) / 2 + 1e-9

    def past_half(ordered: list[tuple[int, float]]) -> int:
        total = 0.0
        return next(value for value, weight in ordered if (total := total + weight) > half)

    return past_half(sorted(votes, reverse=True)), past_half(sorted(votes))
