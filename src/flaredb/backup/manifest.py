"""The manifest of a backup, and the files of a place for backups.

backups/ID.json         manifest: a line with the SHA-256 of the rest, then JSON
chunks/AB/ABCDEF...     rows (wire/snapshots.py) compressed by zlib, named by the SHA-256 of the uncompressed bytes
running/...             markers of backups and of pruning under way (markers.py)
owners/...              who may write here (ownership.py)
acknowledged/...        forks that an operator has acknowledged (succession.py)
log/...                 continuous backups (segments.py)
"""

import hashlib
import json
import time
import zlib
from collections.abc import Iterable, Iterator
from contextlib import suppress
from typing import Any

import msgspec

from flaredb.backup.storage import FileMissing, Storage, StorageError
from flaredb.engine.base import CF_EXPIRY
from flaredb.model.commands import CLIENT_CFS
from flaredb.model.errors import FlareDBError
from flaredb.model.grants import Rights
from flaredb.model.restores import Ancestor
from flaredb.model.timestamps import NO_OFFSET, Offset
from flaredb.model.version_gaps import VersionGap
from flaredb.wire.records import StateCorrupted
from flaredb.wire.snapshots import Rows, decode_chunk

FORMAT = 1
FORMAT_EXPIRING = 2
"""Of a backup with transactional values that expire. Others have the first format."""

MANIFESTS = "backups/"
CHUNKS = "chunks/"
RUNNING = "running/"

_START_OF_BASE = " "
"""How releases 0.4 to 0.11 have stored the empty start key of a log's base."""

SAMPLE_BYTES = 32 * 1024
INCOMPRESSIBLE = 0.95
"""A chunk whose sample shrinks less is stored as it is."""


class BackupDamaged(FlareDBError):
    """A file of a backup is missing or does not have its content; the text names it."""

    exit_status = 65


class FileArchived(BackupDamaged, StorageError):
    """A lifecycle rule has moved the file to where it cannot be read. As with damage, waiting does not help."""


class Chunk(msgspec.Struct, frozen=True):
    """Rows of one column family in key order."""

    sha256: str
    family: str
    rows: int
    size_bytes: int
    """Uncompressed."""

    keys: int | None = None
    """Of txn-latest: the rows that had a value at the backup's moment. None: FlareDB 0.2 did not count them."""

    expires: bool = False
    """It has transactional values that expire."""

    @property
    def shown_rows(self) -> int:
        """Keys, as users count them: without old versions, locks and expiry times."""
        if self.family in (CF_EXPIRY, "txn-lock", "txn-history"):
            return 0
        return self.rows if self.keys is None else self.keys

    @property
    def keeps_count(self) -> bool:
        """Whether a later backup of the same rows has the same ``keys``."""
        return self.family != "txn-latest" or (self.keys is not None and not self.expires)


class RegionBackup(msgspec.Struct, frozen=True):
    """The rows of one region, or of the part of it that belongs to the backup."""

    region_id: int
    start_key: str
    """Hexadecimal, as all keys here."""

    end_key: str
    version: int
    conf_ver: int
    term: int
    index: int
    """Last log entry in the rows."""

    chunks: list[Chunk]
    keys: tuple[str, str] = ("", "")
    """First and end of the users' keys to which the backup was limited, if the region has others, too."""

    process: int = 0
    """That of its leader; 0: not known. Copies of a cluster reach the same term and index with different rows."""

    @property
    def state(self) -> tuple[Any, ...]:
        """What identifies the rows within one cluster."""
        return (
            self.region_id,
            self.start_key,
            self.end_key,
            self.version,
            self.conf_ver,
            self.term,
            self.index,
            self.keys,
            self.process,
        )


