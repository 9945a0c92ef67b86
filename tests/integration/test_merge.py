"""Regions of real stores merge: by request, under load, and while their leader is killed."""

from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

import pytest

from flaredb.status.pd_http import PdRefused
from tests.integration.calls import Calls
from tests.integration.cluster import Cluster
from tests.integration.moves import Orders, settled
from tests.integration.test_split import Load, assert_all_present, await_tiled_everywhere
from tests.patience import HANG_S

pytestmark = pytest.mark.process
SPLIT_KEYS = tuple(f"k/{number}" for number in range(1, 6))


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[Cluster]:
    with Cluster(tmp_path, split_keys=SPLIT_KEYS) as running:
        yield settled(running)


def merge_all(cluster: Cluster, orders: Orders, kills_leaders: bool) -> None:
    """Merge the first two regions, in both directions by turns, until one is left."""
    while len(regions := orders.calls.regions()) > 1:
        source, target = regions[:2] if len(regions) % 2 else regions[1::-1]

        def order(source_id: int = source.id, target_id: int = target.id) -> None:
            with suppress(PdRefused):  # one of them has just changed, or is being merged already
                orders.add("merge-region", source_id, source_region_id=source_id, target_region_id=target_id)

        def is_merged(source_id: int = source.id) -> bool:
            if source_id not in [region.id for region in orders.calls.regions()]:
                return True
            order()
            return False

        order()
        if kills_leaders:
            number = cluster.number_of(source.leader_store_id)
            cluster.kill(number)
            cluster.restart(number)
        cluster.wait_for(is_merged, HANG_S)


@pytest.mark.parametrize("kills_leaders", [False, pytest.param(True, marks=pytest.mark.thorough)])
def test_regions_merge_into_one_under_load(cluster: Cluster, kills_leaders: bool) -> None:
    with Calls(cluster.pd_address) as calls, Load(cluster.pd_address, b"k/") as load:
        merge_all(cluster, Orders(cluster, calls), kills_leaders)
        assert len(await_tiled_everywhere(cluster, calls)) == 1
    assert kills_leaders or not load.failures
    assert_all_present(cluster, b"k/", load.acknowledged)
    for store in cluster.stores:
        cluster.kill(store.number)
    cluster.start()
    assert_all_present(cluster, b"k/", load.acknowledged)
