"""What PD decides does not depend on which member leads: on its configuration file, or on when it began."""

from flaredb.engine.base import CF_META
from flaredb.model.cluster import StoreStats
from flaredb.model.ids import StoreId
from flaredb.pd.cluster.config import PdConfig
from flaredb.pd.cluster.messages import GetClusterConfig, IsBootstrapped, PutStore, ReportRegion, ReportStore
from flaredb.pd.cluster.schedule_messages import GetStoreStatus, SetScheduleConfig
from flaredb.pd.cluster.settings import ReplicationConfig, ScheduleConfig
from flaredb.pd.cluster.state import region_key
from tests.pd.helpers import Driver, cluster_of, heartbeat, store

MINUTE_MS = 60_000


def heard(driver: Driver, *store_ids: int) -> None:
    for store_id in store_ids:
        driver.ask(ReportStore(StoreStats(StoreId(store_id))))


def state(driver: Driver, store_id: int) -> str:
    stores = driver.core.stores
    return stores.state_name(stores.get(StoreId(store_id)), driver.now_ms)


def test_settings_of_the_first_leader_stay_in_force() -> None:
    first = PdConfig(
        schedule=ScheduleConfig(store_limit=5.0, low_space_ratio=0.7),
        replication=ReplicationConfig(max_replicas=5, location_labels=("zone",)),
    )
    other = PdConfig(schedule=ScheduleConfig(store_limit=99.0, leader_schedule_limit=9))
    driver = Driver(first).restart(other, power_cut=True)
    settings = driver.core.scheduling.view.settings
    assert settings.schedule == first.schedule
    assert settings.replication == first.replication
    assert driver.ask(GetClusterConfig()) == 5


def test_a_changed_setting_stays_though_it_is_the_default() -> None:
    driver = cluster_of(3, schedule=ScheduleConfig(store_limit=5.0, low_space_ratio=0.7))
    driver.ask(SetScheduleConfig((("store-limit", 240.0),)))
    settings = driver.restart(PdConfig(schedule=ScheduleConfig(store_limit=5.0))).core.scheduling.view.config
    assert settings == ScheduleConfig(low_space_ratio=0.7)


def test_the_initial_layout_is_decided_when_the_first_store_registers() -> None:
    plan = PdConfig(initial_stores=3, split_keys=(b"m",))
    driver = Driver(PdConfig()).restart(plan)
    assert driver.ask(IsBootstrapped()) is True, "an operator may still add the layout"
    driver.ask(PutStore(store(1)))
    for config in (PdConfig(), PdConfig(initial_stores=4, split_keys=(b"x", b"y"))):
        driver = driver.restart(config, power_cut=True)
        assert driver.ask(IsBootstrapped()) is True
    driver.ask(PutStore(store(2)))
    driver.ask(PutStore(store(3)))
    assert [record.region.end_key for record in driver.core.regions] == [b"m", b""]


def test_silence_is_counted_over_changes_of_the_leader() -> None:
    driver = cluster_of(4)
    heard(driver, 1, 2, 3, 4)
    for minute in range(1, 40):
        driver.now_ms += MINUTE_MS
        heard(driver, 1, 2, 3)
        if minute % 5 == 0:
            driver = driver.restart()
            driver.step()
            heard(driver, 1, 2, 3)
        if state(driver, 4) == "Down":
            break
    assert 30 <= minute <= 33
    assert [state(driver, store_id) for store_id in (1, 2, 3)] == ["Up"] * 3


def test_a_store_is_not_down_before_a_new_leader_could_hear_it() -> None:
    """Its silence may have ended a moment before the last leader did."""
    driver = cluster_of(4)
    heard(driver, 1, 2, 3, 4)
    for _ in range(40):
        driver.now_ms += MINUTE_MS
        heard(driver, 1, 2, 3)
    assert state(driver, 4) == "Down"
    driver = driver.restart()
    driver.step()
    assert state(driver, 4) == "Disconnected"
    driver.now_ms += 21_000
    assert state(driver, 4) == "Down"
    heard(driver, 4)
    assert state(driver, 4) == "Up"
    driver = driver.restart()
    driver.step()
    driver.now_ms += 21_000
    assert state(driver, 4) == "Disconnected"


def test_a_new_leader_tells_how_long_a_store_has_been_silent() -> None:
    """Of one that could not send a heartbeat yet it tells nothing."""
    driver = cluster_of(4)
    heard(driver, 1, 2, 3, 4)
    for _ in range(10):
        driver.now_ms += MINUTE_MS
        driver.wall_ms += MINUTE_MS
        heard(driver, 1, 2, 3)
    driver = driver.restart()
    driver.step()
    last_s = [status.meta.last_heartbeat_ns / 10**9 for status in driver.ask(GetStoreStatus())]
    assert last_s[:3] == [0] * 3
    assert 9 * 60 <= driver.wall_ms / 1000 - last_s[3] <= 10 * 60
    driver.now_ms += 21_000
    assert all(status.meta.last_heartbeat_ns for status in driver.ask(GetStoreStatus()))


def test_a_pause_of_pd_is_not_held_against_the_stores() -> None:
    driver = cluster_of(4)
    heard(driver, 1, 2, 3, 4)
    driver.wall_ms += 24 * 60 * MINUTE_MS
    driver = driver.restart()
    driver.step()
    driver.now_ms += MINUTE_MS
    assert [state(driver, store_id) for store_id in (1, 2, 3, 4)] == ["Disconnected"] * 4


def test_no_store_is_buried_before_the_regions_have_reported() -> None:
    """A PD that was made anew from a backup has the stores, but no regions."""
    driver = cluster_of(4, (b"m",))
    heard(driver, 1, 2, 3, 4)
    regions = [record.region for record in driver.core.regions]
    assert any(peer.store_id == 4 for peer in regions[1].peers)
    driver.now_ms += MINUTE_MS
    heard(driver, 1, 2, 3)
    driver.ask(PutStore(store(5, address=store(4).address)))
    batch = driver.engine.batch()
    for region in regions:
        batch.delete(CF_META, region_key(region.id))
    driver.engine.write(batch)
    driver = driver.restart()
    driver.ask(ReportRegion(heartbeat(regions[0])))
    driver.now_ms += 1_000
    heard(driver, 1)
    assert state(driver, 4) != "Tombstone"
