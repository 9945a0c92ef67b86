"""What is done about regions that have lost their majority."""

from collections.abc import Iterable

from flaredb.model.ids import StoreId
from flaredb.model.region import Region, RegionEpoch
from flaredb.store.replicas.recovery_plan import make_plan
from flaredb.wire.admin import ReplicaState
from flaredb.wire.states import encode_region
from tests.store.harness import region

ONE, TWO, THREE = StoreId(1), StoreId(2), StoreId(3)


def state(of: Region, store: int, term: int = 5, index: int = 9, whole: bool = True) -> ReplicaState:
    return ReplicaState(encode_region(of), of.id * 10 + store, term, index, index, False, whole)


def forced(left: dict[StoreId, Iterable[ReplicaState]]) -> list[tuple[int, int]]:
    """(region, store) of each replica that goes on alone."""
    return [(replica.region.id, replica.store_id) for replica in make_plan(left).forced]


def test_a_region_with_a_majority_is_left_alone() -> None:
    whole = region(1)
    plan = make_plan({ONE: [state(whole, 1)], TWO: [state(whole, 2)]})
    assert (plan.healthy, plan.forced, plan.holes) == (1, [], [])


def test_the_longest_log_goes_on_as_in_an_election() -> None:
    big = region(1, stores=range(1, 6))
    left = {ONE: [state(big, 1, term=6, index=7)], TWO: [state(big, 2, term=5, index=99)]}
    assert forced(left) == [(1, 1)]
    assert forced({ONE: [state(big, 1, whole=False)], TWO: [state(big, 2)]}) == [(1, 2)]


def test_keys_without_a_replica_are_holes() -> None:
    left = {ONE: [state(region(2, b"c", b"m"), 1), state(region(3, b"p", b"t"), 1, whole=False)]}
    assert make_plan(left).holes == [(b"", b"c"), (b"m", b"")]
    assert make_plan({ONE: []}).holes == [(b"", b"")]


def test_a_replica_from_before_a_split_is_left_alone_where_newer_regions_are() -> None:
    """Store 3 was away when region 1 was split; the right part has a majority on the others."""
    before, right = region(1, stores=(3, 4, 5)), region(2, b"m", epoch=RegionEpoch(2, 1))
    plan = make_plan({ONE: [state(right, 1)], TWO: [state(right, 2)], THREE: [state(before, 3)]})
    assert (plan.healthy, plan.forced) == (1, [])
    assert [replica.region.id for replica in plan.conflicts] == [1]
    assert plan.holes == [], "its rows are still there, for disk export"
