"""What a store must know for transactional values that expire (ADR 56): whether they may be written, and PD's time.

A read tells by its own timestamp what has expired. One at MAX_TS has none, and goes by the largest that the store has
seen, so what any reader has found expired stays so. That can be old: if a value may have expired by now, the store asks
PD and reads again. Clocks only decide whether to ask.
"""

from __future__ import annotations

from flaredb.model.commands import Command, Request, TxnRead, TxnWrite
from flaredb.model.errors import ServerIsBusy
from flaredb.model.ids import RegionId
from flaredb.model.store_versions import knows_expiring_versions
from flaredb.model.timestamps import LOGICAL_BITS
from flaredb.store.config import BUSY_BACKOFF_MS
from flaredb.store.messages import AskTimestamp, TimestampGranted
from flaredb.store.txn.read_times import AHEAD_MS_MAX, ASK_AGAIN_MS, ReadTimes
from flaredb.txn.answers import Abort, GetAnswer, PrewriteAnswer
from flaredb.txn.commands import CANNOT_EXPIRE, KvGet, Prewrite

_NO_REGION = RegionId(0)
_ANSWERED = -1


class Expiring:
    """The cluster's version, and the numbered questions for PD's time, of which one is under way at a time."""

    __slots__ = ("_answered", "_asked", "_asked_ms", "_has_heard", "_times", "is_allowed")

    def __init__(self, times: ReadTimes) -> None:
        self._times = times
        self.is_allowed = False
        """True while all stores know values that expire."""
        self._has_heard = False
        self._asked = self._answered = self._asked_ms = 0

    def learn_version(self, cluster_version: str) -> None:
        """Take the version of the cluster's oldest store."""
        self.is_allowed, self._has_heard = knows_expiring_versions(cluster_version), True

    def refusal(self, command: Command) -> GetAnswer | PrewriteAnswer | ServerIsBusy | None:
        """The answer to a command that wants values to expire; None for others. Pre: not ``is_allowed``."""
        asked = command.command if isinstance(command, (TxnRead, TxnWrite)) else None
        answer: GetAnswer | PrewriteAnswer
        if isinstance(asked, KvGet) and asked.asks_expiry:
            answer = GetAnswer()
        elif isinstance(asked, Prewrite) and any(mutation.expires_ms for mutation in asked.mutations):
            answer = PrewriteAnswer([Abort(CANNOT_EXPIRE)])
        else:
            return None
        return answer if self._has_heard else ServerIsBusy("PD has not told the cluster's version", BUSY_BACKOFF_MS)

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
