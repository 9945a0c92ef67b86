"""Lets a member in the leader-zones lead PD, since transactions ask the leader for timestamps."""

from collections.abc import Iterable

from flaredb.model.labels import ZONE_LABEL, label_value
from flaredb.pd.schedule.leader_losses import FORGET_MS, PAUSE_MS_MAX, SETTLE_MS
from flaredb.wire.pd_members import MemberRecord


def is_in_zones(record: MemberRecord, zones: Iterable[str]) -> bool:
    """True if the member's label names one of the zones."""
    return label_value(record.labels, ZONE_LABEL) in {zone.lower() for zone in zones}


class ZoneReturn:
    """Decides when this member hands its leadership to one in the leader-zones. It outlives a leadership."""

    def __init__(self) -> None:
        self._able_since_ms: dict[int, int] = {}
        self._returned_ms = self._pause_ms = 0
        """The last return, and the least time until the next, which doubles with each one."""

    def begin_leadership(self) -> None:
        """A follower has not watched the other members."""
        self._able_since_ms = {}

    def choose(self, able: Iterable[int], now_ms: int) -> int | None:
        """The member to hand over to now, if any. ``able`` are those in the zones that could lead at this moment."""
        self._able_since_ms = {member_id: self._able_since_ms.get(member_id, now_ms) for member_id in able}
        settled = [member_id for member_id, since_ms in self._able_since_ms.items() if now_ms - since_ms >= SETTLE_MS]
        if not settled or now_ms < self._returned_ms + self._pause_ms:
            return None
        last_ms = self._pause_ms if now_ms - self._returned_ms < FORGET_MS else 0
        self._returned_ms, self._pause_ms = now_ms, min(PAUSE_MS_MAX, 2 * last_ms or SETTLE_MS)
        return settled[0]
