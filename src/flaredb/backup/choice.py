"""Chooses the backup, and the part of a log, from which a moment is restored."""

from bisect import bisect_left
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from datetime import UTC, datetime, timedelta
from typing import Literal, NamedTuple

from flaredb.backup.histories import UNKNOWN_BRANCH, History
from flaredb.backup.manifest import BackupDamaged, Manifest, find_backup, read_manifest
from flaredb.backup.plan import RestorePlan, read_plan
from flaredb.backup.replay import Replay
from flaredb.backup.restore import CannotRestore
from flaredb.backup.segments import list_segments, read_content
from flaredb.backup.storage import OWNERS, FileMissing, Storage
from flaredb.backup.succession import competitors_among
from flaredb.backup.windows import Window, offset_of, unbroken
from flaredb.model.timestamps import LOGICAL_BITS, NO_OFFSET, SMALL_OFFSET_MS, Offset

OVERLAP_MS_MAX = 60_000
"""Windows of one cluster can overlap for a moment, while two followers run. A longer overlap shows a copy of it."""


class RestorePoint(NamedTuple):
    """What --as-of names."""

    kind: Literal["time", "timestamp", "latest"]
    ts: int = 0
    """Of a time: the timestamp that it has if timestamps are not ahead of the clock."""

    def timestamp(self, offset: Offset) -> int:
        """Errors: ValueError, see Offset.shift."""
        return offset.shift(self.ts) if self.kind == "time" else self.ts


class Choice(NamedTuple):
    """What to restore from. The other fields are those of restore.Options."""

    manifest: Manifest
    as_of: int = 0
    replay: Replay | None = None
    raw: Manifest | None = None


def choose(
    storage: Storage,
    moment: RestorePoint | None,
    backup_id: str = "",
    cluster_id: int = 0,
    branch: int | None = None,
    target: Callable[[], History] = lambda: History(0, 0),
    keys: tuple[bytes, bytes] = (b"", b""),
) -> Choice:
    """Without a moment, the newest backup. The other arguments limit the choice, and must leave no competitors.

    ``target`` asks for the history of the cluster that gets the rows. It is alive, so its successors compete with it.
    ``keys``: the range that is wanted.

    Errors: CannotRestore, BackupDamaged, StorageError.
    """
    named = find_backup(storage, backup_id) if backup_id else None
    if named and moment is None and not cluster_id and branch is None:
        return Choice(named)
    plan = _one_history(storage, read_plan(storage), moment, backup_id, cluster_id, branch, target)
    windows = plan.windows
    if moment is None:
        _check_no_copy([] if named else windows)
        return Choice(named or plan.newest())
    try:
        newest = named or plan.newest()
    except BackupDamaged:
        if moment.kind == "latest" or not windows:
            raise
        newest = plan.backups[windows[-1].bases[-1].id]  # no window needs the damaged one
    if backup_id:
        windows = [each._replace(bases=[base]) for each in windows for base in each.bases if base.id == backup_id]
    if moment.kind == "latest":
        return _latest(storage, plan, windows, named or next(iter(plan.newest_with(*keys).values()), newest))
    found = [choice for window in windows if (choice := _in_window(storage, window, moment))]
    try:
        alone = Choice(newest, moment.timestamp(newest.timestamp_offset))
    except ValueError as error:
        if not found:
            raise CannotRestore(f"{error}. Choose a later moment, or an earlier backup") from None
    else:
        # Between two windows versions may have been destroyed, which a backup does not always know.
        is_later = all(each.until < alone.as_of for each in windows)
        if not windows or (_has_versions(newest, alone.as_of) and (backup_id or is_later)):
            found.insert(0, alone)
    if not found:
        raise CannotRestore(_outside(storage, plan, windows, moment))
    _check_no_copy([each.replay.window for each in found if each.replay])
    return found[-1]


def has_hole_after(storage: Storage, log: str, ts: int) -> bool:
    """True if the log lacks segments after ``ts``, and goes on behind them. Errors: StorageError."""
    return bool(log) and any(series[0].since > ts for series in unbroken(list_segments(storage, log)))


def period_of(storage: Storage, window: Window) -> tuple[str, str]:
    """The first and the last time that the window can restore. Errors: StorageError."""
    first = NO_OFFSET
    with suppress(BackupDamaged, FileMissing):
        first = read_manifest(storage, window.bases[0].id).timestamp_offset
    return exact_time(window.since, first, 2), exact_time(window.until, _last_offset(storage, window), -2)


