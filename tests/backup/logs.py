"""Made-up logs and bases."""

from flaredb.backup.manifest import Manifest, write_manifest
from flaredb.backup.segments import Segment, write_segment
from flaredb.backup.windows import find_windows, read_changes

LOG = "7-1"


def ts(second):
    return second * 1000 << 18


def add_base(storage, since, log=LOG, timestamp=None, **more):
    """A backup without rows."""
    cluster_id = int(log.partition("-")[0] or 7)
    manifest = Manifest(
        f"{since:020d}",
        cluster_id,
        "",
        "",
        "",
        "",
        timestamp or since,
        0,
        [],
        [],
        versions_until=since,
        log=log,
        **more,
    )
    write_manifest(storage, manifest)
    return manifest


def changes_of(first, last):
    """One for each second behind ``first``."""
    return [(ts(second), ts(second) - 1, b"key", b"%d" % second, 0) for second in range(first + 1, last + 1)]


def add_segments(storage, first, last, step=1, log=LOG):
    for since in range(first, last, step):
        write_segment(storage, Segment(log, ts(since), ts(since + step), step), changes_of(since, since + step))


def spans(storage):
    return [(window.since // ts(1), window.until // ts(1)) for window in find_windows(storage)]


def all_changes(storage, window):
    return [each for batch in read_changes(storage, window, window.since, window.until) for each in batch.changes]


def all_ranges(storage, window):
    return [each for batch in read_changes(storage, window, window.since, window.until) for each in batch.ranges]
