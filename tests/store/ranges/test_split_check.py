"""Where a region is cut: by size, by keys, never at a border or inside a key, and only once it has grown."""

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from flaredb.model.commands import DATA_CFS, DELETE, DELETE_RANGE, PUT, Operation, Write
from flaredb.model.ids import StoreId
from flaredb.model.orders import SplitOrder, SplitPolicy
from flaredb.store.messages import AskSplit
from flaredb.store.ranges.split_check import SplitChecks
from flaredb.store.replicas.byte_sample import ByteSample
from flaredb.store.replicas.stats import estimate_size
from tests.store.harness import CONFIG, Cluster, put, region

SMALL = CONFIG.changed(
    region_split_size_bytes=1000,
    region_max_size_bytes=1500,
    region_split_keys=100,
    region_max_keys=150,
    split_region_check_tick_interval_ms=50,
)
WHOLE = region(1)
Rows = list[tuple[str, bytes, bytes]]


def rows_of(count: int, size_bytes: int, cf: str = "default") -> Rows:
    """Rows of ``size_bytes`` each, key and value together."""
    return [(cf, b"%06d" % number, b"v" * (size_bytes - 6)) for number in range(count)]


def cuts_of(rows: Rows) -> list[bytes]:
    sample = ByteSample()
    for cf, key, value in rows:
        sample.put(DATA_CFS.index(cf), key, len(key) + len(value), None)
    return list(SplitChecks(SMALL).cuts(sample, halve=False))


@pytest.mark.parametrize(
    ("why", "rows", "cuts"),
    [
        ("nothing to cut", [], []),
        ("within the maximum", rows_of(15, 100), []),
        ("just over the maximum", rows_of(16, 100), [b"00001"]),
        ("a last piece that fits its neighbour stays with it", rows_of(25, 100), [b"00001"]),
        ("two and a bit more", rows_of(26, 100), [b"00001", b"00002"]),
        ("one giant key", rows_of(1, 50_000), []),
        (
            "what follows a giant key is no more than the giant, so it is a piece of its own",
            [*rows_of(3, 20), ("default", b"5", b"x" * 9000), ("default", b"6", b"x" * 900)],
            [b"6"],
        ),
        ("ten cuts at most", rows_of(1000, 100), [*(b"%05d" % n for n in range(1, 10)), b"0001"]),
        ("by number of keys where they are tiny", rows_of(400, 6), [b"0001", b"0002", b"0003"]),
    ],
)
def test_cuts(why: str, rows: Rows, cuts: list[bytes]) -> None:
    assert cuts_of(rows) == cuts, why


def test_a_border_is_never_a_cut() -> None:
    assert cuts_of(rows_of(40, 100)[10:30]) == [b"00002"]


def test_rows_of_one_key_in_several_column_families_stay_together() -> None:
    rows = [row for cf in ("default", "lock", "write") for row in rows_of(10, 200, cf)]
    assert cuts_of(rows) == [b"000002", b"000004", b"000006", b"000008"]


@pytest.mark.thorough
@given(st.lists(st.tuples(st.binary(min_size=1, max_size=4), st.integers(0, 600)), max_size=80))
@settings(max_examples=60, deadline=None)
def test_pieces_are_near_the_split_size_whatever_the_rows(sizes: list[tuple[bytes, int]]) -> None:
    rows = {key: b"v" * size for key, size in sizes}
    cuts = cuts_of([("default", key, value) for key, value in rows.items()])
    assert cuts == sorted(set(cuts))
    assert len(cuts) <= SMALL.coprocessor.batch_split_limit
    assert all(any(key.startswith(cut) for key in rows) for cut in cuts)
    assert min(rows, default=b"") not in cuts
    for start, end in zip([b"", *cuts], cuts, strict=False):
        piece = sum(len(key) + len(value) for key, value in rows.items() if start <= key < end)
        assert 0.5 <= piece / SMALL.coprocessor.region_split_size_bytes <= 1.25


# ------------------------------------------------ in the store


def fill(cluster: Cluster, keys: list[bytes], size_bytes: int = 100) -> None:
    """Put rows one after another, each where its region is led at that time."""
    store = cluster.nodes[StoreId(1)].store
    cluster.run_until(lambda: store.region_map.regions())
    for key in keys:
        while True:
            of = store.region_map.find(key)
            assert of is not None
            if cluster.put(of, key, b"v" * (size_bytes - len(key))) is None:
                break


