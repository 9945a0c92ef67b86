"""How version gaps pass from a restore to later backups, and from a backup to the cluster that it is restored into."""

from collections.abc import Callable, Iterable

from flaredb.backup.as_of import shown_time
from flaredb.backup.manifest import Manifest
from flaredb.model.notation import readable_range
from flaredb.model.timestamps import Offset
from flaredb.model.version_gaps import VersionGap


def gaps_in(gaps: Iterable[VersionGap], start: bytes, end: bytes) -> list[VersionGap]:
    """The parts of the gaps in [start, end)."""
    return [part for gap in gaps if (part := gap.within(start.hex(), end.hex())) is not None]


def gaps_of_backup(gaps: Iterable[VersionGap], since: int, until: int) -> list[VersionGap]:
    """Those that matter to a backup of these timestamps. A restore that ended later may have been half done in it."""
    return [gap._replace(since=0) if gap.until > until else gap for gap in gaps if gap.until >= since]


def gaps_after_restore(manifest: Manifest, start: bytes, end: bytes, as_of: int, now_ts: int) -> list[VersionGap]:
    """All gaps of a range that has nothing but the backup's versions at ``now_ts``."""
    bounds = start.hex(), end.hex()
    if manifest.versions_since is None:
        return [VersionGap(*bounds, 0, now_ts)]
    collected = [VersionGap(*bounds, 0, manifest.versions_since - 1)] if manifest.versions_since else []
    removed = VersionGap(*bounds, (as_of or manifest.versions_until) + 1, now_ts)
    return [*collected, *gaps_in(manifest.version_gaps, start, end), removed]


def shown_gap(gap: VersionGap, offset: Offset, show_range: Callable[[bytes, bytes], str] = readable_range) -> str:
    """Keys and times, for people."""
    keys = show_range(bytes.fromhex(gap.start_key), bytes.fromhex(gap.end_key))
    return f"{keys} {f'from {shown_time(gap.since, offset)}' if gap.since else 'up'} to {shown_time(gap.until, offset)}"
