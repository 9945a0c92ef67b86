"""The bounds between regions that a person has set. PD does not merge over them by itself."""

from __future__ import annotations

from collections.abc import Iterable

from flaredb.model.bounds import bound_hash
from flaredb.pd.cluster.state import PdState


class KeptBounds:
    """A set of keys, each known by its hash. A bound is saved before its split begins."""

    def __init__(self, state: PdState) -> None:
        self._state = state
        self._hashes = set(state.kept_bounds())

    def __contains__(self, key: bytes) -> bool:
        return bound_hash(key) in self._hashes

    def keep(self, keys: Iterable[bytes]) -> None:
        """Add bounds."""
        self.keep_hashes(map(bound_hash, keys))

    def keep_hashes(self, bounds: Iterable[int]) -> None:
        """Add bounds of which a store has sent the hashes."""
        for bound in bounds:
            if bound not in self._hashes:
                self._hashes.add(bound)
                self._state.put_kept_bound(bound)

    def give_up(self, key: bytes) -> None:
        """Remove a bound, which may be unknown."""
        if key in self:
            self._hashes.remove(bound_hash(key))
            self._state.delete_kept_bound(bound_hash(key))
