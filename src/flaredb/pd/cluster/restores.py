"""Remembers the restores that have begun and not ended, and whether there has ever been one (ADR 91)."""

from __future__ import annotations

from flaredb.model.restores import Restore
from flaredb.pd.cluster.messages import NoteRestore, PdError, PdErrorKind
from flaredb.pd.cluster.state import RESTORES_KEY, PdState

UNFINISHED_MAX = 64


class Restores:
    """The record exists from the first restore on."""

    def __init__(self, state: PdState) -> None:
        """Errors: StateCorrupted."""
        self._state = state
        saved = state.read(RESTORES_KEY, list[Restore])
        self.is_restored = saved is not None
        self.unfinished = saved or []

    def note(self, request: NoteRestore) -> list[Restore]:
        """Returns the unfinished ones that the request covers, which are forgotten. Errors: PdError INVALID_VALUE."""
        new = request.restore
        covered = [each for each in self.unfinished if new and new.covers(each)]
        kept = [each for each in self.unfinished if each not in covered]
        if new and not request.is_over:
            if len(kept) >= UNFINISHED_MAX:
                raise PdError(PdErrorKind.INVALID_VALUE, f"{len(kept)} restores are unfinished: see flaredb status")
            kept.append(new)
        if covered or not request.is_over:
            self.unfinished, self.is_restored = kept, True
            self._state.put(RESTORES_KEY, kept)
        return covered