class Manifest(msgspec.Struct, frozen=True):
    """One backup."""

    id: str
    cluster_id: int
    created_at: str
    """UTC, when the copying began: the backup has the rows of that moment."""

    flaredb: str
    """Version of the program that wrote it."""

    start_key: str
    end_key: str
    timestamp: int
    """A timestamp of PD from the moment of the backup. A restored cluster must have reached it."""

    held_ms: int
    """How long writes waited."""

    families: list[str]
    regions: list[RegionBackup]
    format: int = FORMAT
    versions_since: int | None = None
    """The GC safe point after the moment: transactional data can be restored as of any timestamp from here to
    ``versions_until``. None: not known."""

    versions_until: int = 0
    """A timestamp of PD from before the moment. The backup has all transactions that were committed by then."""

    outcomes: list[tuple[int, str, int]] = []
    """In a backup of a range: start_ts, primary and commit_ts (0: none) of the transactions with locks in it."""

    version_gaps: list[VersionGap] = []
    """What earlier restores had removed between ``versions_since`` and ``versions_until``."""

    timestamp_offset: Offset = NO_OFFSET
    """How far PD's timestamps were ahead of the clock."""

    log: str = ""
    """The continuous backup that it is a base of (windows.py); "": none."""

    log_since: int = 0
    """Where that log ended before the moment: all commits up to here were applied. One below ``versions_until`` need
    not be, because a commit has its timestamp first."""

    is_extra: bool = False
    """It was made only because that log needed a base, so it does not count among the backups to keep."""

    branch: int | None = None
    """See histories.py. None in a backup from before 0.6, which PD has not noted."""

    ancestors: tuple[Ancestor, ...] = ()
    """See succession.py."""

    rights: Rights | None = None
    """Those of the cluster just after the moment, without their secret. Releases before 0.12 omit and ignore it."""

    def covers(self, start: bytes, end: bytes) -> bool:
        """True if it is of all of the users' keys [start, end); an empty end is no bound."""
        return self.start_key <= start.hex() and (not self.end_key or "" < end.hex() <= self.end_key)

    @property
    def has_raw(self) -> bool:
        """True if it has raw data."""
        return any(chunk.family in CLIENT_CFS for chunk in all_chunks(self))

    @property
    def rows(self) -> int:
        """Number of keys in all column families."""
        return sum(chunk.shown_rows for region in self.regions for chunk in region.chunks)

    @property
    def is_empty(self) -> bool:
        """True if it has no rows at all. One without keys may still have old versions."""
        return not any(region.chunks for region in self.regions)

    @property
    def size_bytes(self) -> int:
        """Uncompressed size."""
        return sum(chunk.size_bytes for region in self.regions for chunk in region.chunks)


def new_id(now_s: float | None = None) -> str:
    """An id that sorts by time, to the millisecond."""
    now_s = time.time() if now_s is None else now_s
    return time.strftime("%Y%m%dT%H%M%S", time.gmtime(now_s)) + f"{int(now_s * 1000) % 1000:03d}Z"


# ------------------------------------------------------------ manifests


def write_manifest(storage: Storage, manifest: Manifest) -> None:
    """Write the manifest. From then on the backup exists. Errors: StorageError."""
    body = json.dumps(msgspec.to_builtins(manifest), indent=1).encode()
    storage.put(f"{MANIFESTS}{manifest.id}.json", hashlib.sha256(body).hexdigest().encode() + b"\n" + body)


def read_manifest(storage: Storage, backup_id: str) -> Manifest:
    """Errors: StorageError, BackupDamaged."""
    name = f"{MANIFESTS}{backup_id}.json"
    digest, _, body = storage.get(name).partition(b"\n")
    if hashlib.sha256(body).hexdigest().encode() != digest:
        raise BackupDamaged(f"{name} is damaged: its checksum does not match")
    try:
        manifest = msgspec.json.decode(body, type=Manifest)
    except msgspec.MsgspecError as error:
        raise BackupDamaged(f"{name} cannot be read by this version: {error}") from error
    if manifest.format not in (FORMAT, FORMAT_EXPIRING):
        raise BackupDamaged(f"{name} has format {manifest.format}, this version reads formats up to {FORMAT_EXPIRING}")
    return msgspec.structs.replace(manifest, start_key="") if manifest.start_key == _START_OF_BASE else manifest


def backup_ids(storage: Storage) -> list[str]:
    """Ids of all backups, oldest first. Errors: StorageError."""
    return ids_of(storage.names(MANIFESTS))


