"""Range deletes as records of a continuous backup: on the wire, in the sort of a restore, and in restored rows."""

# ruff: noqa: F811

from contextlib import closing
from random import Random

import pytest

from flaredb.backup import last_changes
from flaredb.backup.last_changes import LastChanges
from flaredb.backup.outcomes import holds
from flaredb.backup.segments import Segment, write_segment
from flaredb.txn.commits import Commits, ReadCommits
from flaredb.wire.commit_calls import decode_commits, encode_commits, encode_request, read_commits
from tests.backup.shop import LONG
from tests.backup.test_expiring import db  # noqa: F401
from tests.backup.test_moments import Log
from tests.backup.test_restore import cluster, shop  # noqa: F401


def test_ranges_cross_the_wire():
    request = encode_request(ReadCommits(9, b"a", b"b", with_ranges=True))[1]
    assert read_commits(request, None).command.with_ranges

    plain, with_range = Commits(stamp=3), Commits(deleted=[(8, 7, b"a", b"")])
    assert [decode_commits(encode_commits(each)) for each in (plain, with_range)] == [plain, with_range]


@pytest.mark.thorough
@pytest.mark.parametrize("memory_bytes", [1, 1_500, 1 << 20])
def test_sorting_leaves_each_key_in_the_last_range_that_covers_it(monkeypatch, memory_bytes):
    monkeypatch.setattr(last_changes, "MEMORY_BYTES", memory_bytes)
    monkeypatch.setattr(last_changes, "RUNS_AT_ONCE", 3)
    keys = [b"", *(b"%02d" % number for number in range(40))]
    for rng in map(Random, range(60)):
        starts = [rng.randrange(len(keys)) for _ in range(rng.randrange(30))]
        ends = [at + rng.choice((1, 2, 5, 20)) for at in starts]
        bounds = [(keys[at], keys[end] if end < len(keys) else b"") for at, end in zip(starts, ends, strict=True)]
        ranges = [(2 + number // 2, 1, *each) for number, each in enumerate(bounds)]
        with closing(LastChanges()) as changes:
            for each in ranges:
                changes.add_ranges([each])
            found = list(changes.ranges())
        assert found == sorted(found, key=lambda each: each[2])
        for key in keys:
            covering = [[ts for ts, _, *bounds in some if holds(*bounds, key)] for some in (found, ranges)]
            assert covering[0] == covering[1][-1:]


SHAPES = {
    "trimmed from its start": lambda number, _: (b"log/", b"log/%06d" % number),
    "trimmed piece by piece": lambda number, _: (b"log/%06d" % number, b"log/%06d" % (number + 1)),
    "all gone in the end": lambda number, count: (
        (b"", b"") if number == count else (b"%06d" % number, b"%06d/" % number)
    ),
}


@pytest.mark.parametrize("shape", SHAPES)
@pytest.mark.parametrize("count", [500, 5_000])
def test_sorting_holds_few_ranges_in_memory(monkeypatch, shape, count):
    heaps = []

    def push(heap, item, true=last_changes.heappush):
        true(heap, item)
        heaps.append(len(heap))

    monkeypatch.setattr(last_changes, "MEMORY_BYTES", 20_000)
    monkeypatch.setattr(last_changes, "heappush", push)
    with closing(LastChanges()) as changes:
        for number in range(1, count + 1):
            changes.add_ranges([(number, 1, *SHAPES[shape](number, count))])
            assert len(changes._ranges) <= 100
        assert max(changes.ranges())[0] == count
    assert max(heaps) <= 100
    assert len(heaps) <= 3 * count


@pytest.mark.process
def test_a_range_deletes_what_was_committed_before_it(shop, db, tmp_path):
    base = {b"a": b"0", b"log/1": LONG, b"log/2": b"0", b"log/9": b"0", b"z": b"0"}
    db.put_many(base)
    log = Log(shop, db, tmp_path)
    ts = log.until
    changes = [
        (ts + 2, ts + 1, b"log/3", b"before", 0),
        (ts + 4, ts + 3, b"log/2", b"with", 0),
        (ts + 6, ts + 5, b"log/4", b"after", 0),
    ]
    ranges = [(ts + 4, ts + 3, b"b", b"log/9"), (ts + 8, ts + 7, b"log/3", b"")]
    write_segment(log.storage, Segment("one", ts, ts + 8, 5), changes, ranges=ranges)
    trimmed = {b"log/2": b"with", b"log/9": b"0"}
    for moment, wanted in [
        (3, {**base, b"log/3": b"before"}),
        (4, {b"a": b"0", **trimmed, b"z": b"0"}),
        (8, {b"a": b"0", b"log/2": b"with"}),
    ]:
        shop.backup("restore", tmp_path, "--as-of", ts + moment, "--replace")
        assert shop.committed() == wanted
    shop.backup("restore", tmp_path, "--as-of", ts + 7, "--prefix", "log/", "--into-prefix", "new/")
    assert dict(db.scan(prefix=b"new/")) == {b"new/2": b"with", b"new/4": b"after", b"new/9": b"0"}
    shop.backup("restore", tmp_path, "--as-of", ts + 4, "--prefix", "log/", "--replace")
    assert dict(db.scan(prefix=b"log/")) == trimmed
    assert "no live row" in shop.backup("restore", tmp_path, "--as-of", ts + 8, "--prefix", "z", "--replace", code=1)
