"""Regions that have lost their majority, brought back by an administrator's order."""

from typing import Any

import pytest

from flaredb.model.commands import PUT_EXPIRING, Get, Write
from flaredb.model.errors import ChangeRefused, RegionError
from flaredb.model.ids import PeerId, RegionId, StoreId
from flaredb.model.region import FORCED_CONF_VER_STEP, Peer, Region, RegionEpoch
from flaredb.store.messages import AdminReceived
from flaredb.wire.admin import Command, CreateRegion, ForceSoleMember, ListReplicas
from flaredb.wire.states import decode_region, encode_region
from tests.store.harness import Cluster, Node, region

R1 = region(1)


def ask(made: Cluster, node: Node, command: Command) -> Any:
    """Send a command of an administrator and wait for its answer."""
    token = object()
    node.inbox.append(AdminReceived(token, command))
    made.run_until(lambda: token in node.answers)
    return node.answers[token]


def left_alone(stores: int = 3, lost: int = 2) -> tuple[Cluster, Node, list[int]]:
    """A cluster with 20 rows that loses ``lost`` stores, the leader among them; the last store that is left."""
    made = Cluster([region(1, stores=range(1, stores + 1))], stores=stores)
    for at in range(20):
        made.put(made.regions[0], b"k%02d" % at, b"v%02d" % at)
    made.run_for(300)
    leader = made.await_leader(1).id
    gone = [leader, *(store for store in made.nodes if store != leader)][:lost]
    for store in gone:
        made.crash(store)
    return made, made.live()[-1], gone


def force(made: Cluster, node: Node, gone: list[int]) -> Any:
    """Order it again until the region's last leader counts as gone."""
    command = ForceSoleMember(1, 1, gone)
    made.run_until(lambda: not ask(made, node, ListReplicas())[0].has_leader)
    return ask(made, node, command)


def test_the_last_replica_becomes_the_only_member_and_serves_all_rows() -> None:
    made, last, gone = left_alone()
    state = force(made, last, gone)
    now = decode_region(state.region)
    assert [peer.store_id for peer in now.peers] == [last.id]
    assert now.epoch == RegionEpoch(1, 1 + FORCED_CONF_VER_STEP)
    assert made.await_leader(1) is last
    assert [made.get(now, b"k%02d" % at) for at in (0, 19)] == [b"v00", b"v19"]
    made.put(now, b"new", b"1")
    made.crash(last.id)
    made.restart(last.id)
    assert made.get(now, b"new") == b"1"


def test_other_replicas_that_are_left_go() -> None:
    made, last, gone = left_alone(stores=5, lost=3)
    other = next(node for node in made.live() if node is not last)
    force(made, last, gone)
    made.run_until(lambda: RegionId(1) not in other.store.peers)
    assert made.rows(other.id) == []
    assert made.await_leader(1) is last


def test_a_region_with_a_majority_is_left_alone() -> None:
    made, last, _ = left_alone(lost=1)
    refused = ask(made, last, ForceSoleMember(1, 1, [1]))
    assert isinstance(refused, ChangeRefused)
    assert "majority" in str(refused) or "named as lost" in str(refused)
    assert len(last.store.peers[RegionId(1)].region.peers) == 3


def test_a_plan_that_is_out_of_date_is_refused() -> None:
    made, last, gone = left_alone()
    assert "have changed" in str(ask(made, last, ForceSoleMember(1, 7, gone)))
    assert isinstance(ask(made, last, ForceSoleMember(9, 1, gone)), RegionError)


def test_requests_of_the_former_region_are_answered() -> None:
    made, last, gone = left_alone()
    token = made.send(last, made.regions[0], Get(0, b"k00"))
    force(made, last, gone)
    made.run_until(lambda: token in last.answers)


def empty(store_id: int, start: bytes, end: bytes) -> Region:
    return Region(RegionId(50), start, end, RegionEpoch(2, 1), (Peer(PeerId(51), StoreId(store_id)),))


def test_an_empty_region_takes_the_place_of_a_lost_one() -> None:
    made = Cluster([region(1, end=b"m"), region(2, start=b"m", stores=(2, 3))])
    made.await_leader(1)
    first = made.nodes[StoreId(1)]
    for store in (2, 3):
        made.crash(store)
    new = empty(1, b"m", b"")
    assert ask(made, first, CreateRegion(encode_region(new))).peer_id == 51
    assert made.get(new, b"x") is None
    made.put(new, b"x", b"1")
    assert made.get(new, b"x") == b"1"


@pytest.mark.parametrize(
    ("new", "reason"),
    [
        (empty(1, b"a", b""), "holds keys of it"),
        (empty(2, b"m", b""), "only member"),
    ],
)
def test_an_empty_region_never_covers_rows_that_are_there(new: Region, reason: str) -> None:
    made = Cluster([region(1, end=b"m"), region(2, start=b"m", stores=(2, 3))])
    made.await_leader(1)
    assert reason in str(ask(made, made.nodes[StoreId(1)], CreateRegion(encode_region(new))))
    assert "cannot be read" in str(ask(made, made.nodes[StoreId(1)], CreateRegion(b"?")))


def test_values_still_expire_and_count_in_a_region_that_goes_on_from_one_replica() -> None:
    made = Cluster([R1])
    made.call(made.await_leader(1), R1, Write([(PUT_EXPIRING, 0, key, b"v", 5_000) for key in (b"a", b"b")], 4))
    made.run_for(300)
    last = next(node for node in made.live() if node is not made.leader_of(1))
    gone = [store for store in made.nodes if store != last.id]
    for store in gone:
        made.crash(store)
    now = decode_region(force(made, last, gone).region)
    counted = last.store.peers[R1.id].stats.keys
    made.put(now, b"b", b"for ever")
    made.run_for(5_000)
    assert made.get(now, b"a") is None
    assert counted == 2
    made.crash(last.id)
    made.restart(last.id)
    assert made.get(now, b"b") == b"for ever"
