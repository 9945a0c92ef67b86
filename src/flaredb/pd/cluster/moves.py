"""The moves that PD has begun: what each is to achieve, saved so that it outlasts its operator.

A move copies a whole region, and an operator ends for small reasons: PD restarts, or the region gets another leader.
checkers/learner.py then plans the rest anew. PD waits for these rows only where a call has changed them, because
timestamps wait too. If it loses a move of its own, that costs the first second of the copy.
"""

from collections.abc import Iterable

from msgspec.structs import replace

from flaredb.model.cluster import SplitIds
from flaredb.model.ids import RegionId
from flaredb.model.region import Region
from flaredb.pd.cluster.state import PdState
from flaredb.wire.pd_states import MoveRecord


class Moves:
    """At most one per region. Invariant: the saved rows are those of ``_by_region``."""

    def __init__(self, state: PdState) -> None:
        """Errors: StateCorrupted."""
        self._state = state
        self._by_region = dict(state.moves())

    def of(self, region_id: RegionId) -> MoveRecord | None:
        """The region's move, if it has one."""
        return self._by_region.get(region_id)

    def pieces_of(self, region_id: RegionId) -> list[RegionId]:
        """The regions that were split off this one, and go on with its move."""
        return sorted(each for each, move in self._by_region.items() if region_id in move.split_from)

    def save(self, region_id: RegionId, move: MoveRecord, *, durably: bool = False) -> None:
        """Take the move in place of the region's earlier one."""
        if move != self.of(region_id):
            self._by_region[region_id] = move
            self._state.write_move(region_id, move, durably)

    def forget(self, region_id: RegionId, *, durably: bool = False) -> None:
        """Forget the region's move, and the copies for pieces that no split has made."""
        if self._by_region.pop(region_id, None) is not None:
            self._state.write_move(region_id, None, durably)
            self._forget_copies(region_id)

    def copy_to_pieces(self, region: Region, pieces: Iterable[SplitIds]) -> None:
        """Let the regions that a split is about to make go on with the move. Their peers have new ids."""
        move = self.of(region.id)
        if move is None:
            return
        self._forget_copies(region.id)
        copy = replace(move, copied_from=region.id, merge_into=0, split_from=(*move.split_from, region.id))
        for piece in pieces:
            ids: dict[int, int] = {peer.id: new for peer, new in zip(region.peers, piece.peer_ids, strict=True)}
            added = {store_id: ids.get(peer_id, 0) for store_id, peer_id in move.added.items()}
            removed = [ids[peer_id] for peer_id in move.removed if peer_id in ids]
            self.save(piece.region_id, replace(copy, added=added, removed=removed), durably=True)

    def note_exists(self, region_id: RegionId) -> None:
        """Note that a region is known, so that its move no longer depends on that of its parent."""
        move = self.of(region_id)
        if move is not None and move.copied_from:
            self.save(region_id, replace(move, copied_from=0))

    def _forget_copies(self, parent_id: RegionId) -> None:
        for region_id in [each for each, move in self._by_region.items() if move.copied_from == parent_id]:
            self.forget(region_id)
