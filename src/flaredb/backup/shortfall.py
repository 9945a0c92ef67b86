"""Refuses a restore that would bring back less than was asked for: a part of the keys or rows, or an older state."""

from collections.abc import Iterator

from flaredb.backup.choice import Choice, exact_time, period_of
from flaredb.backup.manifest import BackupDamaged, Manifest
from flaredb.backup.plan import RestorePlan, read_plan
from flaredb.backup.restore import CannotRestore
from flaredb.backup.segments import Segment, list_segments, read_content
from flaredb.backup.storage import FileMissing, Storage
from flaredb.backup.windows import Window, base_of, read_changes, unbroken
from flaredb.model.notation import readable_range
from flaredb.model.restores import HalfRestored


def check_range(storage: Storage, backup: Manifest, start: bytes, end: bytes) -> None:
    """Errors: CannotRestore unless the backup has all of the users' keys [start, end)."""
    if backup.covers(start, end):
        return
    keys = readable_range(bytes.fromhex(backup.start_key), bytes.fromhex(backup.end_key))
    text = f"backup {backup.id} has only {keys}, so nothing was changed. For that part, give only its id, or its range"
    plan = read_plan(storage)
    if backup.id in plan.backups and (other := plan.newest_with(start, end).get(plan.histories[backup.id])):
        wanted = readable_range(start, end) if start or end else "all keys"
        text += f'. The newest backup of {wanted} is {other.id}: give its id, or "--as-of latest"'
    raise CannotRestore(text)


def check_newest(
    storage: Storage, plan: RestorePlan, choice: Choice, is_latest: bool, start: bytes, end: bytes
) -> None:
    """Check that the continuous backup has nothing of [start, end) that is later than a choice.

    ``is_latest``: "--as-of latest" was given. Pre: ``plan`` was read before the choice, because a log may be growing.

    Errors: CannotRestore; BackupDamaged if "latest" stops at missing segments; StorageError.
    """
    backup, replay = choice.manifest, choice.replay
    ts = replay.ts if replay else backup.versions_until
    later = [each for each in _series_of(plan, backup) if each[-1].until > ts]
    earlier_logs = {backup.log} | {each.log for each in plan.segments if each.since <= ts}
    holes = [each[0].log for each in later if each[0].since > ts and each[0].log in earlier_logs]
    if not holes and not any(_has_changes(storage, backup, each, ts, start, end) for each in later):
        return
    state = exact_time(ts, replay.offset) if replay else f"backup {backup.id}"
    way_back = f"To go back there, {f'write --as-of {ts}' if replay else 'name that backup'}"
    windows = plan.of(plan.histories[backup.id]).windows if backup.id in plan.backups else []
    if not is_latest and windows and windows[-1].until > ts:
        raise CannotRestore(
            "the continuous backup is newer than the newest backup, so nothing was changed. Choose a state:\n"
            f"  --as-of latest: that of {period_of(storage, windows[-1])[1]}, with any mistake that was made "
            "until then\n"
            "  --as-of TIME: that of an earlier moment\n"
            f"  {backup.id} after the location: that of {backup.created_at}"
        )
    if holes:
        raise BackupDamaged(f"segments of log/{holes[0]} are missing after {state}, so nothing was changed. {way_back}")
    raise CannotRestore(
        f"the continuous backup has commits after {state}, but no base backup for them, so nothing was changed. "
        f"{way_back}"
    )


def check_no_half(storage: Storage, choice: Choice, start: bytes, end: bytes) -> None:
    """Errors: CannotRestore if [start, end) had only a part of another restore at the chosen moment; StorageError."""
    ts = choice.replay.ts if choice.replay else choice.as_of
    logs = choice.replay.window.log if choice.replay else f"{choice.manifest.cluster_id}-"
    halves = [each for each in _halves_at(storage, logs, ts) if each.restore.overlaps(start, end)] if ts else []
    if halves:
        restore, since, _ = min(halves, key=lambda each: each.since)
        before = f"--as-of {since}" if since else "an earlier --as-of"
        raise CannotRestore(
            f"at that moment the restore of {restore.shown_range} from {restore.source} was unfinished, so nothing was "
            f"changed. Restore that range from the same source, or with {before} as it was before. "
            "The other keys of that moment can be restored with --prefix, or --start and --end"
        )


def _halves_at(storage: Storage, logs: str, ts: int) -> list[HalfRestored]:
    """What the segments say of a moment. ``logs``: how the ids of their logs begin."""
    halves: list[HalfRestored] = []
    for segment in list_segments(storage):
        if segment.log.startswith(logs) and segment.since <= ts <= segment.until:
            try:
                halves += read_content(storage, segment).half_restored
            except BackupDamaged:
                continue  # the restore fails if it needs its changes
            except FileMissing:
                if segment not in list_segments(storage, segment.log):  # a longer one has taken its place
                    return _halves_at(storage, logs, ts)
    return [each for each in halves if each.since < ts < each.until]


def _series_of(plan: RestorePlan, backup: Manifest) -> Iterator[list[Segment]]:
    """The unbroken parts of the logs of a backup's history, and of its cluster's logs that have no base."""
    owners = {each.log: plan.histories[each.id] for each in plan.backups.values()}
    for series in unbroken(plan.segments):
        log = series[0].log
        if owners[log] == plan.histories.get(backup.id) if log in owners else log.startswith(f"{backup.cluster_id}-"):
            yield series


def _has_changes(storage: Storage, backup: Manifest, series: list[Segment], ts: int, start: bytes, end: bytes) -> bool:
    """Whether a series has a change of [start, end) after ``ts``. One that cannot be read may have."""
    window = Window([base_of(backup)._replace(log=series[0].log)], series)
    batches = read_changes(storage, window, max(ts, series[0].since), window.until)
    try:
        return any(any(batch.within(start, end)) for batch in batches)
    except BackupDamaged:
        return True
