"""The timestamps at which transactions have read here, and what PD's clock says about those that clients send.

A commit that chooses its own timestamp (asynchronous, or in one phase) must choose one above every read of its keys. So
the store remembers the largest timestamp of any read. A new leader does not know the reads that earlier leaders served;
those had timestamps from PD, so one that PD gives it now is above them all (TiKV: max_ts).

A timestamp far ahead of PD's clock did not come from PD. It is not remembered, or all later commits would have to lie
in the future.
"""

from __future__ import annotations

from flaredb.model.commands import Request
from flaredb.model.ids import RegionId
from flaredb.model.timestamps import LOGICAL_BITS

AHEAD_MS_MAX = 10_000
"""How far a client's timestamp may be ahead of PD's clock as estimated here. PD's is ahead by 3 s after a restart."""

ASK_AGAIN_MS = 500
"""Ask PD again if it has not answered for this long."""


class ReadTimes:
    """The largest timestamp of any read, an estimate of PD's clock, and the requests that wait for a better one."""

    __slots__ = ("_asked", "_checked", "_offset_ms", "early", "max_ts", "safe_point")

    def __init__(self) -> None:
        self.max_ts = 0
        self.early: list[Request] = []
        """Requests whose timestamps are too far ahead of PD's clock as known here. PD is being asked for its time."""
        self._offset_ms: int | None = None
        """PD's milliseconds less the store's; None: PD has not been asked yet."""
        self.safe_point = 0
        """PD's GC safe point, as far as it is known here. Leaders remove versions that only older reads need."""
        self._checked: dict[RegionId, int] = {}
        """By region: the term in which PD last gave its safe point."""
        self._asked: dict[RegionId, tuple[int, int]] = {}
        """By region: the term, and when PD was asked for it. Region 0 stands for requests whose timestamps are too far
        ahead."""

    def knows_garbage(self, region_id: RegionId, term: int) -> bool:
        """False if an earlier leader may have removed versions below a safe point that this store does not know."""
        return self._checked.get(region_id) == term

    def hold(self, request: Request) -> None:
        """Let a request wait for PD's next timestamp."""
        self.early.append(request)

    def must_ask(self, region_id: RegionId, term: int, now_ms: int) -> bool:
        """True if PD is to be asked now, because it was not in this term, or did not answer."""
        asked_term, asked_ms = self._asked.get(region_id, (-1, 0))
        if asked_term == term and now_ms - asked_ms < ASK_AGAIN_MS:
            return False
        self._asked[region_id] = term, now_ms
        return True

    def overdue(self, now_ms: int) -> list[tuple[RegionId, int]]:
        """Regions and terms for which PD is to be asked again, because it has not answered."""
        asked = [(region_id, term) for region_id, (term, _) in self._asked.items()]
        return [(region_id, term) for region_id, term in asked if self.must_ask(region_id, term, now_ms)]

    def learn_garbage(self, region_id: RegionId, term: int, safe_point: int) -> None:
        """Take the safe point that PD gave after it was asked in this term."""
        self.safe_point = max(self.safe_point, safe_point)
        self._checked[region_id] = term
        self._asked.pop(region_id, None)

    def learn(self, ts: int, now_ms: int) -> None:
        """Take a timestamp that PD has just given."""
        self._offset_ms = (ts >> LOGICAL_BITS) - now_ms
        self.max_ts = max(self.max_ts, ts)

    def accepts(self, ts: int, now_ms: int) -> bool:
        """False if the timestamp is further ahead of PD's clock than it can be, as far as is known here."""
        return ts <= self.max_ts or (
            self._offset_ms is not None and (ts >> LOGICAL_BITS) <= now_ms + self._offset_ms + AHEAD_MS_MAX
        )

    def note(self, ts: int, now_ms: int) -> None:
        """Remember a read at this timestamp, unless it cannot be PD's."""
        if ts > self.max_ts and self.accepts(ts, now_ms):
            self.max_ts = ts
