"""Remembers the restores that have not ended, and the versions that restores have removed.

Later backups must not claim to have those versions. See docs/design/backups.md#restores.
"""

from flaredb.model.restores import UNFINISHED, HalfRestored, Restore
from flaredb.model.version_gaps import VersionGap
from flaredb.pd.cluster.messages import NoteRestore, PdError, PdErrorKind, SetVersionGaps
from flaredb.pd.cluster.state import HALF_RESTORED_KEY, RESTORES_KEY, VERSION_GAPS_KEY, PdState

UNFINISHED_MAX = 64
ENDED_MAX = 256
"""They are kept for a continuous backup that is behind."""

GAPS_MAX = 256
KEY_DIGITS_MAX = 128 * 1024
"""Beyond either limit, one gap of all keys stands for the others."""


class Restores:
    """The unfinished restores, and when ranges were half restored."""

    def __init__(self, state: PdState) -> None:
        """Errors: StateCorrupted."""
        self._state = state
        self.unfinished = state.read(RESTORES_KEY, list[Restore]) or []
        halves = state.read(HALF_RESTORED_KEY, list[HalfRestored]) or []
        # A leader of 0.11 may have noted beginnings and ends meanwhile.
        self.halves = [each for each in halves if each.until < UNFINISHED or self._is_unfinished(each)]
        """Of the restores of ranges, which a continuous backup follows. Any other restore ends its log."""
        self._begin_halves(0)

    def note(self, request: NoteRestore, next_ts: int) -> list[Restore]:
        """Returns the unfinished ones that the request covers, which are forgotten. Errors: PdError INVALID_VALUE.

        ``next_ts``: above all timestamps so far, and not above any later one.
        """
        new = request.restore
        covered = [each for each in self.unfinished if new and new.covers(each)]
        kept = [each for each in self.unfinished if each not in covered]
        if new and not request.is_over:
            if len(kept) >= UNFINISHED_MAX:
                raise PdError(PdErrorKind.INVALID_VALUE, f"{len(kept)} restores are unfinished: see flaredb status")
            kept.append(new)
        if covered or not request.is_over:
            self.unfinished = kept
            self._state.put(RESTORES_KEY, kept)
            self._end_halves(next_ts)
            self._begin_halves(max(0, next_ts - 1))
            self._state.put(HALF_RESTORED_KEY, self.halves)
        return covered

    def _is_unfinished(self, half: HalfRestored) -> bool:
        return half.until == UNFINISHED and any(each.covers(half.restore) for each in self.unfinished)

    def _begin_halves(self, since: int) -> None:
        for restore in self.unfinished:
            is_known = any(each.until == UNFINISHED and each.restore.covers(restore) for each in self.halves)
            if (restore.start_key or restore.end_key) and not is_known:
                self.halves.append(HalfRestored(restore, since))

    def _end_halves(self, until: int) -> None:
        ended = [each._replace(until=min(each.until, until)) for each in self.halves if not self._is_unfinished(each)]
        self.halves = [*ended[-ENDED_MAX:], *filter(self._is_unfinished, self.halves)]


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
