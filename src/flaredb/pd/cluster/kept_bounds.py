"""The bounds between regions that a person has set. PD does not merge over them by itself."""

from __future__ import annotations

from collections.abc import Iterable

from flaredb.model.bounds import bound_hash
from flaredb.pd.cluster.state import PdState

_INITIAL = b"\x00initial bound\x00"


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

    def keep_initial(self, keys: Iterable[bytes]) -> None:
        """Add the bounds of the cluster's first regions. They are told apart from later ones."""
        self.keep(_INITIAL + key for key in keys)

    def is_initial(self, key: bytes) -> bool:
        """True for such a bound."""
        return _INITIAL + key in self

    def keep_hashes(self, bounds: Iterable[int]) -> None:
        """Add bounds of which a store has sent the hashes."""
        for bound in bounds:
            if bound not in self._hashes:
                self._hashes.add(bound)
                self._state.put_kept_bound(bound)

    def give_up(self, key: bytes) -> None:
        """Remove a bound, which may be unknown."""
        for bound in sorted(self._hashes & {bound_hash(key), bound_hash(_INITIAL + key)}):
            self._hashes.remove(bound)
            self._state.delete_kept_bound(bound)
