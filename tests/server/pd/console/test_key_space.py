"""Rows of regions with their traffic and replicas."""

import asyncio
from itertools import pairwise

import pytest

from flaredb.model.cluster import DownPeer
from flaredb.model.keys import encode_memcomparable
from flaredb.pd.cluster.region_tree import RegionRecord
from flaredb.server.pd.console.key_space import COLUMNS_MAX, DIVIDED_ROWS_MAX, ROWS_MAX, key_label, key_space
from tests.pd.helpers import region


def space_of(*arguments):
    return asyncio.run(key_space(*arguments))


def record(number: int, count: int = 3) -> RegionRecord:
    """Region ``number`` of ``count``, from its number to the next; led on its first store."""
    start = b"%05d" % number if number else b""
    end = b"%05d" % (number + 1) if number + 1 < count else b""
    of = region(number + 1, start, end, stores=(1, 2, 3))
    return RegionRecord(of, of.peers[0], approximate_size_bytes=100, keys_read=120, interval_s=60)


def test_a_row_for_each_region() -> None:
    records = [record(number) for number in range(3)]
    records[1].pending_peers = (records[1].region.peers[1],)
    records[1].down_peers = (DownPeer(records[1].region.peers[2], 9),)
    found = space_of(records, [(b"", [0.0] * 60)], 60)
    assert [(row["start"], row["end"]) for row in found["rows"]] == [
        ("", "raw '00001'"),
        ("raw '00001'", "raw '00002'"),
        ("raw '00002'", ""),
    ]
    middle = found["rows"][1]
    assert (middle["first_id"], middle["regions"], middle["reads_per_s"]) == (2, 1, 2.0)
    assert middle["replicas"] == {
        "1": {"held": 1, "led": 1, "lagging": 0, "down": 0},
        "2": {"held": 1, "led": 0, "lagging": 1, "down": 0},
        "3": {"held": 1, "led": 0, "lagging": 0, "down": 1},
    }


def test_many_regions_share_rows_and_many_minutes_columns() -> None:
    count = 10 * ROWS_MAX + 1
    records = [record(number, count) for number in range(count)]
    found = space_of(records, [(b"", [60.0] * 1_440)], 1_440)
    rows = found["rows"]
    assert len(rows) <= ROWS_MAX
    assert sum(row["regions"] for row in rows) == found["regions"] == count
    assert all(left["end_hex"] == right["start_hex"] for left, right in pairwise(rows))
    assert len(rows[0]["heat"]) == 1_440 // found["column_minutes"] <= COLUMNS_MAX


def test_traffic_is_put_into_the_rows_of_its_keys() -> None:
    records = [record(number) for number in range(3)]
    history = [(b"", [0.0, 600.0]), (b"00001", [60.0, 0.0]), (b"000015", [60.0, 0.0])]
    heat = [row["heat"] for row in space_of(records, history, 3)["rows"]]
    assert heat == [[0, 0, 10], [0, 1, 0], [0, 0.5, 0], [0, 0.5, 0]]


def test_no_regions() -> None:
    assert space_of([], [(b"", [1.0])], 60)["rows"] == []


@pytest.mark.parametrize(
    ("key", "label"),
    [
        (b"user:1", "raw 'user:1'"),
        (b"\x00\xff", r"raw b'\x00\xff'"),
        (encode_memcomparable(b"user:1"), "user:1"),
        (b"k" * 500, "raw '" + "k" * 195 + "…"),
    ],
)
def test_keys_are_readable(key: bytes, label: str) -> None:
    assert key_label(key) == label


def test_one_region_has_rows_for_its_busy_parts_and_more_of_them_after_a_zoom() -> None:
    history = [(b"%03d" % at if at else b"", [60_000.0 if at == 77 else 60.0, 0.0]) for at in range(300)]
    rows = space_of([record(0, 1)], history, 2)["rows"]
    assert len(rows) == DIVIDED_ROWS_MAX
    assert sum(row["heat"][0] for row in rows) == 1_299
    assert [(row["start"], row["end"]) for row in rows if row["heat"][0] > 100] == [("raw '077'", "raw '078'")]
    zoomed = space_of([record(0, 1)], history[10:12], 2, b"012")["rows"]
    assert [(row["start"], row["end"]) for row in zoomed] == [("raw '010'", "raw '011'"), ("raw '011'", "raw '012'")]
    assert len(space_of([record(0, 1)], history, 1)["rows"]) == 1


def test_a_part_of_a_region_has_the_bounds_of_the_whole() -> None:
    rows = space_of([record(1)], [(b"000012", [60.0]), (b"000015", [60.0])], 1, b"000018")["rows"]
    assert [row["start"] for row in rows] == ["raw '000012'", "raw '000015'"]
    assert [row["bounds"] for row in rows] == [["raw '00001'", "raw '00002'"]] * 2
