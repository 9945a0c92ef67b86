"""Transactional rows taken back to an earlier moment: readers see what they would have seen then."""

from copy import deepcopy
from datetime import UTC, datetime, timedelta
from random import Random

import pytest

from flaredb.backup.as_of import rows_as_of, shown_time
from flaredb.backup.gaps import shown_gap
from flaredb.backup.manifest import Manifest
from flaredb.backup.restore import CannotRestore, _check_as_of
from flaredb.backup.times import timestamp_of
from flaredb.model.commands import DATA_CFS, PUT, TXN_CFS
from flaredb.model.timestamps import Offset
from flaredb.model.version_gaps import VersionGap
from flaredb.txn.commands import MAX_TS
from tests.marks import nightly_after
from tests.txn.clients import World
from tests.txn.harness import Rows

LONG = b"long" * 100


def taken_back(rows: Rows, timestamp: int) -> Rows:
    """The rows of a restored region. They come in key order for each family."""
    found = list(rows_as_of(timestamp, *(rows.scan(DATA_CFS[cf], b"", None) for cf in TXN_CFS)))
    for cf in TXN_CFS:
        keys = [row[0] for family, row in found if family == cf]
        assert keys == sorted(set(keys))
    restored = Rows()
    restored.apply([(PUT, cf, *row) for cf, row in found])
    return restored


def test_later_changes_are_gone_with_all_their_rows() -> None:
    rows = Rows()
    rows.write(10, 15, {b"a": b"1", b"b": LONG})
    before = deepcopy(rows)
    rows.write(20, 25, {b"a": LONG, b"b": None, b"c": b"new"})
    rows.write(30, 35, [b"a"])
    rows.prewrite(40, {b"a": LONG})
    for timestamp in (15, 24):
        restored = taken_back(rows, timestamp)
        assert restored.scan_pairs() == [(b"a", b"1"), (b"b", LONG)]
        assert all(
            list(restored.scan(DATA_CFS[cf], b"", None)) == list(before.scan(DATA_CFS[cf], b"", None)) for cf in TXN_CFS
        )
    assert taken_back(rows, 25).scan_pairs() == [(b"a", LONG), (b"c", b"new")]
    assert taken_back(rows, 14).scan_pairs() == []


class Interrupted(World):
    """Clients whose rows are copied while their transactions are under way."""

    def finish_locks(self, max_version: int) -> None:
        if max_version == MAX_TS - 1:
            self.copy = deepcopy(self.rows)
        super().finish_locks(max_version)


@pytest.mark.thorough
@pytest.mark.parametrize("seed", nightly_after(10, range(30)))
def test_transactions_are_there_as_a_whole_or_not_at_all(seed: int) -> None:
    """All that had committed is there, nothing that committed later, and the locks that are left can be resolved."""
    original = Interrupted(seed)
    original.run(1000)
    random = Random(seed)
    for _ in range(5):
        timestamp = random.randint(original.copy.safe_point, original.ts())
        later = World(seed, taken_back(original.copy, timestamp))
        later._now_ms = (original.ts() >> 18) + 1000
        later.txns = original.txns
        later.outcomes = {start_ts: ts for start_ts, ts in original.outcomes.items() if ts <= timestamp}
        later.reads = [read for read in original.reads if read[0] <= timestamp]
        later.finish_locks(MAX_TS - 1)
        for ts in (timestamp, later.ts()):
            for _ in later.read(ts):
                pass
        later.check()


def test_times() -> None:
    assert shown_time(timestamp_of("2026-12-24T18:30:00Z")) == "2026-12-24T18:30:00Z"
    assert timestamp_of("2026-12-24T18:30:00+01:00") == timestamp_of("2026-12-24T17:30:00Z")
    assert timestamp_of("2026-12-24T18:30:00.001Z") - timestamp_of("2026-12-24T18:30:00Z") == 1 << 18
    for wrong in ("yesterday", "2026-12-24T18:30:00"):
        with pytest.raises(ValueError):
            timestamp_of(wrong)


def test_no_time_is_taken_for_a_commit_while_timestamps_are_ahead() -> None:
    """After a recovery of PD everything would count as written later, and be deleted."""
    made = datetime(2026, 12, 24, 18, tzinfo=UTC)

    def manifest(ahead: timedelta) -> Manifest:
        now = timestamp_of((made + ahead).isoformat())
        return Manifest("1", 1, made.isoformat(), "0.1", "", "", now, 0, [], [], versions_since=0, versions_until=now)

    as_of = timestamp_of((made - timedelta(minutes=1)).isoformat())
    _check_as_of(manifest(timedelta()), as_of)
    with pytest.raises(CannotRestore, match="59 min ahead of the clock"):
        _check_as_of(manifest(timedelta(minutes=59)), as_of)
    _check_as_of(manifest(timedelta(minutes=59)), 0)


def test_a_gap_is_shown_in_the_time_of_the_clock() -> None:
    """PD was recovered at 18:00."""
    since, recovered, until = (timestamp_of(f"2026-12-24T{hour}:00:00Z") for hour in (17, 18, 19))
    shown = shown_gap(VersionGap("", "", since, until + (60_000 << 18)), Offset(3_600_000, recovered >> 18))
    assert shown.endswith("from 2026-12-24T17:00:00Z to 2026-12-24T18:01:00Z")