def exact_time(ts: int, offset: Offset, margin_ms: int = 0) -> str:
    """The millisecond of a timestamp, as --as-of takes it. A margin covers the rounding of both conversions."""
    moment = datetime.fromtimestamp(0, UTC) + timedelta(milliseconds=offset.unix_ms(ts >> LOGICAL_BITS) + margin_ms)
    return moment.isoformat(timespec="milliseconds").replace("+00:00", "Z")


def shown_histories(storage: Storage, plan: RestorePlan, histories: set[History]) -> list[str]:
    """A line for each history: the options that choose it, and what it has. Errors: StorageError."""
    lines = []
    for history in sorted(histories):
        own = plan._replace(damaged={}).of(history)
        newest = own.newest()
        line = f"{_options(plan, history)}: newest backup {newest.id}, rows: {newest.rows:,}"
        if own.windows:
            line += f"; log until {period_of(storage, own.windows[-1])[1]}"
        if history.branch == UNKNOWN_BRANCH:
            line += "; made by a release before 0.6, on either side of the fork"
        elif history.branch:
            line += f"; a fork, begun at {exact_time(history.branch, newest.timestamp_offset)}"
        lines.append(line)
    return lines


def _options(plan: RestorePlan, history: History) -> str:
    has_fork = any(each != history and each.cluster_id == history.cluster_id for each in plan.histories.values())
    return f"--cluster {history.cluster_id}" + f" --branch {history.branch}" * (has_fork or history.branch > 0)


def _one_history(
    storage: Storage,
    plan: RestorePlan,
    moment: RestorePoint | None,
    backup_id: str,
    cluster_id: int,
    branch: int | None,
    target: Callable[[], History],
) -> RestorePlan:
    """The part of the plan that the user means. Errors: CannotRestore, which lists the histories."""
    if not plan.backups:
        return plan
    owners = set(storage.names(OWNERS))
    named = {
        each
        for each_id, each in plan.histories.items()
        if backup_id in ("", each_id) and cluster_id in (0, each.cluster_id) and branch in (None, each.branch)
    }
    found, hint = competitors_among(storage, plan, named), ""
    if len(found) == 1 < len(named):
        last, living = min(found), target()
        if moment and moment.kind != "latest":
            found = _histories_at(storage, plan, moment, named, last)
        own = named & {living} or {each for each in named if each.cluster_id == living.cluster_id}
        if own.isdisjoint({last, *found}):
            found |= own
        if own & found:
            hint = f". The target's own is {_options(plan, max(own & found))}"
    ancestors = [each for backup in plan.backups.values() for each in backup.ancestors]
    restored = {each.backup_id for each in ancestors}
    gone = {each.cluster_id for each in ancestors} - {each.cluster_id for each in plan.histories.values()}
    gone = {each for each in gone if f"{OWNERS}{each}" in owners}
    damage = next((text for each, text in reversed(plan.damaged.items()) if each not in restored), "")
    options = " or ".join(_options(plan, each) for each in sorted(found))
    if not found:
        wanted = [f"cluster {cluster_id}"] * bool(cluster_id) + [f"branch {branch}"] * (branch is not None)
        problem = f"no such backup is of {', '.join(wanted) or 'this location'}"
    elif len(found) > 1:
        problem = f"this location has more than one history, so nothing was changed: choose {options}, or name a backup"
        problem += hint
    elif damage and not (backup_id or cluster_id) and len(owners) > 1:
        problem = f"{damage}. It may be another cluster's: confirm {options}, or name a backup"
    elif damage and not backup_id and branch is None and min(found).branch:
        problem = f"{damage}. It may be another branch's: confirm {options}, or name a backup"
    elif gone and not (backup_id or cluster_id) and target().cluster_id in gone:
        problem = f"this cluster's own backups are damaged or gone. To restore another cluster's, confirm {options}"
    else:
        return plan.of(found.pop())
    raise CannotRestore("\n  ".join([problem, *shown_histories(storage, plan, found or set(plan.histories.values()))]))


def _histories_at(
    storage: Storage, plan: RestorePlan, moment: RestorePoint, line: set[History], last: History
) -> set[History]:
    """Which of a line of histories may be meant. An ancestor's log may have gone on beside its successor."""
    found: set[History] = set()
    for window in plan.windows:
        history = plan.histories[window.bases[0].id]
        if history in line and (choice := _in_window(storage, window, moment)):
            ends = [each.until for backup in plan.backups.values() for each in backup.ancestors if each[:2] == history]
            ends += [each.branch for each in line if each.cluster_id == history.cluster_id and each > history]
            found |= {history} if choice.as_of <= min(ends, default=0) else {history, last}
    return found or {last}


