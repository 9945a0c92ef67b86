"""PD after a start: what it cannot know yet, and what it must not believe; above all when its disk is an old copy."""

from dataclasses import replace

import pytest

from flaredb.engine.base import CF_META
from flaredb.engine.memory import MemoryEngine
from flaredb.model.cluster import SplitIds
from flaredb.model.region import Region, RegionEpoch
from flaredb.pd.cluster.config import PdConfig
from flaredb.pd.cluster.ids import UNSURE_GAP, USED_AHEAD_MAX
from flaredb.pd.cluster.messages import AllocIds, AskBatchSplit, GetRegion, PdError, PutStore, ReportRegion
from flaredb.pd.cluster.region_tree import EPOCH_JUMP_MAX, UNCONFIRMED_MS
from flaredb.pd.handlers import SPLIT_PATIENCE_MS
from tests.pd.helpers import Driver, heartbeat, store

CONFIG = PdConfig(initial_stores=3, split_keys=(b"m",), id_window=10)


def cluster() -> tuple[Driver, list[Region]]:
    """Three stores and two regions, whose leaders have reported."""
    driver = Driver(CONFIG)
    for _ in range(3):
        driver.settle(PutStore(store(driver.ask(AllocIds()))))
    regions = [record.region for record in driver.core.regions]
    report(driver, *regions)
    return driver, regions


def copy_of_disk(driver: Driver) -> MemoryEngine:
    """What a backup of PD's directory holds."""
    copied = MemoryEngine()
    batch = copied.batch()
    for key, value in driver.engine.scan(CF_META, b"", None):
        batch.put(CF_META, key, value)
    copied.write(batch)
    copied.sync()
    return copied


def report(driver: Driver, *regions: Region) -> None:
    for region in regions:
        assert driver.ask(ReportRegion(heartbeat(region))) is None


def split(driver: Driver, region: Region, key: bytes) -> list[Region]:
    """Cut a region as its store would, and report the results."""
    (ids,) = driver.ask(AskBatchSplit(region, 1))
    assert isinstance(ids, SplitIds)
    epoch = RegionEpoch(region.epoch.version + 1, region.epoch.conf_ver)
    peers = tuple(replace(peer, id=peer_id) for peer, peer_id in zip(region.peers, ids.peer_ids, strict=True))
    results = [
        Region(ids.region_id, region.start_key, key, epoch, peers),
        replace(region, start_key=key, epoch=epoch),
    ]
    report(driver, *results)
    return results


def numbers(*regions: Region) -> set[int]:
    return {number for region in regions for number in (region.id, *(peer.id for peer in region.peers))}


def test_a_pd_on_an_old_copy_gives_no_id_that_is_in_use() -> None:
    driver, regions = cluster()
    copied = copy_of_disk(driver)
    living = regions
    for key in (b"c", b"e", b"g", b"i"):
        *left, right = split(driver, living[-2], key)
        living = [*living[:-2], *left, right, living[-1]]
    copy = Driver(CONFIG, copied)
    copy.settle(*(ReportRegion(heartbeat(region)) for region in living[:-1]))
    assert copy.settle(AskBatchSplit(living[0], 1)) == [], "it waits until all regions have reported"
    asked = copy.settle(ReportRegion(heartbeat(living[-1])))
    (granted,) = next(result for token, result in asked if isinstance(token, AskBatchSplit))
    assert not {granted.region_id, *granted.peer_ids} & numbers(*living)
    assert min(granted.peer_ids) > max(numbers(*living))


def test_splits_and_new_stores_go_on_though_a_region_has_no_leader() -> None:
    driver, regions = cluster()
    last = driver.core.last_id
    driver = driver.restart(CONFIG)
    driver.settle()
    report(driver, regions[0])
    driver.now_ms = CONFIG.park_ms - 1
    asked = AllocIds()
    assert driver.settle(asked) == []
    driver.now_ms += CONFIG.park_ms
    ((token, granted),) = driver.settle()
    assert token == asked
    assert granted > last + UNSURE_GAP, "whatever the region without a leader is called"
    assert driver.ask(AllocIds()) == granted + 1, "one gap is enough"


def test_a_split_is_refused_while_regions_may_be_unknown_and_not_for_ever() -> None:
    driver, regions = cluster()
    last = driver.core.last_id
    driver = driver.restart(CONFIG)
    report(driver, regions[0])
    assert driver.settle(AskBatchSplit(regions[0], 1)) == []
    driver.now_ms += CONFIG.park_ms
    ((_, refused),) = driver.settle()
    assert isinstance(refused, PdError)
    assert "which ids are in use" in refused.message
    driver.now_ms = SPLIT_PATIENCE_MS
    (granted,) = driver.ask(AskBatchSplit(regions[0], 1))
    assert granted.region_id > last + UNSURE_GAP


def test_what_cannot_be_is_not_believed() -> None:
    driver, (left, _) = cluster()
    last = driver.core.last_id
    far = replace(left, epoch=RegionEpoch(left.epoch.version + EPOCH_JUMP_MAX + 1, 1))
    moved = replace(left, epoch=RegionEpoch(1, left.epoch.conf_ver + EPOCH_JUMP_MAX + 1))
    other = replace(left, id=last + USED_AHEAD_MAX + 1, epoch=RegionEpoch(2, 1))
    for region in (far, moved, other):
        assert isinstance(driver.ask(ReportRegion(heartbeat(region))), PdError)
    assert driver.ask(GetRegion(b"a")).region == left
    assert driver.core.last_id == last


@pytest.mark.parametrize("restarts", [False, True])
def test_a_region_that_nobody_confirms_gives_way_to_what_is_reported(restarts: bool) -> None:
    """One false heartbeat takes a region's routes until then, not for ever."""
    driver, (left, _) = cluster()
    driver.settle(ReportRegion(heartbeat(replace(left, epoch=RegionEpoch(1_000, 1_000)), term=1_000)))
    if restarts:
        driver.now_ms += 10 * UNCONFIRMED_MS  # the clock counts from the start of the machine
        driver = driver.restart(CONFIG)
    assert isinstance(driver.ask(ReportRegion(heartbeat(left))), PdError)
    driver.now_ms += UNCONFIRMED_MS
    report(driver, left)
    assert driver.ask(GetRegion(b"a")).region == left
