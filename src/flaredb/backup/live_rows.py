"""Finds out whether a restore would bring back any row that a reader sees, and which backup would."""

from collections.abc import Iterator
from contextlib import suppress
from dataclasses import replace

from flaredb.backup.contents import is_key
from flaredb.backup.histories import histories_of
from flaredb.backup.manifest import BackupDamaged, Manifest, RegionBackup, backup_ids, read_manifest
from flaredb.backup.outcomes import Inquiry, Outcomes
from flaredb.backup.sections import stored_sections
from flaredb.backup.selection import Selection
from flaredb.backup.storage import FileMissing, Storage
from flaredb.backup.windows import base_of
from flaredb.model.commands import TXN_LATEST
from flaredb.model.keys import rows_range
from flaredb.model.timestamps import LOGICAL_BITS

RAW, TRANSACTIONAL = "raw", "transactional"
KINDS = (RAW, TRANSACTIONAL)
NO_OTHER = "No backup here has any"


def regions_of(manifest: Manifest, start: bytes, end: bytes) -> list[RegionBackup]:
    """The regions that may have rows of the users' keys [start, end)."""
    last = rows_range(TXN_LATEST, start, end)[1]
    return [
        region
        for region in manifest.regions
        if (not last or bytes.fromhex(region.start_key) < last)
        and (not region.end_key or start < bytes.fromhex(region.end_key))
    ]


def known_outcomes(manifest: Manifest) -> Outcomes:
    """The outcomes of transactions that the manifest records."""
    return {(start_ts, bytes.fromhex(primary)): commit_ts for start_ts, primary, commit_ts in manifest.outcomes}


def has_live_row(selection: Selection, kind: str, outcomes: Outcomes, as_of: int, now_ms: int) -> bool:
    """Whether a key of this kind has a value that has not expired. Errors: BackupDamaged, StorageError."""
    selection = replace(selection)  # with a count of its own
    if kind == RAW:
        return not as_of and any(selection.raw_keys(now_ms))
    keys = selection.txn_keys(outcomes, as_of)
    return any(is_key(cf, value, now_ms << LOGICAL_BITS) for rows in keys for cf, _, value in rows)


def other_backup(
    storage: Storage, tried: Manifest, start: bytes, end: bytes, kinds: tuple[str, ...], as_of: int, now_ms: int
) -> str:
    """A sentence that names the newest backup with a live row of one of ``kinds`` in [start, end).

    It prefers the history of ``tried``, and says so if it names another. Errors: StorageError.
    """
    manifests = list(_readable(storage))
    histories = histories_of(map(base_of, [tried, *manifests]))
    manifests.sort(key=lambda each: (histories[each.id] == histories[tried.id], each.timestamp))
    for moment in (as_of, 0) if as_of else (0,):
        for manifest in reversed(manifests):
            if moment and not (manifest.versions_since or 0) <= moment <= manifest.versions_until:
                continue
            with suppress(BackupDamaged, FileMissing):
                if _has_any(storage, manifest, start, end, kinds, moment, now_ms):
                    how = " at another moment" if moment != as_of else ""
                    whose = "" if histories[manifest.id] == histories[tried.id] else ", of another cluster or branch"
                    return f"The newest backup that has some{how} is {manifest.id}{whose}"
    return NO_OTHER


def _readable(storage: Storage) -> Iterator[Manifest]:
    for backup_id in backup_ids(storage):
        with suppress(BackupDamaged, FileMissing):
            yield read_manifest(storage, backup_id)


def _has_any(
    storage: Storage, manifest: Manifest, start: bytes, end: bytes, kinds: tuple[str, ...], as_of: int, now_ms: int
) -> bool:
    first = bytes.fromhex(manifest.start_key)
    selection = Selection(stored_sections(storage, regions_of(manifest, start, end), first), start, end)
    inquiry = Inquiry(selection.locks(), known_outcomes(manifest), as_of)
    inquiry.search(stored_sections(storage, manifest.regions, first))
    inquiry.assume(is_committed=False)
    return any(has_live_row(selection, kind, inquiry.outcomes, as_of, now_ms) for kind in kinds)
