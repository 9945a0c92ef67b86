"""PD hears of a large change in a region's size before the next regular heartbeat."""

import pytest

from flaredb.model.limits import MIB
from tests.store.move_rig import R1, cluster


@pytest.mark.parametrize(
    ("sizes_mib", "reported_mib"),
    [([1, 20, 31], []), ([40, 60, 80], [40, 80]), ([1000, 1200, 1300, 1100, 900], [1000, 1300, 900])],
)
def test_only_large_changes_are_reported_at_once(sizes_mib, reported_mib):
    made = cluster(pd_heartbeat_tick_interval_ms=600_000, hibernate_regions=False, region_split_size_bytes=0)
    made.run_for(500)
    leader = made.await_leader(1)
    leader.reports.clear()
    for mib in sizes_mib:
        leader.store.peers[R1].stats.sample.put(0, b"k", mib * MIB, None)
        made.run_for(300)
    assert [report.heartbeat.approximate_size_bytes // MIB for report in leader.reports] == reported_mib
