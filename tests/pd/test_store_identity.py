"""Stores are known by what is on their disk: addresses change, swap and pass on, disks are replaced and copied."""

from typing import Any

import pytest

from flaredb.model.cluster import StoreProcess, StoreStats
from flaredb.model.ids import StoreId
from flaredb.pd.cluster.config import PdConfig
from flaredb.pd.cluster.messages import Called, Note, PdErrorKind, PutStore, ReportRegion, ReportStore, Sync, SyncDone
from flaredb.pd.cluster.schedule_messages import GetStoreStatus, ListOperators, RemoveStore
from tests.pd.helpers import Driver, cluster_of, heartbeat, store

STORE_3 = StoreId(3)


def status(driver: Driver, store_id: int) -> Any:
    return driver.ask(GetStoreStatus(StoreId(store_id)))[0]


def beat(driver: Driver, *store_ids: int) -> None:
    for store_id in store_ids:
        assert not isinstance(driver.ask(ReportStore(StoreStats(StoreId(store_id)))), Exception)


def living_cluster(**config: Any) -> Driver:
    driver = cluster_of(3, **config)
    beat(driver, 1, 2, 3)
    return driver


# ------------------------------------------------ addresses


def test_stores_come_back_with_each_others_addresses() -> None:
    driver = living_cluster()
    first, second = store(1).address, store(2).address
    assert driver.ask(PutStore(store(1, address=second), moved_out=frozenset({StoreId(2)}))) is None
    assert driver.ask(PutStore(store(2, address=first))) is None
    assert [status(driver, store_id).meta.address for store_id in (1, 2)] == [second, first]
    assert not any(status(driver, store_id).meta.replaced_by for store_id in (1, 2, 3))


def test_an_address_is_free_once_its_store_is_silent() -> None:
    driver = living_cluster()
    driver.now_ms = 5_000
    refused = driver.ask(PutStore(store(1, address=store(3).address)))
    assert "which sent a heartbeat 5 s ago" in refused.message
    driver.now_ms = 20_001
    assert driver.ask(PutStore(store(1, address=store(3).address))) is None


def test_a_new_disk_replaces_the_store_of_its_address_and_gets_its_replicas() -> None:
    driver = living_cluster()
    region = next(iter(driver.core.regions)).region
    driver.ask(PutStore(store(7, address=store(3).address), moved_out=frozenset({STORE_3})))
    beat(driver, 1, 2, 7)
    replaced = status(driver, 3)
    assert (replaced.state_name, replaced.meta.replaced_by) == ("Down", 7)
    driver = driver.restart()
    beat(driver, 1, 2, 7)
    assert status(driver, 3).meta.replaced_by == 7, "PD remembers it"
    driver.ask(ReportRegion(heartbeat(region)))
    driver.now_ms += 1_000
    driver.settle()
    assert [operator.desc for operator in driver.ask(ListOperators())] == ["replace-down-replica"]


def test_a_replaced_store_without_replicas_becomes_a_tombstone() -> None:
    driver = cluster_of(3)
    driver.ask(PutStore(store(4)))
    beat(driver, 1, 2, 3, 4)
    driver.ask(PutStore(store(7, address=store(4).address), moved_out=frozenset({StoreId(4)})))
    beat(driver, 7)
    driver.ask(ReportRegion(heartbeat(next(iter(driver.core.regions)).region)))
    driver.now_ms += 1_000
    driver.settle()
    assert status(driver, 4).state_name == "Tombstone"


def test_a_replaced_store_that_comes_back_with_its_data_is_kept() -> None:
    """Its address had passed to a new store, as those of pods do; its disk is well."""
    driver = living_cluster()
    driver.ask(PutStore(store(7, address=store(3).address), moved_out=frozenset({STORE_3})))
    assert driver.ask(PutStore(store(3, address="10.0.0.9:1"))) is None
    beat(driver, 3)
    assert (status(driver, 3).state_name, status(driver, 3).meta.replaced_by) == ("Up", 0)


def test_two_living_stores_with_one_address_are_told() -> None:
    """Such as 127.0.0.1 on two machines."""
    driver = living_cluster()
    driver.ask(PutStore(store(7, address=store(3).address), moved_out=frozenset({STORE_3})))
    effects = driver.core.step(driver.now_ms, driver.wall_ms, [Called(0, ReportStore(StoreStats(STORE_3)))])
    [sync] = [effect for effect in effects if isinstance(effect, Sync)]
    effects = driver.core.step(driver.now_ms, driver.wall_ms, [SyncDone(sync.sequence)])
    [note] = [effect for effect in effects if isinstance(effect, Note)]
    assert (note.event, dict(note.fields)["replaced_by"]) == ("two stores give the same address", 7)
    assert status(driver, 3).state_name == "Up"


