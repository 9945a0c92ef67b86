"""What a member makes of its data directory."""

from random import Random

import pytest

from flaredb.engine.base import CF_META
from flaredb.engine.memory import MemoryEngine
from flaredb.model.errors import ConfigError
from flaredb.model.ids import ClusterId, StoreId
from flaredb.model.keys import STORE_IDENT_KEY
from flaredb.pd.cluster.messages import AllocIds, PutStore
from flaredb.pd_member.start import (
    InitialMember,
    begin_alone,
    begin_with,
    has_unreplicated_rows,
    read_local_member,
)
from flaredb.wire.records import StateCorrupted
from flaredb.wire.states import encode_store_ident
from tests.pd.helpers import Driver, cluster_of, store
from tests.pd_member.rig import Group, Node

THREE = [InitialMember(name, f"http://{name}:2380") for name in ("pd1", "pd2", "pd3")]


def test_the_directory_of_a_store_is_refused() -> None:
    engine = MemoryEngine("/data/store-1")
    batch = engine.batch()
    batch.put(CF_META, STORE_IDENT_KEY, encode_store_ident(ClusterId(1), StoreId(1)))
    engine.write(batch)
    with pytest.raises(ConfigError, match="/data/store-1 holds the data of a store"):
        read_local_member(engine)


def test_members_of_a_new_group_compute_the_same_ids() -> None:
    found = [begin_with(MemoryEngine(), order, "token", "pd2") for order in (THREE, THREE[::-1])]
    assert found[0] == found[1]
    assert begin_with(MemoryEngine(), THREE, "another", "pd2").group_id != found[0].group_id


def test_the_directory_of_an_unreplicated_pd_is_taken_over() -> None:
    before = cluster_of(3)
    last = before.ask(AllocIds(1))
    assert has_unreplicated_rows(before.engine)
    with pytest.raises(ConfigError, match="start it without initial-cluster first"):
        begin_with(before.engine, THREE, "token", "pd1")
    begin_alone(before.engine, Random(1))
    assert not has_unreplicated_rows(before.engine)
    with pytest.raises(StateCorrupted):  # as a version without replication would start it
        Driver(engine=before.engine)
    group = Group(0)
    group.nodes.append(Node(group, "pd1", before.engine.crash(Random(1), "synced")))
    member = group.await_leader().member
    assert member is not None
    assert member.core is not None
    assert member.cluster_id == before.core.cluster_id
    assert [record.meta.id for record in member.core.stores] == [1, 2, 3]
    assert group.ask(PutStore(store(1))) is None
    assert group.ask(AllocIds(1)) > last