@pytest.mark.thorough
def test_region_splits_by_itself_once_it_has_outgrown_its_size() -> None:
    cluster = Cluster([WHOLE], config=SMALL)
    fill(cluster, [b"%06d" % n for n in range(15)])
    cluster.run_for(300)
    assert cluster.regions_of(1) == [WHOLE], "at its maximum, not over it"
    fill(cluster, [b"%06d" % n for n in range(15, 60)])
    cluster.run_until(lambda: all(len(cluster.regions_of(store)) >= 4 for store in (1, 2, 3)))
    cluster.run_for(500)
    for of in cluster.regions_of(1):
        rows = cluster.scan(of, of.start_key)
        assert sum(len(key) + len(value) for key, value in rows) <= SMALL.coprocessor.max_size_bytes
    reported = {
        report.heartbeat.region.id: report.heartbeat for node in cluster.nodes.values() for report in node.reports
    }
    assert all(found.approximate_size_bytes <= 1600 for found in reported.values() if found.region.epoch.version > 2)


def test_the_leader_knows_the_size_of_each_piece() -> None:
    cluster = Cluster([WHOLE], config=SMALL.changed(split_region_check_tick_interval_ms=500))
    node = cluster.await_leader(1)
    tokens = [cluster.send(node, WHOLE, put(b"%06d" % number, b"v" * 94)) for number in range(26)]
    cluster.run_until(lambda: all(token in node.answers for token in tokens))
    cluster.run_until(lambda: len(cluster.regions_of(1)) == 3)
    peers = [node.store.peers[of.id] for of in cluster.regions_of(1)]
    assert [(peer.stats.size_bytes, peer.stats.keys) for peer in peers] == [
        (1000, 10),
        (1000, 10),
        (600, 6),
    ]


def test_a_region_that_is_split_again_and_again_has_its_true_size() -> None:
    cluster = Cluster([WHOLE], config=SMALL.changed(region_split_size_bytes=10**6, region_max_size_bytes=10**6))
    fill(cluster, [b"%06d" % number for number in range(16)])
    for pieces in (2, 3, 4):
        cluster.order(cluster.regions_of(1)[-1].id, SplitOrder(SplitPolicy.SCAN))
        cluster.run_until(lambda pieces=pieces: len(cluster.regions_of(1)) == pieces)
    of = cluster.regions_of(1)[-1]
    assert cluster.await_leader(of.id).store.peers[of.id].stats.size_bytes == 200


def test_overwriting_the_same_keys_splits_nothing() -> None:
    cluster = Cluster([WHOLE], config=SMALL)
    for _ in range(6):
        fill(cluster, [b"%06d" % n for n in range(10)])
    cluster.run_for(300)
    assert cluster.regions_of(1) == [WHOLE]
    leader = cluster.await_leader(1)
    assert leader.store.peers[WHOLE.id].stats.size_bytes <= SMALL.coprocessor.max_size_bytes


def test_overwrites_and_deletes_change_the_size() -> None:
    roomy = SMALL.changed(region_split_size_bytes=10**6, region_max_size_bytes=10**6, region_max_keys=10**6)
    cluster = Cluster([WHOLE], config=roomy)
    node = cluster.await_leader(1)
    peer = node.store.peers[WHOLE.id]

    def write(*operations: Operation) -> None:
        size_bytes = sum(len(operation[2]) + 94 for operation in operations)
        assert cluster.call(node, WHOLE, Write(list(operations), size_bytes)) is None

    keys = [b"%06d" % number for number in range(1000)]
    for _ in range(4):
        write(*((PUT, 0, key, b"v" * 94) for key in keys))
    assert 95_000 <= peer.stats.size_bytes <= 110_000
    assert 950 <= peer.stats.keys <= 1_100
    write(*((DELETE, 0, key) for key in keys[:500]))
    assert 43_000 <= peer.stats.size_bytes <= 60_000
    assert 430 <= peer.stats.keys <= 600


def test_a_large_value_counts_once() -> None:
    roomy = SMALL.changed(region_split_size_bytes=10**8, region_max_size_bytes=10**8)
    cluster = Cluster([WHOLE], config=roomy)
    for _ in range(5):
        cluster.put(WHOLE, b"large", b"v" * 100_000)
    peer = cluster.await_leader(1).store.peers[WHOLE.id]
    assert (peer.stats.size_bytes, peer.stats.keys) == (100_005, 1)


def test_a_deleted_range_lowers_the_size_at_once() -> None:
    cluster = Cluster([WHOLE], config=SMALL)
    fill(cluster, [b"%06d" % number for number in range(12)])
    node = cluster.await_leader(1)
    assert cluster.call(node, WHOLE, Write([(DELETE_RANGE, 0, b"000002", b"000012")], 12)) is None
    peer = node.store.peers[WHOLE.id]
    assert (peer.stats.size_bytes, peer.stats.keys) == (200, 2)
    assert cluster.regions_of(1) == [WHOLE]