def test_initial_regions_do_not_go_to_replaced_stores() -> None:
    driver = Driver(PdConfig(initial_stores=3))
    driver.ask(PutStore(store(1)))
    driver.ask(PutStore(store(2, address=store(1).address), moved_out=frozenset({StoreId(1)})))
    driver.ask(PutStore(store(3)))
    assert not len(driver.core.regions)
    driver.ask(PutStore(store(4)))
    assert {peer.store_id for peer in next(iter(driver.core.regions)).region.peers} == {2, 3, 4}


def test_a_store_is_not_removed_while_its_regions_have_no_majority() -> None:
    driver = living_cluster()
    for store_id in (4, 5, 6):
        driver.ask(PutStore(store(store_id)))
    driver.now_ms = 30_000
    beat(driver, 3, 4, 5, 6)
    for store_id in (1, 3):
        refused = driver.ask(RemoveStore(StoreId(store_id)))
        assert "no majority of live replicas" in refused.message
    assert status(driver, 1).state_name == "Disconnected"
    beat(driver, 2)
    assert not isinstance(driver.ask(RemoveStore(StoreId(1))), Exception)


# ------------------------------------------------ processes


def report(driver: Driver, generation: int, token: int) -> Any:
    return driver.ask(ReportStore(StoreStats(STORE_3), StoreProcess(generation, token)))


def register(driver: Driver, generation: int, token: int, address: str = "") -> Any:
    fields = {"address": address} if address else {}
    return driver.ask(PutStore(store(3, **fields), StoreProcess(generation, token)))


@pytest.mark.parametrize("restarts", [False, True])
def test_a_restart_is_admitted_and_a_copy_refused(restarts: bool) -> None:
    driver = living_cluster()
    for generation, token in ((1, 11), (1, 11), (2, 22)):
        assert register(driver, generation, token) is None
    assert not isinstance(report(driver, 5, 22), Exception)
    if restarts:
        driver = driver.restart()
        beat(driver, 1, 2)
    refused = register(driver, 5, 33, "10.0.0.9:1")
    assert refused.kind is PdErrorKind.DUPLICATED_ENTRY
    assert (
        "older copy" if restarts else "is already running at 127.0.0.1:20003, with a heartbeat 0 s ago"
    ) in refused.message
    assert status(driver, 3).copy_address == "10.0.0.9:1"
    assert status(driver, 3).meta.address == store(3).address
    assert not isinstance(report(driver, 5, 22), Exception)
    assert register(driver, 6, 44) is None


def test_an_older_copy_of_a_store_that_is_gone_is_refused() -> None:
    driver = living_cluster()
    register(driver, 1, 11)
    report(driver, 9, 11)
    driver.now_ms = 60_000
    assert "older copy" in register(driver, 4, 22).message
    assert register(driver, 10, 33) is None


def test_of_two_processes_that_go_on_the_later_is_refused() -> None:
    """A copy of a running store, which comes with a higher generation, as a restart would."""
    driver = living_cluster()
    register(driver, 4, 11)
    assert register(driver, 5, 22, "10.0.0.9:1") is None
    driver.now_ms = 1_000
    assert not isinstance(report(driver, 4, 11), Exception), "sent before the process ended"
    driver.now_ms = 5_000
    again = report(driver, 5, 11)
    assert "has to register again: a copy of it had registered at 10.0.0.9:1" in again.message
    assert register(driver, 5, 11) is None
    assert status(driver, 3).meta.address == store(3).address
    assert report(driver, 6, 22).kind is PdErrorKind.DUPLICATED_ENTRY
    assert register(driver, 6, 22).kind is PdErrorKind.DUPLICATED_ENTRY
    assert status(driver, 3).copy_address
    assert not isinstance(report(driver, 6, 11), Exception)


@pytest.mark.parametrize("goes_on", [False, True])
def test_a_heartbeat_from_before_a_restart_may_arrive_long_after_it_but_only_once(goes_on: bool) -> None:
    driver = living_cluster()
    register(driver, 4, 11)
    assert driver.ask(PutStore(store(3, start_timestamp_s=100), process=StoreProcess(5, 22))) is None
    for driver.now_ms in (30_000, 30_001, 40_000)[: 2 + goes_on]:
        driver.ask(ReportStore(StoreStats(STORE_3, interval_end_s=99), process=StoreProcess(4, 11)))
    assert isinstance(report(driver, 5, 22), Exception) == goes_on


def test_a_registration_that_pd_forgot_is_taken_from_the_heartbeat() -> None:
    driver = living_cluster()
    register(driver, 4, 11)
    assert not isinstance(report(driver, 7, 22), Exception)
    assert status(driver, 3).meta.process == StoreProcess(7, 22)
