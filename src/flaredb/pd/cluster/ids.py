"""Allocates ids that are never used twice, even if PD's directory was restored from an old backup.

After a restore, the bound on disk is lower than ids that are already in use. Therefore PD takes note of every id that
stores report. After a start it allocates nothing until all regions have reported; if an id is needed earlier, PD first
skips a gap that is larger than the backup can be behind.
"""

from collections.abc import Iterable
from random import Random

from flaredb.pd.cluster.messages import PdError, PdErrorKind
from flaredb.pd.cluster.state import ID_BOUND_KEY, PdState

IDS_PER_CALL_MAX = 1_000_000
UNSURE_GAP = 1 << 20
"""Minimum number of ids to skip if an id is needed before all regions have reported."""

USED_AHEAD_MAX = 1 << 40
"""A reported id further ahead than this cannot come from any PD; the report is refused."""


class IdAllocator:
    """Allocates ids from 1 on, in windows. The end of a window is on disk before its first id is used.

    Invariant: _last <= _bound, and the bound on disk is at least _bound once the step's writes are synced.
    """

    def __init__(self, state: PdState, window: int, rng: Random) -> None:
        self._state = state
        self._rng = rng
        self._window = window
        self._bound = state.read(ID_BOUND_KEY, int) or 0
        self._last = self._bound  # skip the rest of the old window: some of its ids may have been used
        self.is_sure = self._bound == 0
        """False after a start until PD knows which ids are in use."""

    @property
    def last(self) -> int:
        """The largest id allocated or known to be in use; 0 before the first one."""
        return self._last

    def take(self, count: int = 1) -> int:
        """Take ``count`` consecutive ids and return the last one.

        Errors: PdError INVALID_VALUE for a count out of bounds.
        """
        if not 1 <= count <= IDS_PER_CALL_MAX:
            raise PdError(PdErrorKind.INVALID_VALUE, f"{count} ids asked at once; ask for 1 to {IDS_PER_CALL_MAX}")
        if not self.is_sure:
            self.is_sure = True
            # A random gap: if the same backup is restored again, the ids still differ.
            self._last += UNSURE_GAP + self._rng.randrange(UNSURE_GAP)
        self._advance(self._last + count)
        return self._last

    def mark_used(self, used: Iterable[int]) -> bool:
        """Never allocate ids up to the largest of ``used``. True if PD has no record of having allocated it.

        Errors: PdError INVALID_VALUE for an id that is impossibly far ahead.
        """
        newest = max(used)
        if newest <= self._last:
            return False
        if newest > self._last + USED_AHEAD_MAX:
            raise PdError(
                PdErrorKind.INVALID_VALUE, f"id {newest} is impossible: the newest id of this cluster is {self._last}"
            )
        # The ids that follow it may have been allocated too, so skip a whole window.
        self._advance(newest + self._window)
        return True

    def _advance(self, last: int) -> None:
        self._last = last
        if last > self._bound:
            self._bound = last + self._window
            self._state.put(ID_BOUND_KEY, self._bound)
