"""What a store must know for transactional values that expire (docs/design/mvcc.md#expiry): PD's time.

A read tells by its own timestamp what has expired. One at MAX_TS has none, and goes by the largest that the store has
seen, so what any reader has found expired stays so. That can be old: if a value may have expired by now, the store asks
PD and reads again. Clocks only decide whether to ask.

A follower goes by the timestamp of its leader. By a later one of its own, it could find a value expired whose life a
commit below that timestamp has extended meanwhile. So could a leader that was paused and replaced. A read that a lease
may cover therefore goes by what the store had seen before any running lease began (reads/leases.py).
"""

from __future__ import annotations

from flaredb.model.commands import TxnRead
from flaredb.store.txn.pd_time import TimestampRequests
from flaredb.store.txn.read_times import ReadTimes
from flaredb.txn.times import physical_ms

DOUBT_MS = 10_000
"""PD is asked about a value that expires within this time, by the store's clock or its estimate of PD's."""

_ANSWERED = -1


class Expiring:
    """Decides by which time a read at MAX_TS judges."""

    __slots__ = ("_noted_ms", "_noted_ts", "_pd_time", "_settled_ts", "_times")

    def __init__(self, times: ReadTimes, pd_time: TimestampRequests) -> None:
        self._times = times
        self._pd_time = pd_time
        self._noted_ms = self._noted_ts = 0
        self._settled_ts = 0
        """``max_ts`` as it was at least a lease's length ago."""

    def tick(self, now_ms: int, lease_ms: int) -> None:
        """Let ``max_ts`` settle."""
        if now_ms - self._noted_ms >= lease_ms:
            self._settled_ts, self._noted_ts, self._noted_ms = self._noted_ts, self._times.max_ts, now_ms

    def set_present(self, read: TxnRead, has_stamp: bool) -> None:
        """Give a read at MAX_TS, which runs now, the time by which it judges."""
        own_ts = self._settled_ts if has_stamp else self._times.max_ts
        read.command.present_ts = read.leader_ts or own_ts  # type: ignore[union-attr]
        if not read.leader_ts:
            self.note_pd_time(read)

    def note_pd_time(self, read: TxnRead) -> None:
        """Note that the read will judge by this store's present ``max_ts``, or by a higher one."""
        if read.pd_request and self._pd_time.answered(read.pd_request):
            read.pd_request = _ANSWERED

    def is_in_doubt(self, read: TxnRead, expires_ms: int, now_ms: int, wall_ms: int) -> bool:
        """True if a value that a read at MAX_TS has found may have expired before the read arrived."""
        if read.pd_request == _ANSWERED:
            return False
        return expires_ms <= max(wall_ms, self._times.estimate_ms(now_ms), physical_ms(self._times.max_ts)) + DOUBT_MS

    def ask(self, read: TxnRead) -> int:
        """The number of a request to PD that is sent after the read arrived. The read must wait for its answer."""
        read.leader_ts, read.pd_request = 0, self._pd_time.request()
        return read.pd_request
