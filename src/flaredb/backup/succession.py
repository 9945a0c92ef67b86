"""Tells the histories that another one continues from those between which a user must choose (docs/design/backups.md).

acknowledged/CLUSTER-BRANCH-TIMESTAMP     an empty file: at that time an operator has given up the earlier branches
"""

import re
from collections.abc import Iterator, Sequence
from contextlib import suppress

from flaredb.backup.histories import History
from flaredb.backup.manifest import BackupDamaged, Manifest
from flaredb.backup.plan import RestorePlan
from flaredb.backup.storage import OWNERS, FileMissing, Storage
from flaredb.backup.windows import Window, read_changes
from flaredb.model.restores import ANCESTORS_MAX, Ancestor
from flaredb.wire.pd_states import BackupWriter

ACKNOWLEDGED = "acknowledged/"

_ACKNOWLEDGEMENT = re.compile(ACKNOWLEDGED + r"(\d+)-(\d+)-(\d+)")


def ancestor_of(backup: Manifest, until: int = 0) -> Ancestor:
    """The history of a backup, up to ``until`` or the backup's moment."""
    keys = backup.start_key, backup.end_key
    return Ancestor(backup.cluster_id, backup.branch or 0, until or backup.timestamp, backup.id, *keys)


def ancestors_after(writer: BackupWriter, backup: Manifest, until: int) -> tuple[Ancestor, ...]:
    """Those of a cluster into which all of a backup was restored. That has replaced the rows of earlier restores."""
    found = [each for each in writer.ancestors if not _covers(backup, each)]
    found += [each for each in backup.ancestors if _covers(backup, each)]
    found.append(ancestor_of(backup, until))
    last = {(each.cluster_id, each.branch, each.start_key, each.end_key): each for each in sorted(found)}
    return tuple(sorted(last.values(), key=lambda each: each.until)[-ANCESTORS_MAX:])


def acknowledge(storage: Storage, history: History, ts: int) -> None:
    """Note an acknowledged fork, if the cluster has used the location. Errors: StorageError."""
    name = f"{ACKNOWLEDGED}{history.cluster_id}-{history.branch}-{ts}"
    if name not in storage.names(ACKNOWLEDGED) and f"{OWNERS}{history.cluster_id}" in storage.names(OWNERS):
        storage.put(name, b"")


def competitors_among(storage: Storage, plan: RestorePlan, histories: set[History]) -> set[History]:
    """Those that none of the others continues; at least one, if there are any. Errors: StorageError."""
    if len(histories) < 2:
        return histories
    backups: dict[History, list[Manifest]] = {each: [] for each in histories}
    windows: dict[History, list[Window]] = {each: [] for each in histories}
    for backup in plan.backups.values():
        backups.get(plan.histories[backup.id], []).append(backup)
    for window in plan.windows:
        for history in {plan.histories[base.id] for base in window.bases} & histories:
            windows[history].append(window)
    competitors = set(histories)
    for ancestor in set(_ancestors(storage, backups)):
        history = History(ancestor.cluster_id, ancestor.branch)
        if history in competitors and _is_all(storage, ancestor, backups[history], windows[history]):
            competitors.remove(history)
    return competitors or histories


def _ancestors(storage: Storage, backups: dict[History, list[Manifest]]) -> Iterator[Ancestor]:
    """What the histories continue of each other, by the last backup of each, if possible one of all data."""
    matches = filter(None, map(_ACKNOWLEDGEMENT.fullmatch, storage.names(ACKNOWLEDGED)))
    acknowledged = dict(sorted((History(int(each[1]), int(each[2])), int(each[3])) for each in matches))
    # Backups from before 0.7 name no ancestors. But a restore has left a gap that begins right after the source.
    by_gap = {each.versions_until + 1: each for own in backups.values() for each in own if each.versions_until}
    for history, own in backups.items():
        last = max(own, key=lambda each: (not each.start_key + each.end_key, each.timestamp))
        found = [*last.ancestors]
        for gap in () if found else last.version_gaps:
            if (source := by_gap.get(gap.since)) and gap[:2] == (source.start_key, source.end_key):
                found.append(ancestor_of(source))
        if ts := acknowledged.get(history):
            former = (each for each in backups if each.cluster_id == history.cluster_id and each < history)
            found += [Ancestor(*each, ts, "", last.start_key, last.end_key) for each in former]
        yield from (each for each in found if each[:2] != history and _covers(last, each))


def _is_all(storage: Storage, part: Ancestor, backups: Sequence[Manifest], windows: Sequence[Window]) -> bool:
    """True if a history has nothing beyond that part. The log of an idle cluster grows without changes."""
    if any(each.timestamp > part.until or not _covers(part, each) for each in backups):
        return False
    # A backup that was restored without its log may lack the commits just before its timestamp.
    until = next((each.versions_until for each in backups if each.timestamp == part.until), part.until)
    with suppress(BackupDamaged, FileMissing):
        later = (read_changes(storage, each, max(until, each.since), each.until) for each in windows)
        return not any(batch.changes or batch.ranges for batches in later for batch in batches)
    return False


def _covers(outer: Manifest | Ancestor, inner: Manifest | Ancestor) -> bool:
    return outer.start_key <= inner.start_key and (not outer.end_key or "" < inner.end_key <= outer.end_key)