def test_a_giant_key_is_not_read_again_and_again() -> None:
    cluster = Cluster([WHOLE], config=SMALL)
    cluster.put(WHOLE, b"giant", b"x" * 100_000)
    cluster.run_for(200)
    leader = cluster.await_leader(1)
    peer = leader.store.peers[WHOLE.id]
    assert peer.stats.size_bytes == 100_005
    assert peer.stats.grown_bytes == 0, "looked at"
    for _ in range(50):
        cluster.round(10)
        assert not leader.store.split_checks.checks


def test_size_zero_turns_splits_off() -> None:
    off = SMALL.changed(region_split_size_bytes=0)
    cluster = Cluster([WHOLE], config=off)
    cluster.put(WHOLE, b"a", b"x" * 5000)
    cluster.put(WHOLE, b"b", b"x" * 5000)
    cluster.run_for(300)
    assert cluster.regions_of(1) == [WHOLE]


def test_pd_that_refuses_ids_is_asked_again() -> None:
    cluster = Cluster([WHOLE], config=SMALL.changed(write_timeout_ms=300))
    cluster.grants_ids = False
    fill(cluster, [b"%06d" % n for n in range(40)])
    cluster.run_for(400)
    cluster.grants_ids = True
    cluster.run_until(lambda: len(cluster.regions_of(1)) > 1)


def test_sizes_after_a_restart_are_estimated() -> None:
    cluster = Cluster([WHOLE], config=SMALL.changed(region_split_size_bytes=0))
    fill(cluster, [b"%06d" % n for n in range(40)])
    cluster.run_for(200)
    cluster.crash(1, "all")
    node = cluster.restart(1)
    assert estimate_size(node.engine, WHOLE) == (4000, 40)
    peer = node.store.peers[WHOLE.id]
    assert (peer.stats.size_bytes, peer.stats.keys) == (4000, 40)


def test_the_store_asks_for_as_many_ids_as_there_are_cuts() -> None:
    alone = region(1, stores=(1,))
    cluster = Cluster([alone], stores=1, config=SMALL)
    cluster.grants_ids = False
    node = cluster.await_leader(1)
    tokens = [cluster.send(node, alone, put(key, b"v" * 1200)) for key in (b"a", b"b", b"c")]
    asked = []
    for _ in range(100):
        cluster.now_ms += 5
        inputs, node.inbox = node.inbox, []
        asked += [effect for effect in cluster.step_node(node, inputs) if isinstance(effect, AskSplit)]
    assert all(node.answers[token] is None for token in tokens)
    assert asked == [AskSplit(alone, 2)]


@pytest.mark.thorough
def test_regions_get_larger_as_the_store_gets_more() -> None:
    cluster = Cluster([WHOLE], config=SMALL.changed(region_split_size_limit_bytes=4000))
    fill(cluster, [b"%06d" % n for n in range(50)])
    cluster.run_until(lambda: all(len(cluster.regions_of(store)) >= 4 for store in (1, 2, 3)))
    cluster.run_for(500)
    count = len(cluster.regions_of(1))
    fill(cluster, [b"%06d" % n for n in range(50, 58)])
    cluster.run_for(500)
    assert len(cluster.regions_of(1)) == count, "the last region is beyond the first maximum, within the doubled one"
    fill(cluster, [b"%06d" % n for n in range(58, 90)])
    cluster.run_until(lambda: len(cluster.regions_of(1)) > count)


def test_a_check_keeps_ahead_of_the_writes_to_its_region():
    cluster = Cluster([WHOLE], config=SMALL.changed(region_split_size_bytes=40_000, region_max_size_bytes=60_000))
    leader = cluster.await_leader(1)
    written = 0
    while len(cluster.regions_of(leader.id)) == 1:
        rows = [(PUT, 0, b"%05d" % number, bytes(95)) for number in range(written, written + 8)]
        cluster.send(leader, WHOLE, Write(rows, 800))
        cluster.round()
        written += 8
    assert written < 2.5 * SMALL.coprocessor.max_keys


def test_rows_written_during_a_split_still_count():
    cluster = Cluster([WHOLE], config=SMALL.changed(region_split_size_bytes=40_000, region_max_size_bytes=60_000))
    leader = cluster.await_leader(1)
    store, tokens = leader.store, []
    while store.peers[1].split is None:
        rows = [(PUT, 0, b"%03d%02d" % (len(tokens), number), bytes(95)) for number in range(8)]
        tokens.append(cluster.send(leader, WHOLE, Write(rows, 800)))
        cluster.round()
    cluster.run_until(lambda: len(store.peers) > 1 and all(token in leader.answers for token in tokens))
    written = len(list(store.engine.scan("default", b"", None)))
    assert sum(peer.stats.keys for peer in store.peers.values()) == pytest.approx(written, abs=len(store.peers))
    assert sum(peer.stats.size_bytes for peer in store.peers.values()) == pytest.approx(100 * written, abs=10)
