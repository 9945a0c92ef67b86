"""The sizes of the regions that a split makes. What remains in doubt is counted later (replicas/recounts.py).

If a split check has counted the pieces, the leader tells its followers in a notice: a MsgReadIndexResp without entries,
which the followers of FlareDB 0.4 ignore. It may be lost. In the log entry the sizes would keep those stores out.
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress

from flaredb.engine.base import Engine, EngineCorrupted, TooManyDeleted
from flaredb.model.commands import DATA_CFS, TXN_LOCK
from flaredb.model.region import Region
from flaredb.raft import Message, MessageType
from flaredb.store.reads.moment import DELETED_MAX
from flaredb.store.replicas.peer import Peer
from flaredb.store.replicas.stats import Count, count_few
from flaredb.store.state import StoreState
from flaredb.wire.records import StateCorrupted, dump_record
from flaredb.wire.states import CountedPieces, decode_counted_pieces

FEW_ROWS = 256
PROBED_PIECES_MAX = 16
"""A split into more pieces reads no rows while it is applied."""

ESTIMATED_ROWS = 1_000
"""What the engine reads of a range before it estimates."""


def tell_pieces(store: StoreState, peer: Peer, keys: Sequence[bytes], sizes: Sequence[tuple[int, int]]) -> None:
    """Keep what a split check has counted, and send it to the followers."""
    peer.counted_pieces = CountedPieces(peer.region.epoch.version, list(keys), list(sizes))
    data, me = dump_record(peer.counted_pieces), peer.meta.id
    others = (meta.id for meta in peer.region.peers if meta.id != me)
    store.outbox.add(peer, [Message(MessageType.MsgReadIndexResp, to, me, peer.term, context=data) for to in others])


def hear_pieces(peer: Peer, notice: Message) -> None:
    """Take a leader's notice."""
    with suppress(StateCorrupted):
        peer.counted_pieces = decode_counted_pieces(notice.context)


def take_shares(engine: Engine, parent: Peer, before: Region, results: Sequence[Region]) -> list[Count]:
    """The size of each result. Pre: the split is written, and the parent's size is still that of ``before``."""
    whole, told, parent.counted_pieces = parent.stats.mark(), parent.counted_pieces, None
    keys = [region.start_key for region in results[1:]]
    if told is not None and (told.version, told.keys, len(told.sizes)) == (before.epoch.version, keys, len(results)):
        return _with_growth(whole, told.sizes)
    if len(results) > PROBED_PIECES_MAX:
        return _in_proportion(whole, [1] * len(results))
    counts = [count_few(engine, region, FEW_ROWS) for region in results]
    rest = whole._replace(
        size_bytes=max(whole.size_bytes - sum(count[0] for count in counts if count), 0),
        keys=max(whole.keys - sum(count[1] for count in counts if count), 0),
    )
    large = [region for region, count in zip(results, counts, strict=True) if count is None]
    shares = iter([rest] if len(large) == 1 else _in_proportion(rest, [_weight(engine, region) for region in large]))
    return [Count(*count) if count else next(shares) for count in counts]


def _with_growth(whole: Count, sizes: Sequence[tuple[int, int]]) -> list[Count]:
    """Nobody knows which piece has the writes since the check began."""
    more_bytes = whole.size_bytes - sum(size_bytes for size_bytes, _ in sizes)
    more_keys, count = whole.keys - sum(keys for _, keys in sizes), len(sizes)
    doubts = (whole.variance + (more_bytes / 2) ** 2, whole.deleted, whole.unknowns)
    return [
        Count(max(size + more_bytes // count, 0), max(keys + more_keys // count, 0), *doubts) for size, keys in sizes
    ]


def _in_proportion(whole: Count, weights: Sequence[int]) -> list[Count]:
    total = sum(weights)
    return [Count(whole.size_bytes * weight // total, whole.keys * weight // total, unknowns=1) for weight in weights]


def _weight(engine: Engine, region: Region) -> int:
    """The engine's estimate, without the families in which it would have to skip many deleted rows."""
    start, end, size_bytes = region.start_key, region.end_key or None, 1
    for cf in DATA_CFS:
        if cf != DATA_CFS[TXN_LOCK]:
            with suppress(TooManyDeleted, EngineCorrupted):
                if list(engine.scan(cf, start, end, limit=ESTIMATED_ROWS, keys_only=True, deleted_max=DELETED_MAX)):
                    size_bytes += engine.approximate_size_bytes(cf, start, end)
    return size_bytes