def ids_of(names: Iterable[str]) -> list[str]:
    """Ids of the manifests among the files, oldest first."""
    return sorted(name.removeprefix(MANIFESTS).removesuffix(".json") for name in names if name.endswith(".json"))


def find_backup(storage: Storage, backup_id: str) -> Manifest:
    """The backup with that id, or for "" the newest of the only history here. Errors: StorageError, BackupDamaged."""
    ids = backup_ids(storage)
    if not ids:
        raise StorageError("there is no backup here")
    if backup_id and backup_id not in ids:
        raise StorageError(f"there is no backup {backup_id} here; the newest is {ids[-1]}")
    found = read_manifest(storage, backup_id or ids[-1])
    for other_id in () if backup_id else ids[:-1]:
        with suppress(BackupDamaged, FileMissing):
            other = read_manifest(storage, other_id)
            if (other.cluster_id, other.branch or 0) != (found.cluster_id, found.branch or 0):
                raise StorageError(f"backups {other.id} and {found.id} are of different histories: name a backup")
            if other.timestamp > found.timestamp:  # ids show the clocks of several machines
                found = other
    return found


# ------------------------------------------------------------ chunks


def chunk_name(sha256: str) -> str:
    """The file of a chunk."""
    return f"{CHUNKS}{sha256[:2]}/{sha256}"


def spellings(data: bytes) -> Iterator[bytes]:
    """An encoded chunk, then other encodings of the same rows, each with a digest of its own.

    They differ in which of MessagePack's integer formats holds the column family, so every version reads them.
    """
    yield data
    for code, width in enumerate((1, 2, 4, 8) * 2, 0xCC):
        yield data[:1] + bytes([code]) + data[1].to_bytes(width) + data[2:]


def known_chunks(storage: Storage) -> set[str]:
    """Digests of all chunks here. Errors: StorageError."""
    return {name.rpartition("/")[2] for name in storage.names(CHUNKS)}


def pack_chunk(data: bytes) -> bytes:
    """The content of a chunk's file, compressed as its beginning suggests.

    Looking for repetitions takes four fifths of the time, and finds nothing in encoded or encrypted values.
    """
    sample = data[:SAMPLE_BYTES]
    repetitions, frequencies = (
        len(_compress(sample, 1, way)) for way in (zlib.Z_DEFAULT_STRATEGY, zlib.Z_HUFFMAN_ONLY)
    )
    if min(repetitions, frequencies) >= INCOMPRESSIBLE * len(sample):
        return _compress(data, 0, zlib.Z_HUFFMAN_ONLY)
    return _compress(data, 1, zlib.Z_DEFAULT_STRATEGY if repetitions < frequencies else zlib.Z_HUFFMAN_ONLY)


def _compress(data: bytes, level: int, strategy: int) -> bytes:
    packer = zlib.compressobj(level, strategy=strategy)
    return packer.compress(data) + packer.flush()


def read_rows(storage: Storage, sha256: str) -> bytes:
    """The encoded rows of a chunk. Errors: StorageError; BackupDamaged unless they have that checksum."""
    name = chunk_name(sha256)
    packed = storage.get(name)
    try:
        data = zlib.decompress(packed)
    except zlib.error as error:
        raise BackupDamaged(f"{name} is damaged: {error}") from error
    if hashlib.sha256(data).hexdigest() != sha256:
        raise BackupDamaged(f"{name} is damaged: its checksum does not match")
    return data


def read_chunk(storage: Storage, chunk: Chunk) -> Rows:
    """The rows of a chunk. Errors: StorageError; BackupDamaged unless they are exactly those that were backed up."""
    name = chunk_name(chunk.sha256)
    data = read_rows(storage, chunk.sha256)
    try:
        rows = decode_chunk(data)[1]
    except StateCorrupted as error:
        raise BackupDamaged(f"{name}: {error}") from error
    if len(rows) != chunk.rows:
        raise BackupDamaged(f"{name} has {len(rows)} rows, the manifest says {chunk.rows}")
    return rows


def all_chunks(manifest: Manifest) -> Iterator[Chunk]:
    """Every chunk, region by region."""
    for region in manifest.regions:
        yield from region.chunks
