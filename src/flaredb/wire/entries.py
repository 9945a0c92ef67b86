"""Payloads of log entries: MessagePack arrays whose first item is the kind.

    [WRITE, region_version, [operation, ...]]     operations as model/commands.py documents them
    [TIMED_WRITE, region_version, wall_ms, [operation, ...]]
                                                  also operations that depend on the time; ``wall_ms`` is the leader's
    [COMPACT_LOG, compact_index]                  entries up to compact_index may be removed
    [SPLIT, region_version, conf_ver, right_derive, [[split_key, region_id, [peer_id, ...]], ...]]
                                                  one new region per split key; peer ids in the order of the peers
    [SPLIT_BEHIND_ENCODED, ...]                   as SPLIT, if a key continues an encoded one
    [RECORD, recorded]                            from now on record changes for watches (0: no, 1: yes, 2: with the old
                                                  values too)
    [COMPARE]                                     every replica opens a view of its rows as of this entry
    [MERGE, step, version, conf_ver, other_region_id, index, source_region]
                                                  one step of a merge (store/ranges/merge.py); steps 5 and 6 are 0 and 1
                                                  of a watched region

Membership changes are entries of Raft's own type. Their context is:

    [version, conf_ver, [[kind, peer_id, store_id], ...]]
                                                  valid only at exactly that epoch's conf_ver

A new leader's first entry has an empty payload. Followers store these bytes and replay them later, so a kind never
changes its meaning: a new form gets a new number.
"""

from enum import IntEnum
from typing import Annotated, Any, ClassVar

import msgspec

from flaredb.model.commands import (
    CHANGE_RANGES,
    COMPARE_AND_SWAP,
    DATA_CFS,
    DELETE,
    DELETE_RANGE,
    DROP_EXPIRED,
    MODIFY,
    PUT,
    PUT_EXPIRING,
    SWAP_EXPIRING,
    Operation,
)
from flaredb.model.exits import EXIT_STATE_CORRUPT
from flaredb.model.ids import PeerId, RegionId, StoreId
from flaredb.model.keys import whole_key
from flaredb.model.modify import Action
from flaredb.model.orders import ChangeKind, ChangePeers, PeerChange
from flaredb.model.region import Peer, RegionEpoch
from flaredb.support.lazy_dataclasses import dataclass

WRITE = 1
COMPACT_LOG = 2
SPLIT = 3
TIMED_WRITE = 4
SPLIT_BEHIND_ENCODED = 10
RECORD = 20
COMPARE = 30
MERGE = 40

WRITE_OVERHEAD_BYTES_MAX = 32
"""Most bytes that a payload adds to a single operation; the size limit of an entry allows for them."""

_Count = Annotated[int, msgspec.Meta(ge=0, le=2**63 - 1)]
_Id = Annotated[int, msgspec.Meta(ge=1, le=2**63 - 1)]
_Cf = Annotated[int, msgspec.Meta(ge=0, lt=len(DATA_CFS))]


class _Array(msgspec.Struct, array_like=True, forbid_unknown_fields=True, gc=False):
    """Base of the valid forms of a payload. Most instances only validate it, and are dropped at once."""


class _Put(_Array, tag=PUT):
    cf: _Cf
    key: bytes
    value: bytes


class _Delete(_Array, tag=DELETE):
    cf: _Cf
    key: bytes


class _DeleteRange(_Array, tag=DELETE_RANGE):
    cf: _Cf
    start: bytes
    end: bytes


class _CompareAndSwap(_Array, tag=COMPARE_AND_SWAP):
    cf: _Cf
    key: bytes
    expected: bytes | None
    value: bytes | None


class _PutExpiring(_Array, tag=PUT_EXPIRING):
    cf: _Cf
    key: bytes
    value: bytes
    ttl_ms: _Count


class _SwapExpiring(_Array, tag=SWAP_EXPIRING):
    cf: _Cf
    key: bytes
    expected: bytes | None
    value: bytes | None
    ttl_ms: _Count


class _DropExpired(_Array, tag=DROP_EXPIRED):
    cf: _Cf
    key: bytes


