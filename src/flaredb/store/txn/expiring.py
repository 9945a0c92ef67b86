"""Chooses the time by which a read without a timestamp judges whether a value has expired.

Values expire by PD's time (docs/design/mvcc.md#expiry), which a read normally brings along as its timestamp. A read at
MAX_TS has none, and asking PD each time would cost the round trip that it is meant to save. So the store goes by
``max_ts``, the largest timestamp that it has seen, and asks PD only if that could make a difference:

1. ``set_present`` gives the read its time. The read runs, and reports the earliest expiry of the values that it found.
2. ``is_in_doubt`` compares that expiry with the store's clocks. Unless it is past or near, the response is sent.
3. Otherwise ``ask`` requests a timestamp of PD, which raises ``max_ts``. The read is parked until then.
4. The read runs again from step 1, and is no longer in doubt. (A batch or page is refused instead of steps 3 and 4, and
   its client reads with a timestamp.)

For example, a value expires at 12:00:30, and the store has seen no timestamp since 12:00:00. A get at 12:00:05 returns
it at once. A get at 12:00:40 finds it too, but is in doubt. It asks PD, runs again, and returns no value.

Invariants:

- Only a timestamp that PD has issued makes a value expire. The store's clocks only decide whether to ask.
- A read's time is never ahead of the rows that it sees, or it could find a value expired whose life an earlier commit
  has extended. So a follower goes by the ``max_ts`` that its leader has sent with the read index. A leader under a
  lease may have been paused and replaced, and have heard of later timestamps since. So it goes by ``max_ts`` as it was
  before any running lease began (reads/leases.py), which ``tick`` keeps.
"""

from flaredb.model.commands import TxnRead
from flaredb.store.txn.pd_time import TimestampRequests
from flaredb.store.txn.read_times import ReadTimes
from flaredb.txn.times import physical_ms

DOUBT_MS = 10_000
"""PD is asked about a value that expires within this time, by the store's clock or its estimate of PD's."""

_ANSWERED = -1
"""In ``TxnRead.pd_request``: the read's time is one that PD gave after the read had arrived."""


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
        """Note ``max_ts`` once in each lease's length. The value that was noted before is then old enough."""
        if now_ms - self._noted_ms >= lease_ms:
            self._settled_ts, self._noted_ts, self._noted_ms = self._noted_ts, self._times.max_ts, now_ms

    def set_present(self, read: TxnRead, may_use_lease: bool) -> None:
        """Give a read at MAX_TS, which runs now, the time by which it judges."""
        own_ts = self._settled_ts if may_use_lease else self._times.max_ts
        read.command.present_ts = read.leader_ts or own_ts  # type: ignore[union-attr]
        if not read.leader_ts:
            self.note_pd_time(read)

    def note_pd_time(self, read: TxnRead) -> None:
        """End the read's doubt if PD has answered its request. A follower calls this before it asks its leader."""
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
