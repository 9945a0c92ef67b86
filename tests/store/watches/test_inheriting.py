"""Raw watches lose nothing by merges, nor by what their neighbours write."""

import random

import pytest

from flaredb.model.commands import PUT, Write
from flaredb.model.watch import WAS_PUT
from flaredb.store.watches import position_map
from flaredb.store.watches.changes import NO_OLD_VALUES, TOO_OLD
from flaredb.store.watches.position_map import PositionMap, covering
from tests.store.harness import CONFIG, Cluster, region
from tests.store.ranges.test_merge import LEFT, RIGHT, merge, merged_everywhere, two_regions
from tests.store.watches.test_watch import ask, begin, seen, watch

SMALL = CONFIG.changed(watch_history_size_bytes=1_000)


def ask_part(cluster, whole, part, after, **fields):
    return cluster.call(cluster.await_leader(whole.id), whole, watch(after, part.start_key, part.end_key, **fields))


def restart_all(cluster):
    cluster.run_for(200)
    for store_id in (1, 2, 3):
        cluster.crash(store_id)
    for store_id in (1, 2, 3):
        cluster.restart(store_id)


@pytest.mark.parametrize(("source", "target"), [(1, 2), (2, 1)])
def test_watches_of_both_regions_go_on_behind_a_merge(source, target):
    cluster = two_regions()
    left, right = begin(cluster, LEFT), begin(cluster, RIGHT, with_old=False)
    cluster.put(LEFT, b"a", b"5")
    cluster.put(RIGHT, b"z", b"5")
    merge(cluster, source, target)
    whole = merged_everywhere(cluster, target)
    cluster.put(whole, b"a", b"6")
    cluster.put(whole, b"z", b"6")
    for _ in range(2):
        assert seen(ask_part(cluster, whole, LEFT, left)) == [(WAS_PUT, b"a", b"5", b"1"), (WAS_PUT, b"a", b"6", b"5")]
        assert [each[2] for each in seen(ask_part(cluster, whole, RIGHT, right, with_old=False))] == [b"5", b"6"]
        assert ask_part(cluster, whole, RIGHT, right).lost == NO_OLD_VALUES
        restart_all(cluster)


@pytest.mark.parametrize(("source", "target"), [(1, 2), (2, 1)])
def test_a_merge_does_not_make_up_a_history_for_the_region_that_had_none(source, target):
    cluster = two_regions()
    left = begin(cluster, LEFT)
    cluster.put(RIGHT, b"z", b"unrecorded")
    merge(cluster, source, target)
    whole = merged_everywhere(cluster, target)
    assert seen(ask_part(cluster, whole, LEFT, left)) == []
    assert ask_part(cluster, whole, RIGHT, left).lost == TOO_OLD


def test_a_watch_from_before_a_split_and_a_merge_gets_each_change_once_page_by_page():
    one = region(1)
    cluster = Cluster([one])
    after = begin(cluster, one)
    cluster.call(cluster.await_leader(1), one, Write([(PUT, 0, b"a", b"0"), (PUT, 0, b"z", b"0")], 4))
    left, right = cluster.split(one, b"m")
    for number in range(1, 12):  # the two logs get entries with the same index
        cluster.put(left, b"a", b"%d" % number)
        cluster.put(right, b"z", b"%d" % number)
    merge(cluster, left.id, right.id)
    whole = merged_everywhere(cluster, right.id)
    pages = []
    while changes := seen(found := ask(cluster, whole, after, size_bytes_max=1)):
        pages.append(changes)
        after = found.next
    assert max(map(len, pages)) == 2
    for key in (b"a", b"z"):
        assert [int(each[2]) for page in pages for each in page if each[1] == key] == list(range(12))


def test_a_quiet_range_keeps_its_history_while_its_neighbours_lose_theirs():
    one = region(1)
    cluster = Cluster([one], config=SMALL)
    after = begin(cluster, one)
    for number in range(30):
        cluster.put(one, b"%c/%d" % (b"az"[number % 2], number), bytes(100))
    restart_all(cluster)
    cluster.await_leader(1)
    _, right = cluster.split(one, b"b")
    cluster.put(right, b"config/x", b"1")
    quiet = region(1, b"config/", b"config0")
    assert seen(ask_part(cluster, right, quiet, after)) == [(WAS_PUT, b"config/x", b"1", None)]
    assert ask(cluster, right, after).lost == TOO_OLD


def test_a_waiting_watch_is_moved_on_before_its_position_is_dropped():
    one = region(1)
    cluster = Cluster([one], config=SMALL)
    after, leader = begin(cluster, one), cluster.await_leader(1)
    token = cluster.send(leader, one, watch(after, b"q", b"r", wait_ms=60_000))
    for _ in range(5):
        cluster.put(one, b"a", bytes(110))
    assert leader.answers[token].next > after
    assert not ask(cluster, one, after).lost


@pytest.mark.parametrize("seed", range(5))
def test_a_position_map_never_promises_more_than_is_kept(seed, monkeypatch):
    for name, small in (("SEGMENTS_MAX", 6), ("GROUPS_MAX", 3), ("BOUND_BYTES_MAX", 2)):
        monkeypatch.setattr(position_map, name, small)
    rng, since, dropped = random.Random(seed), PositionMap([(b"", (0, 0, 0))]), {}
    for index in range(1, 100):
        keys = [bytes(rng.choices(b"\x00a\xff", k=rng.randrange(5))) for _ in range(rng.randrange(6))]
        since.raise_to((1, index, 0), covering(keys))
        dropped |= dict.fromkeys(keys, (1, index, 0))
        assert all(since.latest(key, key + b"\0") >= position for key, position in dropped.items())
        assert len(since.starts) <= 6
