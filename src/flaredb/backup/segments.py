"""The files of a continuous backup (specs/004-multi-raft/contracts/backup-log.md).

log/LOG/SINCE-UNTIL-COUNT       a segment: all changes of the database that were committed in (SINCE, UNTIL]
log/LOG/pieces/SINCE-SHA256     the first changes of a segment that is too large for one file
log/rights/CLUSTER-BRANCH-TS    the rights of that history, as they were found at a timestamp

A segment states a fact about the cluster. So segments may overlap, and it does not matter who wrote them.
"""

import hashlib
import re
import zlib
from collections.abc import Iterable, Iterator, Sequence
from typing import NamedTuple

import msgspec

from flaredb.backup.manifest import BackupDamaged, pack_chunk
from flaredb.backup.outcomes import holds
from flaredb.backup.storage import Storage
from flaredb.model.grants import Rights
from flaredb.model.restores import HalfRestored
from flaredb.model.timestamps import NO_OFFSET, Offset
from flaredb.txn.commits import DeletedRange

LOGS = "log/"
RIGHTS = f"{LOGS}rights/"
RIGHTS_FORMAT = 1
LOG_FORMAT = 2
KEYS_FORMAT = 1
"""That of a file without range deletes."""

Change = tuple[int, int, bytes, bytes | None, int]
"""(commit_ts, start_ts, key, value or None for a delete, the timestamps' millisecond at which it expires or 0)."""

CHANGE_BYTES = 200
"""About what a change takes in memory, besides its key and value."""


_SEGMENT = re.compile(r"log/([^/]+)/(\d{20})-(\d{20})-(\d+)")
_PIECE = re.compile(r"log/([^/]+)/pieces/(\d{20})-\w+")
_RIGHTS = re.compile(RIGHTS + r"(\d+)-(\d+)-(\d{20})")
_DIGEST_BYTES = 32


class Segment(NamedTuple):
    """What the name of a segment says."""

    log: str
    since: int
    until: int
    changes: int
    """A range delete counts as one."""

    @property
    def name(self) -> str:
        """Its file."""
        return f"{LOGS}{self.log}/{self.since:020d}-{self.until:020d}-{self.changes}"


class Content(msgspec.Struct, frozen=True, omit_defaults=True):
    """What is in the file of a segment."""

    segment: Segment
    offset: Offset
    """How far timestamps were ahead of the clock when it was written."""

    pieces: list[str]
    changes: list[Change]
    """Those that follow the pieces' changes."""

    ranges: list[DeletedRange] = []
    """All range deletes of the segment."""

    half_restored: list[HalfRestored] = []
    """Its moments that are no whole state. Releases before 0.12 omit and ignore it."""


class Batch(NamedTuple):
    """What one file of a segment has. Each list is in commit order."""

    changes: list[Change]
    ranges: list[DeletedRange]

    def between(self, since: int, until: int) -> Batch:
        """What was committed in (since, until]."""
        changes = [each for each in self.changes if since < each[0] <= until]
        return Batch(changes, [each for each in self.ranges if since < each[0] <= until])

    def within(self, start: bytes, end: bytes) -> Batch:
        """What concerns the users' keys [start, end)."""
        changes = [each for each in self.changes if holds(start, end, each[2])] if start or end else self.changes
        ranges = [each for each in self.ranges if (not end or each[2] < end) and (not each[3] or start < each[3])]
        return Batch(changes, ranges)


def new_log_id(cluster_id: int, ts: int) -> str:
    """The name of a log that begins behind a timestamp."""
    return f"{cluster_id}-{ts:020d}"


def began_before(log: str, ts: int) -> bool:
    """Whether a log that ``new_log_id`` has named is older than a timestamp."""
    return log.partition("-")[2] < f"{ts:020d}"


def segments_among(names: Iterable[str]) -> list[Segment]:
    """The segments among files, by log and time."""
    found = (match for name in names if (match := _SEGMENT.fullmatch(name)))
    return sorted(Segment(match[1], int(match[2]), int(match[3]), int(match[4])) for match in found)


def pieces_among(names: Iterable[str]) -> list[tuple[str, str, int]]:
    """The pieces among files: the name of each, its log, and ``since`` of its segment."""
    return [(name, match[1], int(match[2])) for name in names if (match := _PIECE.fullmatch(name))]


def size_of(*changes: Iterable[Change | DeletedRange]) -> int:
    """About how many bytes they take in memory."""
    return sum(CHANGE_BYTES + len(each[2]) + len(each[3] or b"") for some in changes for each in some)


