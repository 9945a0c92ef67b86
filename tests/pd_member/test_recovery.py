"""PD made anew: from one directory of three, from a backup, from the cluster's id alone."""

from random import Random

import pytest

from flaredb.engine.memory import MemoryEngine
from flaredb.model.errors import ConfigError
from flaredb.pd.cluster.config import PdConfig
from flaredb.pd.cluster.messages import AllocIds, IsBootstrapped, PutStore
from flaredb.pd.cluster.state import TSO_TIME_KEY
from flaredb.pd_member.recovery import (
    IDS_SKIPPED,
    TIMESTAMPS_SKIPPED_MS,
    backup_rows,
    begin_from_rows,
    keep_one_member,
    rows_of_cluster,
)
from flaredb.wire.pd_states import TsoRecord
from flaredb.wire.records import dump_record
from tests.pd.helpers import WALL_MS, store
from tests.pd_member.rig import Group, Node


def formed() -> Group:
    group = Group(config=PdConfig(initial_stores=3))
    for store_id in (1, 2, 3):
        assert group.ask(PutStore(store(store_id))) is None
    return group


def check_goes_on(group: Group, cluster_id: int, last_id: int, stamp: tuple[int, int]) -> None:
    member = group.await_leader().member
    assert member is not None
    assert member.cluster_id == cluster_id
    assert group.ask(IsBootstrapped()) is True
    assert group.ask(AllocIds(1)) > last_id + IDS_SKIPPED - 10_000
    assert group.timestamp()[0] >= stamp[0] + TIMESTAMPS_SKIPPED_MS


def test_one_member_of_three_goes_on_alone() -> None:
    group = formed()
    last, stamp = group.ask(AllocIds(1)), group.timestamp()
    cluster_id = group.nodes[0].member.cluster_id  # type: ignore[union-attr]
    for node in group.nodes:
        node.crash()
    survivor = group.nodes[2]
    keep_one_member(survivor.engine)
    survivor.start()
    check_goes_on(group, cluster_id, last, stamp)
    member = survivor.member
    assert member is not None
    assert member.core is not None
    assert [record.meta.id for record in member.core.stores] == [1, 2, 3]
    assert [record.name for record in member.members()] == ["pd3"]


def test_a_backup_is_restored() -> None:
    group = formed()
    last, stamp = group.ask(AllocIds(1)), group.timestamp()
    leader = group.await_leader().member
    assert leader is not None
    rows = backup_rows(group.await_leader().engine)
    engine = MemoryEngine()
    begin_from_rows(engine, rows, Random(1))
    restored = Group(0)
    restored.now_ms = group.now_ms
    restored.nodes.append(Node(restored, "pd", engine))
    check_goes_on(restored, leader.cluster_id, last, stamp)
    with pytest.raises(ConfigError, match="already contains data"):
        begin_from_rows(restored.nodes[0].engine, rows, Random(1))


def test_the_id_of_the_cluster_is_enough() -> None:
    engine = MemoryEngine()
    begin_from_rows(engine, rows_of_cluster(7, WALL_MS, 3), Random(1))
    group = Group(0)
    group.nodes.append(Node(group, "pd", engine))
    check_goes_on(group, 7, 0, (WALL_MS, 0))
    assert group.ask(PutStore(store(9))) is None


def test_only_what_is_left_of_an_offset_is_skipped_again() -> None:
    """Whatever is skipped makes values expire early."""
    engine, hour_ms = MemoryEngine(), 3_600_000
    time = dump_record(TsoRecord(1, 1, 2 * hour_ms, WALL_MS - 1_000 * hour_ms))
    begin_from_rows(engine, [*rows_of_cluster(7, WALL_MS, 3), (TSO_TIME_KEY, time)], Random(1))
    group = Group(0)
    group.nodes.append(Node(group, "pd", engine))
    group.await_leader()
    assert group.timestamp()[0] - WALL_MS == pytest.approx(hour_ms + TIMESTAMPS_SKIPPED_MS, abs=60_000)


def test_a_directory_without_a_member_is_refused() -> None:
    with pytest.raises(ConfigError, match="holds no data of a PD member"):
        keep_one_member(MemoryEngine())
