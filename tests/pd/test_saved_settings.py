"""Saved scheduling settings keep their meaning when defaults change."""

import pytest

from flaredb.engine.memory import MemoryEngine
from flaredb.pd.cluster.live_settings import LiveSettings
from flaredb.pd.cluster.settings import ReplicationConfig, ScheduleConfig
from flaredb.pd.cluster.state import CLUSTER_KEY, SCHEDULE_KEY, PdState
from flaredb.wire.pd_states import ClusterRecord, ScheduleRecord


def started(rows, schedule):
    """The settings after a first start with that file and a second with none, and their record."""
    state = PdState(MemoryEngine())
    for key, record in rows.items():
        state.put(key, record)
    for given in (schedule, ScheduleConfig()):
        state.write_staged()
        settings = LiveSettings(state, given, ReplicationConfig())
        settings.change([])
    state.write_staged()
    return settings, state.read(SCHEDULE_KEY, ScheduleRecord)


@pytest.mark.parametrize(("saved", "limit"), [({}, 15), ({"store-limit": 240.0}, 240)])
def test_the_store_limit_of_a_cluster_of_0_2_stays(saved, limit):
    """0.2 saves only what differs from its defaults, and its members may lead again during an upgrade."""
    settings, record = started({SCHEDULE_KEY: ScheduleRecord(saved, is_complete=True)}, ScheduleConfig())
    assert settings.schedule.store_limit == limit
    assert record.settings == saved


@pytest.mark.parametrize("limit", [15.0, 240.0])
@pytest.mark.parametrize("rows", [{}, {CLUSTER_KEY: ClusterRecord(1, 3, "")}], ids=["new", "of 0.1"])
def test_the_store_limit_of_the_file_counts_while_none_is_saved(rows, limit):
    assert started(rows, ScheduleConfig(store_limit=limit))[0].schedule.store_limit == limit
