"""What a store must know for transactional values that expire (ADR 56): PD's time.

A read tells by its own timestamp what has expired. One at MAX_TS has none, and goes by the largest that the store has
seen, so what any reader has found expired stays so. That can be old: if a value may have expired by now, the store asks
PD and reads again. Clocks only decide whether to ask.
"""

from __future__ import annotations

from flaredb.model.commands import Request, TxnRead
from flaredb.model.ids import RegionId
from flaredb.model.timestamps import LOGICAL_BITS
from flaredb.store.messages import AskTimestamp, TimestampGranted
from flaredb.store.txn.read_times import AHEAD_MS_MAX, ASK_AGAIN_MS, ReadTimes

_NO_REGION = RegionId(0)
_ANSWERED = -1


class Expiring:
    """The numbered questions for PD's time, of which one is under way at a time."""

    __slots__ = ("_answered", "_asked", "_asked_ms", "_times")

    def __init__(self, times: ReadTimes) -> None:
        self._times = times
        self._asked = self._answered = self._asked_ms = 0

    def set_present(self, read: TxnRead) -> None:
        """Give a read at MAX_TS, which runs now, the time by which it judges."""
        read.command.present_ts = self._times.max_ts
        if read.awaits_question and read.awaits_question <= self._answered:
            read.awaits_question = _ANSWERED

    def is_in_doubt(self, read: TxnRead, expires_ms: int, now_ms: int, wall_ms: int) -> bool:
        """True if a value that a read at MAX_TS has found may have expired before the read arrived."""
        if read.awaits_question == _ANSWERED:
            return False
        return expires_ms <= wall_ms + AHEAD_MS_MAX or self._times.accepts(expires_ms << LOGICAL_BITS, now_ms)

    def hold(self, request: Request, now_ms: int) -> AskTimestamp | None:
        """Let a read wait for a timestamp that PD gives after now. Returns the question if it is to be sent."""
        assert isinstance(request.command, TxnRead)
        request.command.awaits_question = request.command.awaits_question or self.next_question
        self._times.hold(request)
        return self.ask(now_ms)

    @property
    def next_question(self) -> int:
        """The number of the first question that PD answers after now."""
        return self._asked + 1

    def ask(self, now_ms: int) -> AskTimestamp | None:
        """The next question, unless one is under way."""
        if self._asked > self._answered and now_ms - self._asked_ms < ASK_AGAIN_MS:
            return None
        self._asked, self._asked_ms = self._asked + 1, now_ms
        self._times.must_ask(_NO_REGION, self._asked, now_ms)  # repeats it if PD does not answer
        return AskTimestamp(_NO_REGION, self._asked)

    def note_answer(self, granted: TimestampGranted) -> None:
        """Take a timestamp of PD, whoever asked for it."""
        if granted.region_id == _NO_REGION:
            self._answered = max(self._answered, granted.term)