class _Modify(_Array, tag=MODIFY):
    cf: _Cf
    key: bytes
    action: Annotated[int, msgspec.Meta(ge=0, lt=len(Action))]
    operand: bytes
    ttl_ms: _Count


class _ChangeRanges(_Array, tag=CHANGE_RANGES):
    cf: _Cf
    key: bytes
    change: bytes


class _Write(_Array, tag=WRITE):
    version: _Count
    operations: list[_Put | _Delete | _DeleteRange | _CompareAndSwap | _ChangeRanges]


class _TimedWrite(_Array, tag=TIMED_WRITE):
    version: _Count
    wall_ms: _Count
    operations: list[
        _Put | _Delete | _DeleteRange | _CompareAndSwap | _PutExpiring | _SwapExpiring | _DropExpired | _Modify
    ]


class _CompactLog(_Array, tag=COMPACT_LOG):
    index: _Count


class _Split(_Array, tag=SPLIT):
    version: _Count
    conf_ver: _Count
    right_derive: bool
    pieces: list[tuple[bytes, _Id, list[_Id]]]


class _SplitBehindEncoded(_Split, tag=SPLIT_BEHIND_ENCODED):
    pass


class _Record(_Array, tag=RECORD):
    recorded: Annotated[int, msgspec.Meta(ge=0, le=2)]


class _Compare(_Array, tag=COMPARE):
    pass


class _Merge(_Array, tag=MERGE):
    step: Annotated[int, msgspec.Meta(ge=0, le=6)]
    version: _Count
    conf_ver: _Count
    region_id: _Id
    index: _Count
    source: bytes


_check = msgspec.msgpack.Decoder(
    _Write | _TimedWrite | _CompactLog | _Split | _SplitBehindEncoded | _Record | _Compare | _Merge
).decode
_decode_change = msgspec.msgpack.Decoder(tuple[_Count, _Count, list[tuple[int, _Id, _Id]]]).decode
_encode = msgspec.msgpack.Encoder().encode
_decode = msgspec.msgpack.Decoder().decode


class EntryCorrupted(Exception):
    """A log entry cannot be decoded: it is damaged or from another version. No later entry may be applied."""

    exit_status: ClassVar[int] = EXIT_STATE_CORRUPT


class MergeStep(IntEnum):
    """The steps of a merge, in the logs of two regions (store/ranges/merge.py)."""

    EXPECT = 0
    """In the target's log: wait for the source, and keep range and members until then."""

    CLOSE = 1
    """In the source's log: read and write nothing any more."""

    COMMIT = 2
    """In the target's log: take the source's range."""

    REFUSE = 3
    """In the source's log: go on. The epoch changes, so CLOSE is impossible from then on."""

    CANCEL = 4
    """In the target's log: do not wait any more."""


@dataclass(frozen=True, slots=True)
class MergeEntry:
    """One step of a merge in the log of one of the two regions."""

    step: MergeStep
    epoch: RegionEpoch
    """EXPECT: the target's epoch, at which alone it is valid. All others: the source's epoch before it is closed."""

    region_id: RegionId
    """The other region."""

    index: int = 0
    """COMMIT: the last entry of the source's log that counts."""

    source: bytes = b""
    """EXPECT: the source (encode_region)."""

    is_watched: bool = False
    """EXPECT, CLOSE: valid although the region records changes."""


@dataclass(frozen=True, slots=True)
class SplitPiece:
    """One new region. ``split_key`` is its end key, and the start key of the next piece."""

    split_key: bytes
    region_id: RegionId
    peer_ids: tuple[PeerId, ...]
    """In the order of the parent's peers."""


@dataclass(frozen=True, slots=True)
class SplitEntry:
    """A split in the log, valid only at exactly ``epoch``. The parent region keeps its id and the last piece."""

    epoch: RegionEpoch
    pieces: tuple[SplitPiece, ...]


def encode_write(region_version: int, operations: list[Operation], wall_ms: int = 0) -> bytes:
    """Payload of one region's writes in one step. ``region_version`` is checked again when the entry is applied.

    ``wall_ms``: Unix time by which operations judge what has expired; 0: none depends on it.
    """
    if wall_ms:
        return _encode((TIMED_WRITE, region_version, wall_ms, operations))
    return _encode((WRITE, region_version, operations))


