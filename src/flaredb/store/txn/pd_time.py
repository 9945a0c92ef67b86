"""The store's requests for a timestamp of PD, and what waits for them.

Whoever needs a timestamp that PD gives after now takes the number of the next request. Requests are sent at the end of
a step, one at a time, until one with that number or a higher one is answered. So all waiters share them, and a lost one
is repeated whoever wanted it. A response also has PD's GC safe point and signing key, unless all who wait for it
have asked for a brief one.
"""

from flaredb.model.ids import RegionId
from flaredb.store.messages import AskTimestamp
from flaredb.store.replicas.peer import Peer

ASK_AGAIN_MS = 500
"""Ask PD again if it has not answered for this long."""

WRITE_WAIT_MS = 250
"""How long a conditional write waits for the store to get its timestamp. Then its client asks PD."""

NEAR_MS, SLOW_RESPONSES_MAX = 10, 16
"""PD is far if so many responses in a row take longer. A client may be nearer to it."""


class TimestampRequests:
    """Invariant: only a response to a request that was sent after ``request`` returned a number answers that number."""

    __slots__ = (
        "_answered",
        "_leaderships",
        "_owed_ms",
        "_regions",
        "_sent",
        "_sent_ms",
        "_slow",
        "_wanted",
        "_wanted_whole",
    )

    def __init__(self) -> None:
        self._wanted = self._wanted_whole = self._sent = self._answered = self._sent_ms = 0
        self._owed_ms = self._slow = 0
        """When the oldest request without a response was sent, and how many responses in a row were slow."""
        self._leaderships: dict[RegionId, tuple[int, bool, int]] = {}
        """By region: the replica's leadership, whether it led, and the first request since."""
        self._regions: dict[RegionId, None] = {}
        """Regions with commands that wait with their latches."""

    @property
    def next_number(self) -> int:
        """The number of the next request, whenever that is sent."""
        return self._sent + 1

    def request(self) -> int:
        """Have PD asked after now. Returns the number for ``answered``."""
        self._wanted = self._wanted_whole = self._sent + 1
        return self._wanted

    def request_brief(self) -> int:
        """The same for a caller that needs only the timestamp."""
        self._wanted = self._sent + 1
        return self._wanted

    def answered(self, number: int) -> bool:
        """True once PD has answered this request or a later one."""
        return number <= self._answered

    def is_prompt(self, now_ms: int) -> bool:
        """True unless PD is far or silent. Its next quick response makes it true again."""
        is_silent = self._sent > self._answered and now_ms - self._owed_ms >= WRITE_WAIT_MS
        return not is_silent and self._slow < SLOW_RESPONSES_MAX

    def request_once(self, peer: Peer) -> int:
        """Have PD asked once in each leadership. Its timestamp is above the reads that earlier leaders have served, and
        its safe point above the versions that they have removed. Returns the number for ``answered``."""
        known = self._leaderships.get(peer.region.id)
        if known is None or known[0] != peer.leadership or known[1] != peer.is_leader:
            known = self._leaderships[peer.region.id] = peer.leadership, peer.is_leader, self.request()
        return known[2]

    def take_due(self, now_ms: int) -> AskTimestamp | None:
        """The request to send now, if any."""
        if self._wanted <= self._answered or (self._sent > self._answered and now_ms - self._sent_ms < ASK_AGAIN_MS):
            return None
        if self._sent <= self._answered:
            self._owed_ms = now_ms
        self._sent, self._sent_ms = self._sent + 1, now_ms
        return AskTimestamp(self._sent, is_brief=self._wanted_whole <= self._answered)

    def note_answer(self, number: int, now_ms: int = 0) -> None:
        """Take the number of a response. They may come in any order."""
        self._slow = 0 if number == self._sent and now_ms - self._sent_ms <= NEAR_MS else self._slow + 1
        self._answered = max(self._answered, number)

    def park_region(self, region_id: RegionId) -> None:
        """Note that the region has commands to resume at the next response."""
        self._regions[region_id] = None

    def take_regions(self) -> list[RegionId]:
        """Remove and return the parked regions."""
        regions, self._regions = self._regions, {}
        return list(regions)

    def forget(self, region_id: RegionId) -> None:
        """Drop all that is kept for the region."""
        self._leaderships.pop(region_id, None)
        self._regions.pop(region_id, None)
