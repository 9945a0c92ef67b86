"""Heartbeats and routes are unchanged after encoding and decoding."""

from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from flaredb.model.cluster import DownPeer, RegionHeartbeat, RegionRoute, StoreStats
from flaredb.model.ids import StoreId
from flaredb.model.region import Region
from flaredb.wire import pd_convert
from flaredb.wire.pb import pdpb_pb2 as pdpb
from tests.wire.test_convert import PEERS, REGIONS

pytestmark = pytest.mark.thorough

SMALL = st.integers(0, 2**32 - 1)
LARGE = st.integers(0, 2**64 - 1)
DOWN = st.builds(DownPeer, PEERS, LARGE)
HEARTBEATS = st.builds(
    RegionHeartbeat,
    REGIONS,
    PEERS,
    LARGE,
    st.lists(DOWN, max_size=2),
    st.lists(PEERS, max_size=2),
    LARGE,
    LARGE,
    LARGE,
    LARGE,
    LARGE,
    LARGE,
    LARGE,
    LARGE,
)
STATS = st.builds(
    StoreStats,
    LARGE.map(StoreId),
    LARGE,
    LARGE,
    LARGE,
    st.booleans(),
    LARGE,
    SMALL,
    SMALL,
    st.booleans(),
    SMALL,
    SMALL,
    SMALL,
    st.booleans(),
    LARGE,
    LARGE,
    LARGE,
    LARGE,
    LARGE,
    LARGE,
    disk_id=LARGE,
    safe_point=LARGE,
    advancing_snap_count=st.integers(0, 3),
)
ROUTES = st.builds(
    RegionRoute,
    REGIONS,
    st.none() | PEERS.filter(lambda peer: peer.id != 0),
    st.lists(DOWN, max_size=2).map(tuple),
    st.lists(PEERS, max_size=2).map(tuple),
)


@given(HEARTBEATS)
def test_a_region_heartbeat_survives_the_wire(heartbeat: RegionHeartbeat) -> None:
    sent = pd_convert.heartbeat_to_pb(heartbeat).SerializeToString()
    assert pd_convert.heartbeat_from_pb(pdpb.RegionHeartbeatRequest.FromString(sent)) == heartbeat


@given(STATS)
def test_a_store_heartbeat_survives_the_wire(stats: StoreStats) -> None:
    sent = pd_convert.stats_to_pb(stats).SerializeToString()
    assert pd_convert.stats_from_pb(pdpb.StoreStats.FromString(sent)) == stats


@given(ROUTES, st.sampled_from([pdpb.Region, pdpb.RegionResponse, pdpb.GetRegionResponse]))
def test_a_route_survives_each_form_of_the_wire(route: RegionRoute, kind: Any) -> None:
    assert pd_convert.route_from_pb(kind.FromString(pd_convert.route_to_pb(route, kind).SerializeToString())) == route


@given(REGIONS)
def test_an_unknown_leader_is_left_unset(region: Region) -> None:
    assert not pd_convert.route_to_pb(RegionRoute(region, None), pdpb.Region).HasField("leader")
