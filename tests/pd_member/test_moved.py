"""PD at a new site, which may be a copy: it names only the servers that have reported to it there."""

import pytest
from msgspec.structs import replace

from flaredb.model.cluster import StoreStats
from flaredb.pd.cluster.config import PdConfig
from flaredb.pd.cluster.messages import GetAllStores, GetStore, PutStore, ReportRegion, ReportStore
from flaredb.pd.cluster.stores import REPORTS_DUE_MS
from flaredb.pd_member.messages import PutMember
from tests.pd.helpers import heartbeat, store
from tests.pd_member.rig import Group

STORES = {at: store(at, peer_address=f"s{at}:20170", status_address=f"s{at}:20180") for at in (1, 2, 3)}


def start(node, **changed):
    if node.member is not None:
        node.crash()
    node.start()
    node.member.me = replace(node.member.me, **{"site": 1, "token": 7} | changed)


def serving(count):
    group = Group(count, PdConfig(initial_stores=3))
    for node in group.nodes:
        start(node)
    for node in group.nodes:
        assert group.ask_surely(PutMember(node.member.me)) is None
    for each in STORES.values():
        assert group.ask_surely(PutStore(each)) is None
    return group


def named(group):
    """The stores whose ports PD tells, which both its answers must agree on."""
    answers = (
        group.ask_surely(GetAllStores(False)),
        [group.ask_surely(GetStore(at)).meta for at in STORES],
    )
    (found,) = {
        tuple(each.id for each in stores if not getattr(each, field).endswith(":0"))
        for stores in answers
        for field in ("address", "peer_address", "status_address")
    }
    return found


@pytest.mark.parametrize("changed", [{"site": 2}, {"client_urls": ("http://elsewhere:2379",)}])
def test_each_store_is_named_once_it_has_reported(changed):
    group = serving(1)
    (node,) = group.nodes
    start(node)
    assert named(group) == (1, 2, 3)
    start(node, **changed)
    assert named(group) == ()
    start(node, **changed)
    assert named(group) == ()
    assert group.ask_surely(PutStore(STORES[3])) is None
    assert named(group) == (3,)
    assert not node.member.core.reaches_data
    region = node.member.core.regions.by_key(b"").region
    leader = next(at for at, peer in enumerate(region.peers) if peer.store_id == 1)
    assert group.ask_surely(ReportRegion(heartbeat(region, leader))) is None
    assert named(group) == (1, 3)
    assert node.member.core.reaches_data
    group.ask_surely(ReportStore(StoreStats(2)))
    assert named(group) == (1, 2, 3)
    assert group.ask_surely(GetStore(2)).meta.address == STORES[2].address


def test_a_call_waits_for_a_store_that_is_about_to_report():
    group = serving(1)
    (node,) = group.nodes
    start(node, site=2)
    token = group.send(group.await_leader(), GetStore(2))
    group.ask(ReportStore(StoreStats(2)))
    assert group.answers[token].meta.address == STORES[2].address
    group.round(REPORTS_DUE_MS)
    asked_ms = group.now_ms
    assert group.ask_surely(GetStore(3)).meta.address.endswith(":0")
    assert group.now_ms - asked_ms < PdConfig().park_ms


def test_no_leader_of_a_copied_group_names_the_servers_of_the_original():
    group = serving(3)
    for node in group.nodes:
        start(node, site=2, generation=1, client_urls=(f"http://copy-{node.name}:2379",))
    first = group.await_leader()
    urls = {record.name: record.client_urls[0] for record in first.member.members()}
    assert urls.pop(first.name) == f"http://copy-{first.name}:2379"
    assert all(url == f"http://{name}:0" for name, url in urls.items())
    for node in group.nodes:
        assert group.ask_surely(PutMember(node.member.me)) is None
    first.crash()
    assert named(group) == ()


def test_a_member_that_has_moved_within_its_group_hides_nothing():
    group = serving(3)
    leader = group.await_leader()
    for node in group.nodes:
        if node is not leader:
            start(node, site=2, generation=1)
            assert group.ask_surely(PutMember(node.member.me)) is None
    leader.crash()
    assert named(group) == (1, 2, 3)
