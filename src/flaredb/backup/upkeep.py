"""Verifies backups, and deletes old ones."""

import sys
from collections import deque
from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from itertools import pairwise

from flaredb.backup.as_of import shown_time
from flaredb.backup.histories import History, histories_of
from flaredb.backup.manifest import (
    MANIFESTS,
    BackupDamaged,
    Chunk,
    Manifest,
    all_chunks,
    chunk_name,
    ids_of,
    known_chunks,
    read_chunk,
    read_manifest,
)
from flaredb.backup.markers import PRUNING, listing_with, running_backups, unique_name
from flaredb.backup.markers import RUNNING_S_MAX as RUNNING_S_MAX
from flaredb.backup.segments import list_rights, list_segments, read_rights, read_segment
from flaredb.backup.storage import FileMissing, Storage, StorageError
from flaredb.backup.windows import base_of, unbroken

READ_AT_ONCE = 4
DELETES_PER_POLL = 100
"""Pruning reads the markers again this often, because a process with a wrong clock may have deleted its own."""


def verify(storage: Storage, manifest: Manifest, on_chunk: Callable[[Chunk], None] = lambda _chunk: None) -> list[str]:
    """Read every row of a backup. Returns what is damaged or missing, a sentence for each chunk; [] if nothing is.

    Errors: StorageError if the place fails, which says nothing about the backup.
    """

    def check(chunk: Chunk) -> str:
        try:
            read_chunk(storage, chunk)
        except (BackupDamaged, FileMissing) as error:
            return str(error)
        return ""

    wrong = []
    with ThreadPoolExecutor(READ_AT_ONCE, "flaredb-verify") as threads:
        chunks = {chunk.sha256: chunk for chunk in all_chunks(manifest)}.values()
        for chunk, problem in zip(chunks, threads.map(check, chunks), strict=True):
            on_chunk(chunk)
            if problem:
                wrong.append(problem)
    return wrong


def verify_logs(storage: Storage, log: str = "", since: int = 0) -> list[str]:
    """Read the segments behind ``since`` of a log, or of all. Returns what is damaged or missing, as ``verify`` does.

    Errors: StorageError if the place fails.
    """
    found = unbroken(list_segments(storage, log))
    wrong = [
        f"log/{after[0].log} lacks the changes from {shown_time(before[-1].until)} to {shown_time(after[0].since)}"
        for before, after in pairwise(found)
        if before[0].log == after[0].log and after[0].since > since
    ]
    for segment in (each for series in found for each in series if each.until > since):
        try:
            deque(read_segment(storage, segment), maxlen=0)
        except BackupDamaged as error:
            wrong.append(str(error))
        except FileMissing as error:
            if segment in list_segments(storage, segment.log):  # otherwise it was joined or pruned meanwhile
                wrong.append(str(error))
    for files in () if log else list_rights(storage).values():
        try:
            read_rights(storage, files[max(files)])
        except BackupDamaged as error:
            wrong.append(str(error))
    return wrong


def keep_newest(
    storage: Storage, newest: Manifest, count: int, warn: Callable[[str], None] = lambda _text: None
) -> list[str]:
    """Delete old backups, and the chunks that no other needs. Returns the ids deleted.

    Of the backups of the same history and range as ``newest``, the newest ``count`` stay, and the newest ``count`` that
    have rows. So neither an empty backup nor one of other keys takes the place of one that may be needed. The bases of
    a continuous backup stay as long as its segments do (log_upkeep.py), and extra ones do not count.

    No chunk is deleted while another backup is being written, because it may use any, or while a manifest is damaged.
    ``warn`` is told, and a later call does it.

    Errors: StorageError, also for a listing that is seen to be incomplete.
    """
    chunks: dict[str, set[str]] = {}
    of_range, damaged = [], list[str]()
    listed, extra = [], set()
    for manifest in _manifests(storage, _fresh_ids(storage), damaged.append):
        chunks[manifest.id] = {sys.intern(chunk.sha256) for chunk in all_chunks(manifest)}
        listed.append(base_of(manifest))
        if (manifest.start_key, manifest.end_key) == (newest.start_key, newest.end_key):
            of_range.append((manifest.timestamp, manifest.id, manifest.rows))
            extra |= {manifest.id} if manifest.is_extra else set()
    histories = histories_of([*listed, base_of(newest)])
    alike = [each for each in of_range if histories[each[1]] == histories[newest.id]]
    bases = [each for each in listed if each.log]
    if newest.id not in chunks and not damaged:
        raise StorageError(f"the listing of {MANIFESTS} lacks backup {newest.id}")
    alike.sort()  # by PD's timestamps: an id shows the clock of whichever machine made the backup
    counted = [each for each in alike if each[1] not in extra]
    with_rows = [each for each in counted if each[2]]
    kept = {newest.id, *(backup_id for _, backup_id, _ in counted[-count:] + with_rows[-count:])}
    first_of_log = {each.log: each.since for each in reversed(list_segments(storage) if bases else [])}
    kept |= {base.id for base in bases if first_of_log.get(base.log, base.timestamp + 1) <= base.since}
    old = [backup_id for _, backup_id, _ in alike if backup_id not in kept]
    for backup_id in old:
        storage.delete(f"{MANIFESTS}{backup_id}.json")
        del chunks[backup_id]
    unused = known_chunks(storage).difference(*chunks.values())
    obstacle = damaged[0] if damaged else _delete_chunks(storage, unused, set(chunks))
    if obstacle:
        warn(f"no chunk of old backups is deleted while {obstacle}")
    return old


