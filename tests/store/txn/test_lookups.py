"""The entries that a store merges, and the rows that it follows, are read like any others (docs/design/tables.md)."""

from dataclasses import replace
from unittest.mock import Mock

import msgspec
import pytest

from flaredb.model.commands import TxnRead
from flaredb.model.errors import InvalidRequest
from flaredb.txn import lookup_reads, reads
from flaredb.txn.answers import Locked
from flaredb.txn.commands import MAX_TS, Isolation, KvLookup
from flaredb.txn.index_lookup import ENTRIES_MAX, IndexLookup
from flaredb.txn.rows import encode_key
from flaredb.wire.pb import kvrpcpb_pb2 as pb
from flaredb.wire.txn_requests import _read_lookup, read_scan
from tests.store.txn.rig import Rig, prewrite
from tests.store.txn.test_single_gets import is_refused

RANGES = [(head, head, head + b"\xff") for head in (b"a", b"c", b"e")]
ENTRIES = [b"a1", b"c2", b"a3", b"c4", b"a5", b"c6", b"b0"]


@pytest.fixture
def rig():
    rig = Rig()
    for key in ENTRIES:
        rig.put(key, value=key[1:])
    rig.put(*[b"r" + key[1:] for key in ENTRIES])
    return rig


def lookup(ts=MAX_TS, page_bytes=1 << 17, **changes):
    wanted = IndexLookup(**{"ranges": RANGES, "limit": 3, "row_prefix": b"r", "followed": 2} | changes)
    isolation = Isolation.RC_CHECK_TS if ts == MAX_TS else Isolation.SI
    return TxnRead(KvLookup(*wanted.bounds(), ts, isolation=isolation, lookup=wanted, page_bytes=page_bytes))


def shown(answer):
    """Passed entries, stops and rows. A locked key has a star."""
    keys = [key.decode() + "*" * isinstance(value, Locked) for key, value in answer.pairs]
    passed, entries = answer.lookup_parts.passed, sum(answer.lookup_parts)
    return " | ".join(map(" ".join, (keys[:passed], keys[passed:entries], keys[entries:])))


def test_an_answer_has_the_first_entries_the_next_of_each_range_and_the_rows(rig):
    for changes, expected in [
        ({}, "a1 c2 | a3 c4 | r1 r2"),
        ({"reverse": True, "skipped": 1}, "c6 a5 | c4 a3 | r5 r4"),
        ({"limit": 7, "row_prefix": b"absent"}, "a1 c2 a3 c4 a5 c6 |  | "),
        ({"page_bytes": 10}, "a1 c2 | a3 c4 | r1"),
        ({"page_bytes": 5}, "a1 | c2 a3 | "),
    ]:
        assert shown(rig.do(lookup(rig.take_ts(), **changes))) == expected


def test_only_rows_of_the_region_are_followed(rig):
    command = lookup(rig.take_ts()).command
    assert shown(reads.read(command, rig.leader.engine, (b"", encode_key(b"r2")))) == "a1 c2 | a3 c4 | r1"
    rig.put(b"0r1", b"0r2")
    command = replace(command, version=rig.take_ts(), lookup=lookup(row_prefix=b"0r").command.lookup)
    assert shown(reads.read(command, rig.leader.engine, (encode_key(b"0r2"), b""))) == "a1 c2 | a3 c4 | 0r2"


@pytest.mark.parametrize("others", [0, reads.SHARED_LOCKS_MAX])
@pytest.mark.parametrize(
    ("key", "expected"),
    [(b"r2", "a1 c2 | a3 c4 | r1 r2*"), (b"e0", "e0* a1 | c2 a3 | "), (b"c6", "a1 c2 | a3 c4 | r1 r2")],
)
def test_no_lock_is_passed(rig, key, expected, others):
    assert not rig.do(prewrite(rig.take_ts(), key, *[b"between %d" % number for number in range(others)])).errors
    assert shown(rig.do(lookup(rig.take_ts()))) == expected
    assert is_refused(rig.do(lookup())) == ("*" in expected)


@pytest.mark.parametrize(("key", "expected"), [(b"r2", "a1 c2 | a3 c4 | r1"), (b"e0", "e0 a1 | c2 a3 | r0 r1")])
def test_no_commit_is_passed_that_has_its_timestamp(rig, key, expected):
    start_ts, _, ts = rig.take_ts(), rig.take_ts(), rig.take_ts()
    rig.drop = lambda _envelope: True
    written = rig.ask(prewrite(start_ts, key, value=b"0", try_one_pc=True))
    rig.round()
    lookup_parts = rig.ask(lookup(ts))
    rig.round()
    rig.drop = lambda _envelope: False
    assert 0 < rig.answered(written).one_pc_commit_ts <= ts
    assert shown(rig.answered(lookup_parts)) == expected


