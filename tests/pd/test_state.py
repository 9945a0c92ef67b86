"""What PD keeps on disk: whose directory it is, damage, and what a power cut leaves."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from flaredb.engine.base import CF_META
from flaredb.engine.memory import MemoryEngine
from flaredb.pd.cluster import state
from flaredb.pd.cluster.messages import KeyRange, ReportRegion, ScanRegions
from flaredb.wire import pd_states
from flaredb.wire.records import StateCorrupted, dump_record, load_record
from flaredb.wire.states import encode_region
from tests.pd.helpers import Driver, cluster_of, heartbeat, region, store


def test_damaged_records_are_refused() -> None:
    for key in (state.IDENT_KEY, state.CLUSTER_KEY, state.ID_BOUND_KEY, state.TSO_BOUND_KEY, state.GC_KEY):
        engine = MemoryEngine()
        batch = engine.batch()
        batch.put(CF_META, key, b"\x01\xc1")
        engine.write(batch)
        with pytest.raises(StateCorrupted):
            Driver(engine=engine)


def test_a_record_of_another_version_is_refused() -> None:
    with pytest.raises(StateCorrupted, match="version"):
        load_record(b"\x02\x05", int)


def test_overlapping_records_left_by_a_power_cut_resolve_to_the_newer() -> None:
    driver = cluster_of(1)
    whole = driver.core.regions.by_key(b"")
    assert whole is not None
    batch = driver.engine.batch()
    newer = region(50, b"m", b"", version=2)
    batch.put(CF_META, state.region_key(newer.id), encode_region(newer))
    driver.engine.write(batch)
    twin = driver.restart()
    assert [route.region for route in twin.ask(ScanRegions((KeyRange(b"", b""),)))] == [newer]
    left = region(whole.region.id, b"", b"m", version=2)
    twin.settle(ReportRegion(heartbeat(left)))
    again = twin.restart()
    assert [route.region for route in again.ask(ScanRegions((KeyRange(b"", b""),)))] == [left, newer]


@given(st.integers(0, 2**64 - 1))
def test_bounds_survive(bound: int) -> None:
    assert load_record(dump_record(bound), int) == bound


def test_a_store_survives_without_its_last_heartbeat() -> None:
    known = store(
        3,
        peer_address="p:1",
        status_address="s:1",
        labels=(("zone", "z"),),
        start_timestamp_s=5,
        last_heartbeat_ns=9,
        deploy_path="/d",
        git_hash="g",
    )
    assert pd_states.decode_store(pd_states.encode_store(known)) == store(
        3,
        peer_address="p:1",
        status_address="s:1",
        labels=(("zone", "z"),),
        start_timestamp_s=5,
        deploy_path="/d",
        git_hash="g",
    )