def list_segments(storage: Storage, log: str = "") -> list[Segment]:
    """The segments of a log, or of all. Errors: StorageError."""
    return segments_among(storage.names(f"{LOGS}{log}/" if log else LOGS))


def write_piece(storage: Storage, log: str, since: int, changes: Sequence[Change]) -> str:
    """Write changes of the segment that will begin behind ``since``. Returns the piece. Errors: StorageError."""
    data = _pack(changes, KEYS_FORMAT)
    piece = f"{since:020d}-{data[1 : 1 + _DIGEST_BYTES].hex()}"
    storage.put(piece_name(log, piece), data)
    return piece


def piece_name(log: str, piece: str) -> str:
    """The file of a piece."""
    return f"{LOGS}{log}/pieces/{piece}"


def write_segment(
    storage: Storage,
    segment: Segment,
    changes: Sequence[Change],
    offset: Offset = NO_OFFSET,
    pieces: Sequence[str] = (),
    ranges: Sequence[DeletedRange] = (),
    halves: Iterable[HalfRestored] = (),
) -> None:
    """From now on the segment exists. Pre: its pieces are written. Errors: StorageError."""
    inside = {
        each[:2]: each._replace(until=min(each.until, segment.until + 1))
        for each in sorted(halves)
        if each.since < segment.until and segment.since < each.until
    }
    content = Content(segment, offset, [*pieces], [*changes], [*ranges], [*inside.values()])
    storage.put(segment.name, _pack(content, LOG_FORMAT if ranges else KEYS_FORMAT))


def read_content(storage: Storage, segment: Segment) -> Content:
    """The file of a segment. Errors: StorageError, BackupDamaged."""
    content = _unpack(segment.name, storage.get(segment.name), Content)
    if content.segment != segment:
        raise BackupDamaged(f"{segment.name} is damaged: it has the content of {content.segment.name}")
    return content


def read_segment(storage: Storage, segment: Segment) -> Iterator[Batch]:
    """The changes of a segment in commit order, one file at a time. Errors: StorageError, BackupDamaged."""
    if not segment.changes:
        return
    content = read_content(storage, segment)
    for piece in content.pieces:
        name = piece_name(segment.log, piece)
        data = storage.get(name)
        if not piece.endswith(data[1 : 1 + _DIGEST_BYTES].hex()):
            raise BackupDamaged(f"{name} is damaged: its checksum does not match")
        yield Batch(_unpack(name, data, list[Change]), [])
    yield Batch(content.changes, content.ranges)


def write_rights(storage: Storage, history: tuple[int, int], ts: int, rights: Rights) -> None:
    """Note the rights that a branch of a cluster has from ``ts`` on. Errors: StorageError."""
    storage.put(f"{RIGHTS}{history[0]}-{history[1]}-{ts:020d}", _pack(rights, RIGHTS_FORMAT))


def list_rights(storage: Storage) -> dict[tuple[int, int], dict[int, str]]:
    """The files of rights by cluster and branch, and then by timestamp. Errors: StorageError."""
    found: dict[tuple[int, int], dict[int, str]] = {}
    for match in filter(None, map(_RIGHTS.fullmatch, storage.names(RIGHTS))):
        found.setdefault((int(match[1]), int(match[2])), {})[int(match[3])] = match[0]
    return found


def read_rights(storage: Storage, name: str) -> Rights:
    """Errors: StorageError, BackupDamaged."""
    return _unpack(name, storage.get(name), Rights)


def _pack(content: object, file_format: int) -> bytes:
    data = msgspec.msgpack.encode(content)
    return bytes([file_format]) + hashlib.sha256(data).digest() + pack_chunk(data)


def _unpack[T](name: str, packed: bytes, kind: type[T]) -> T:
    if not packed or packed[0] not in (KEYS_FORMAT, LOG_FORMAT):
        raise BackupDamaged(f"{name} is damaged, or a later version wrote it: its format is not known")
    try:
        data = zlib.decompress(packed[1 + _DIGEST_BYTES :])
        if hashlib.sha256(data).digest() != packed[1 : 1 + _DIGEST_BYTES]:
            raise BackupDamaged(f"{name} is damaged: its checksum does not match")
        return msgspec.msgpack.decode(data, type=kind)
    except (zlib.error, msgspec.MsgspecError) as error:
        raise BackupDamaged(f"{name} is damaged: {error}") from error
