"""Remembers which versions restores have removed, so that later backups do not claim to have them."""

from __future__ import annotations

from flaredb.model.version_gaps import VersionGap
from flaredb.pd.cluster.messages import SetVersionGaps
from flaredb.pd.cluster.state import VERSION_GAPS_KEY, PdState

GAPS_MAX = 256
KEY_DIGITS_MAX = 128 * 1024
"""Beyond either limit, one gap of all keys stands for the others."""


class VersionGaps:
    """The gaps that garbage collection has not passed."""

    def __init__(self, state: PdState) -> None:
        """Errors: StateCorrupted."""
        self._state = state
        self.all = state.read(VERSION_GAPS_KEY, list[VersionGap]) or []

    def set(self, request: SetVersionGaps, safe_point: int) -> None:
        """Replace the gaps that lie wholly in the request's range."""
        others = (gap for gap in self.all if gap.within(request.start_key, request.end_key) != gap)
        gaps = [gap for gap in dict.fromkeys((*others, *request.gaps)) if gap.until >= safe_point]
        if len(gaps) > GAPS_MAX or sum(len(gap.start_key + gap.end_key) for gap in gaps) > KEY_DIGITS_MAX:
            gaps = [VersionGap("", "", 0, max(gap.until for gap in gaps))]
        self.all = gaps
        self._state.put(VERSION_GAPS_KEY, gaps)
