"""A store that keeps exiting says so, and one that is restarted does not."""

import pytest

from flaredb.engine.memory import MemoryEngine
from flaredb.local.waiting import wait_until
from flaredb.server.store.exits import ExitHistory
from flaredb.status.pd_http import Pd
from flaredb.testing import Cluster
from tests.patience import HANG_S


@pytest.mark.parametrize(
    ("starts_s", "stopped", "now_s", "exits"),
    [
        ([0, 5, 10], (), 11, 0),
        ([0, 9_000, 9_005, 9_010], (), 9_011, 3),
        ([0, 5, 10, 15], (), 50, 0),
        ([0, 300, 600, 900, 1_200], (), 1_700, 4),
        ([0, 5, 10, 15], (0, 5, 10), 16, 0),
        ([0, 5, 10, 15, 20], (15,), 21, 0),
        ([0, 5, 10, 15, 9_000], (), 9_001, 0),
        ([9_000, 9_005, 9_010, 15], (), 16, 0),
    ],
)
def test_only_a_recent_series_counts(starts_s, stopped, now_s, exits):
    engine = MemoryEngine()
    for started_s in starts_s:
        history = ExitHistory(engine, started_s)
        history.note_start()
        if started_s in stopped:
            history.note_stop()
    assert history.repeated_exits(now_s) == exits


@pytest.mark.process
@pytest.mark.thorough
def test_pd_hears_of_kills_until_an_orderly_restart():
    with Cluster(1) as cluster:
        pd = Pd(cluster.address)
        for _ in range(3):
            cluster.kill(1)
            cluster.restart(1)
        assert wait_until(lambda: pd.facts().stores[0].repeated_exits == 3, HANG_S)
        cluster.stop(1)
        cluster.restart(1)
        assert wait_until(lambda: not pd.facts().stores[0].repeated_exits, 10)