def keep_last_good(
    storage: Storage, source: tuple[History, str, str], count: int, warn: Callable[[str], None] = lambda _text: None
) -> list[str]:
    """``keep_newest`` without a new backup: the newest one of ``source`` that proves to be whole stays in any case.

    ``source``: the history, and the range as in a manifest. Errors: StorageError.
    """
    manifests = _manifests(storage, _fresh_ids(storage), lambda _text: None)
    listed = [(base_of(each), bool(each.rows), (each.start_key, each.end_key)) for each in manifests]
    histories = histories_of(each for each, _, _ in listed)
    alike = sorted(
        (has_rows, each.timestamp, each.id) for each, has_rows, keys in listed if (histories[each.id], *keys) == source
    )
    for *_, backup_id in reversed(alike) if len(alike) > count else ():
        if not verify(storage, manifest := read_manifest(storage, backup_id)):
            return keep_newest(storage, manifest, count, warn)
    discard_chunks(storage, known_chunks(storage), warn)  # those of backups that were killed
    return []


def discard_chunks(storage: Storage, digests: set[str], warn: Callable[[str], None]) -> None:
    """Delete those of these chunks that no backup uses. ``warn`` is told if that has to wait for a later pruning."""
    unused, seen_ids = set(digests), set()
    try:
        for manifest in _manifests(storage, _fresh_ids(storage) if unused else (), lambda _text: None):
            seen_ids.add(manifest.id)
            unused -= {chunk.sha256 for chunk in all_chunks(manifest)}
        obstacle = _delete_chunks(storage, unused, seen_ids)
    except StorageError as error:
        obstacle = str(error)
    if obstacle:
        warn(f"the chunks of an unfinished backup stay until the next pruning: {obstacle}")


def _delete_chunks(storage: Storage, unused: set[str], seen_ids: set[str]) -> str:
    """Delete chunks that the backups ``seen_ids`` do not use, unless others do. Returns what prevents it, or ""."""
    if not unused:
        return ""
    marker = unique_name(PRUNING)
    storage.put(marker, "\n".join(sorted(unused)).encode())
    is_deleting = False
    try:
        while unused:
            # In this order: a backup writes its manifest before it removes its marker.
            obstacles = [f"{name} marks a backup in progress" for name in running_backups(storage, marker)]
            for manifest in _manifests(storage, _fresh_ids(storage) - seen_ids, obstacles.append):
                seen_ids.add(manifest.id)
                unused -= {chunk.sha256 for chunk in all_chunks(manifest)}
            if obstacles:
                return obstacles[0]
            is_deleting = True
            for _ in range(min(len(unused), DELETES_PER_POLL)):
                storage.delete(chunk_name(unused.pop()))
            is_deleting = False
        return ""
    finally:
        if not is_deleting:  # a deletion without a response may still be carried out
            storage.delete(marker)


def _fresh_ids(storage: Storage) -> set[str]:
    """Ids of all backups, by a listing that shows a file written just before, and so comes from no cache."""
    probe = unique_name(f"{MANIFESTS}probe-")
    storage.put(probe, b"")
    try:
        return set(ids_of(listing_with(storage, probe)))
    finally:
        storage.delete(probe)


def _manifests(storage: Storage, ids: Iterable[str], on_damage: Callable[[str], None]) -> Iterator[Manifest]:
    """The manifests that can be read. Errors: StorageError."""
    for backup_id in sorted(ids):
        try:
            yield read_manifest(storage, backup_id)
        except BackupDamaged as error:
            on_damage(str(error))
        except FileMissing:
            # Another command with --keep may have deleted it meanwhile.
            if backup_id in _fresh_ids(storage):
                raise