def _latest(storage: Storage, plan: RestorePlan, windows: Sequence[Window], last: Manifest) -> Choice:
    """The end of the last window, unless the backup ``last`` is newer. Raw data is that of ``last``."""
    if not windows:
        return Choice(last)
    _check_no_copy(windows)
    window = windows[-1]
    if last.versions_until > window.until:
        return Choice(last)
    replay = Replay(window, window.base_for(window.until), window.until, _last_offset(storage, window))
    return Choice(plan.backups[replay.base.id], 0, replay, last)


def _in_window(storage: Storage, window: Window, moment: RestorePoint) -> Choice | None:
    with suppress(ValueError):
        offset = _offset_at(storage, window, moment)
        if window.since <= (ts := moment.timestamp(offset)) <= window.until:
            base = window.base_for(ts)
            return Choice(read_manifest(storage, base.id), ts, Replay(window, base, ts, offset))
    return None


def _offset_at(storage: Storage, window: Window, moment: RestorePoint) -> Offset:
    """The offset that timestamps had at a time; the newest, if the clock has shown it twice. Errors: ValueError."""

    def has_arisen(offset: Offset) -> bool:
        return offset.since_ms - SMALL_OFFSET_MS <= moment.ts >> LOGICAL_BITS

    last = _last_offset(storage, window)
    if last.ms and has_arisen(last):
        return last
    offset, tried = NO_OFFSET, set()
    while offset not in tried:  # an offset leads to a segment, which tells the offset of its time
        tried.add(offset)
        for offset in _offsets_before(storage, window, moment.timestamp(offset)):  # noqa: B020
            if has_arisen(offset):
                break
    return offset


def _offsets_before(storage: Storage, window: Window, ts: int) -> Iterator[Offset]:
    """Those of the segment that has ``ts``, of the one before it, and of the bases until then."""
    at = min(bisect_left(window.segments, ts, key=lambda each: each.until), len(window.segments) - 1)
    for segment in reversed(window.segments[max(0, at - 1) : at + 1]):
        with suppress(BackupDamaged, FileMissing):
            yield read_content(storage, segment).offset
    for base in reversed(window.bases):
        if base.since <= max(ts, window.since):
            yield read_manifest(storage, base.id).timestamp_offset


def _last_offset(storage: Storage, window: Window) -> Offset:
    """A damaged last segment does not keep earlier moments from being restored."""
    try:
        return offset_of(storage, window)
    except BackupDamaged:
        return read_manifest(storage, window.bases[-1].id).timestamp_offset


def _has_versions(manifest: Manifest, ts: int) -> bool:
    return manifest.versions_since is not None and manifest.versions_since <= ts <= manifest.versions_until


def _check_no_copy(windows: Sequence[Window]) -> None:
    """Errors: CannotRestore if another of these windows ran beside the last: a fork from before 0.6."""
    for other in windows[:-1]:
        last = windows[-1]
        if other.until - max(other.since, last.since) > OVERLAP_MS_MAX << LOGICAL_BITS:
            raise CannotRestore(
                f"cluster {last.cluster_id} and a copy of it have both written to this location: name a backup of "
                f"the one that you want, such as {other.bases[0].id} or {last.bases[0].id}. "
                '"flaredb backup list" shows them'
            )


def _outside(storage: Storage, plan: RestorePlan, windows: Sequence[Window], moment: RestorePoint) -> str:
    """Names the nearest moments that can be restored."""
    wanted = exact_time(moment.ts, NO_OFFSET)
    periods = [period_of(storage, window) for window in windows]
    before = max((until for _, until in periods if until <= wanted), default="")
    after = min((since for since, _ in periods if since >= wanted), default="")
    nearest = " and ".join(filter(None, (before, after))) or " and ".join(periods[-1])
    text = f"the continuous backup does not have {wanted}, so nothing was changed. The nearest that it has: {nearest}"
    for manifest in reversed(plan.backups.values()):
        with suppress(ValueError):
            ts = moment.timestamp(manifest.timestamp_offset)
            is_whole = not any(gap.since <= ts <= gap.until for gap in manifest.version_gaps)
            if _has_versions(manifest, ts) and is_whole:
                return f"{text}. Backup {manifest.id} has old versions from that moment: name it to use them"
    return text