@pytest.mark.parametrize("key", [b"r2", b"a2", b"e9"], ids=["followed row", "between entries", "empty range"])
def test_a_list_without_a_timestamp_is_remembered(rig, key):
    delayed = prewrite(rig.take_ts(), key, try_one_pc=True)
    ended_elsewhere = [rig.take_ts() for _ in range(5)][-1]
    assert rig.do(lookup()).is_remembered
    rig.grants_timestamps = False
    assert rig.do(prewrite(rig.take_ts(), b"a4", b"b1", b"r3", try_one_pc=True)).one_pc_commit_ts
    waiting = rig.ask(delayed)
    assert is_refused(rig.do(lookup()))
    assert waiting not in rig.leader.answers
    rig.grants_timestamps = True
    assert rig.answered(waiting).one_pc_commit_ts > ended_elsewhere


def test_a_list_in_many_steps_sees_one_moment(rig):
    rig.put(b"r1", b"r2", b"r3", value=bytes(300_000))
    asked = rig.ask(lookup(rig.take_ts(), page_bytes=1 << 20, followed=3))
    rig.put(b"r3", b"a0")
    assert [len(value) for _, value in rig.answered(asked).pairs] == [1] * 4 + [300_000] * 3
    assert is_refused(rig.do(lookup(page_bytes=1 << 20, followed=3)))


def test_a_merge_reads_little_more_than_fits_into_its_page(rig, monkeypatch):
    monkeypatch.setattr(lookup_reads, "STEP_ROWS", 8)
    monkeypatch.setattr(lookup_reads, "PASSED_ROWS_MAX", 40)
    rig.put(*[b"e%02d" % number for number in range(90)])
    assert shown(rig.do(lookup(rig.take_ts(), page_bytes=10, limit=100))) == "e00 e01 | e02 a1 c2 | "


def test_a_latch_between_the_ranges_is_no_obstacle_but_too_many_ranges_are(rig):
    rig.drop = lambda _envelope: True
    rig.ask(prewrite(rig.take_ts(), b"b1", b"d1", try_one_pc=True))
    rig.round()
    assert rig.do(lookup()).is_remembered
    assert is_refused(rig.do(lookup(ranges=[(b"", b"x%02d" % at, b"x%02dz" % at) for at in range(33)])))


def test_a_merge_among_very_many_rows_without_a_value_is_given_up(rig, monkeypatch):
    monkeypatch.setattr(lookup_reads, "PASSED_ROWS_MAX", 20)
    ts = rig.take_ts()
    rig.take_ts(), rig.put(*[b"e%02d" % number for number in range(60)])
    answer = rig.do(lookup(ts))
    assert (answer.pairs, answer.lookup_parts, answer.rest) == ([], None, b"a")


@pytest.mark.parametrize(
    "fields",
    [
        [[], 1],
        [RANGES, 0],
        [RANGES, ENTRIES_MAX + 1],
        [RANGES[::-1], 1],
        [[(b"a", b"a", b"")], 1],
        [[(b"a", b"a", b"b1")], 1],
        [[(b"", b"a", b"b" * 20_000)], 1],
        [RANGES, 2, False, False, b"r", 1, 2],
        [RANGES, 2, False, False, b"r", -1, 1],
        [RANGES, 2, False, False, b"r", 0, 0, "of a later release"],
    ],
)
def test_an_invalid_listing_is_refused(fields):
    with pytest.raises(InvalidRequest):
        _read_lookup(pb.ScanRequest(version=1, page_bytes=1, listing=msgspec.msgpack.encode(fields)))


@pytest.mark.parametrize(
    ("others", "reaches", "isolation"),
    [
        (RANGES[1:], False, Isolation.RC_CHECK_TS),
        (RANGES[1:], True, Isolation.SI),
        (RANGES, True, Isolation.RC_CHECK_TS),
        ("no ranges", True, Isolation.RC_CHECK_TS),
    ],
)
def test_invalid_ranges_of_other_regions_are_refused(others, reaches, isolation):
    fields = {"listing": msgspec.msgpack.encode([RANGES[:1], 1]), "other_ranges": msgspec.msgpack.encode(others)}
    context = pb.Context(isolation_level=isolation).SerializeToString()
    request = Mock(version=1, page_bytes=1, context=context, reaches=reaches, checks=b"", extra_key=b"", **fields)
    with pytest.raises(InvalidRequest, match="listing"):
        read_scan(request, None)