def encode_compact_log(compact_index: int) -> bytes:
    """Payload that lets every replica drop its log up to ``compact_index``."""
    return _encode((COMPACT_LOG, compact_index))


def encode_record(recorded: int) -> bytes:
    """Payload that starts or ends the recording of changes on every replica (store/watches/history.py)."""
    return _encode((RECORD, recorded))


def encode_compare() -> bytes:
    """Payload that lets every replica open a view of its rows (store/replicas/comparison.py)."""
    return _encode((COMPARE,))


def encode_split(entry: SplitEntry) -> bytes:
    """Payload of a split. right_derive is always true: the rightmost piece keeps the region's id."""
    pieces = [(piece.split_key, piece.region_id, piece.peer_ids) for piece in entry.pieces]
    kind = SPLIT if all(key == whole_key(key) for key, _, _ in pieces) else SPLIT_BEHIND_ENCODED
    return _encode((kind, entry.epoch.version, entry.epoch.conf_ver, True, pieces))


def decode_split(payload: list[Any]) -> SplitEntry:
    """The split in a payload of :func:`decode_entry`. Errors: EntryCorrupted."""
    try:
        _, version, conf_ver, right_derive, pieces = payload
        if right_derive is not True:
            raise ValueError("the leftmost piece keeps the id, which no version writes")
        return SplitEntry(
            RegionEpoch(version=version, conf_ver=conf_ver),
            tuple(
                SplitPiece(bytes(key), RegionId(region_id), tuple(map(PeerId, peer_ids)))
                for key, region_id, peer_ids in pieces
            ),
        )
    except (ValueError, TypeError) as error:
        raise EntryCorrupted(f"split entry does not decode: {error}") from error


def encode_merge(entry: MergeEntry) -> bytes:
    """Payload of a step of a merge."""
    epoch, step = entry.epoch, entry.step + len(MergeStep) * entry.is_watched
    return _encode((MERGE, step, epoch.version, epoch.conf_ver, entry.region_id, entry.index, entry.source))


def decode_merge(payload: list[Any]) -> MergeEntry:
    """The step in a payload of :func:`decode_entry`, whose form is checked."""
    _, step, version, conf_ver, region_id, index, source = payload
    epoch = RegionEpoch(version=version, conf_ver=conf_ver)
    is_watched, step = divmod(step, len(MergeStep))
    return MergeEntry(MergeStep(step), epoch, RegionId(region_id), index, bytes(source), bool(is_watched))


def encode_change_peers(epoch: RegionEpoch, change: ChangePeers) -> bytes:
    """Context of a membership change: the facts for which Raft's own message has no field."""
    changes = [(int(item.kind), item.peer.id, item.peer.store_id) for item in change.changes]
    return _encode((epoch.version, epoch.conf_ver, changes))


def decode_change_peers(context: bytes) -> tuple[RegionEpoch, ChangePeers]:
    """What :func:`encode_change_peers` was given. Errors: EntryCorrupted."""
    try:
        version, conf_ver, changes = _decode_change(context)
        return RegionEpoch(version=version, conf_ver=conf_ver), ChangePeers(
            tuple(
                PeerChange(ChangeKind(kind), Peer(PeerId(peer_id), StoreId(store_id)))
                for kind, peer_id, store_id in changes
            )
        )
    except (msgspec.MsgspecError, ValueError) as error:
        raise EntryCorrupted(f"membership change does not decode: {error}") from error


def check_payload(data: bytes) -> _Array:
    """The payload in its checked form. Errors: EntryCorrupted.

    Takes 0.1 us per operation, because compiled code creates the objects.
    """
    try:
        return _check(data)  # type: ignore[no-any-return]
    except (msgspec.MsgspecError, UnicodeDecodeError) as error:
        raise EntryCorrupted(
            f"log entry of {len(data)} bytes does not decode: {error}; was it written by a newer version?"
        ) from error


def decode_entry(data: bytes) -> list[Any]:
    """The payload as a list whose first item is its kind. Errors: EntryCorrupted."""
    check_payload(data)
    payload: list[Any] = _decode(data)
    return payload
