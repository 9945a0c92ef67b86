"""A replica whose rows cannot be read is not sound, for as long as it has these rows."""

from dataclasses import replace

from flaredb.store.messages import RowsChecked
from flaredb.wire.admin import RebuildReplica
from tests.store.move_rig import LEARNER, R1, REMOVE, cluster, fill, follower_of
from tests.store.ranges.test_merge import LEFT, merge, merged_everywhere, two_regions
from tests.store.replicas.test_recovery import ask


def damaged_follower():
    made = cluster()
    fill(made, 3)
    member = follower_of(made, 1)
    node = made.nodes[member.store_id]
    made.step_node(node, [RowsChecked(made.newest(1), "a bad block")])
    assert node.store.sound_region_ids() == []
    return made, member, node


def test_a_new_replica_in_the_place_of_a_damaged_one_is_sound():
    made, member, node = damaged_follower()
    made.change(1, (REMOVE, member))
    made.run_until(lambda: R1 not in node.store.peers)
    again = replace(member, id=99)
    made.change(1, (LEARNER, again))
    made.await_caught_up(1, again)
    assert node.store.sound_region_ids() == [R1]


def test_a_rebuilt_replica_is_sound():
    made, member, node = damaged_follower()
    ask(made, node, RebuildReplica(1, member.id, "test"))
    made.run_until(lambda: len(made.rows(node.id)) == 3 and node.store.sound_region_ids() == [R1])


def test_both_halves_of_a_split_are_damaged_until_they_are_read():
    made, _, node = damaged_follower()
    left, _ = made.split(made.newest(1), b"key0001")
    made.run_until(lambda: left.id in node.store.peers)
    assert node.store.sound_region_ids() == []
    made.step_node(node, [RowsChecked(left)])
    assert node.store.sound_region_ids() == [left.id]


def test_damage_follows_the_rows_into_a_merged_region():
    made = two_regions()
    early, late, healthy = made.nodes.values()
    made.step_node(early, [RowsChecked(LEFT, "a bad block")])
    merge(made, 1, 2)
    merged_everywhere(made, 2)
    made.step_node(late, [RowsChecked(LEFT, "a bad block"), RowsChecked(made.regions[1])])
    assert [node.store.sound_region_ids() for node in (early, late, healthy)] == [[], [], [2]]
