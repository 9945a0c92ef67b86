"""Reads that take their rows a chunk at a time see what single gets see, and damage never shortens them."""

from contextlib import closing
from random import Random

import pytest

from flaredb.engine.base import BadBlock, EngineClosed, TooManyDeleted
from flaredb.engine.rocks import open_rocks
from flaredb.model.timestamps import LOGICAL_BITS
from flaredb.store.reads.engine_view import DELETED_MAX, EngineView
from flaredb.store.reads.skipping import SkippingView
from flaredb.store.reads.sparse_ranges import SparseRanges
from flaredb.txn import rows
from flaredb.txn.commands import CountKeys, KvBatchGet, KvGet, KvLookup, KvScan
from flaredb.txn.index_lookup import IndexLookup
from flaredb.txn.reads import read, read_slices
from flaredb.txn.rows import decode_keys, encode_key, encode_keys, encode_version
from tests.engine.test_rocks_damage import LENIENT, flip

LATEST, TS = "txn-latest", 100 << LOGICAL_BITS
KEYS = [b"%05d" % number for number in range(1_500)]
PAIRS = [(key, Random(key).randbytes(100)) for key in KEYS]
both_ways = pytest.mark.parametrize("reverse", [False, True])


def scan_of(reverse=False, limit=2_000, low=b"", high=b""):
    return KvScan(low, high, limit, TS, reverse)


def count_of():
    return CountKeys(b"", b"", TS)


def put(engine, pairs, kind=rows.PUT, ts=TS):
    batch = engine.batch()
    for key, value in pairs:
        batch.put(LATEST, encode_key(key), encode_version(kind, ts, 1, ts, value))
        if kind == rows.PUT_LONG:
            batch.put("txn-history", rows.value_key(encode_key(key), 1), key * 100)
    engine.write(batch)


def remove(engine, keys):
    batch = engine.batch()
    for key in keys:
        batch.delete(LATEST, encode_key(key))
    engine.write(batch)


@pytest.fixture
def engine(tmp_path):
    with closing(open_rocks(tmp_path)) as engine:
        put(engine, PAIRS)
        yield engine


def in_steps(engine, command, between=lambda: None):
    with closing(EngineView(engine, DELETED_MAX)) as engine_view:
        view = SkippingView(engine, engine_view, SparseRanges(), TS, lambda: None)
        slices = read_slices(command, view)
        while True:
            try:
                next(slices)
            except StopIteration as end:
                return end.value
            view.keep(b"", None)
            engine_view.keep()
            between()


@pytest.mark.parametrize(
    ("kind", "ts", "rest"),
    [
        (rows.PUT, TS + 1, b"later"),
        (rows.PUT_LONG, TS, b""),
        (rows.PUT_LONG, TS + 1, b""),
        (rows.DELETE, 5, b""),
        (rows.PUT_EXPIRING, 5, (100).to_bytes(8) + b"expired"),
        (rows.PUT_EXPIRING, 5, (101).to_bytes(8) + b"alive"),
    ],
)
def test_one_unusual_row_in_a_chunk_is_seen_as_by_a_get(engine, kind, ts, rest):
    put(engine, [(KEYS[700], rest)], kind, ts)
    value = getattr(found := read(KvGet(KEYS[700], TS), engine), "value", found)
    expected = PAIRS[:700] + [(KEYS[700], value)] * (value is not None) + PAIRS[701:]
    assert in_steps(engine, scan_of()).pairs == expected
    assert in_steps(engine, scan_of(reverse=True)).pairs == expected[::-1]
    assert in_steps(engine, KvBatchGet([*KEYS, b"absent"], TS)).pairs == expected
    assert in_steps(engine, count_of()).tally.keys == len(expected)


@both_ways
@pytest.mark.parametrize("removed", [0, 100])
def test_a_scan_keeps_its_bounds_and_its_moment_also_behind_removed_rows(engine, reverse, removed):
    remove(engine, KEYS[700 : 700 + removed])
    scan = scan_of(reverse, low=KEYS[3], high=KEYS[-3])
    found = in_steps(engine, scan, lambda: put(engine, [(key, b"changed") for key in KEYS[::7]]))
    assert found.pairs == sorted(PAIRS[3:700] + PAIRS[700 + removed : -3], reverse=reverse)


@both_ways
def test_the_engine_reports_what_has_ended_its_quick_iterator(engine, reverse):
    remove(engine, KEYS[700:800])
    with pytest.raises(TooManyDeleted):
        list(engine.scan(LATEST, b"", None, reverse=reverse, deleted_max=50))
    scan = engine.scan(LATEST, b"", None, reverse=reverse, deleted_max=500)
    next(scan)
    engine.close()
    with pytest.raises(EngineClosed):
        list(scan)
    open_rocks(engine.path).close()


@pytest.mark.parametrize("damaged", [0, 300, 750, 1_499])
def test_damage_fails_the_reads_that_need_its_rows_and_no_others(engine, tmp_path, damaged):
    engine.close()
    (file,) = tmp_path.glob("*.sst")
    flip(file, file.read_bytes().index(PAIRS[damaged][1][20:40]))
    with closing(open_rocks(tmp_path, LENIENT)) as again:
        for command in (scan_of(), scan_of(reverse=True), count_of(), KvBatchGet(KEYS, TS)):
            with pytest.raises(BadBlock):
                in_steps(again, command)
        readable = []
        with pytest.raises(BadBlock):
            readable.extend((key, read(KvGet(key, TS), again)) for key in KEYS)
        if 0 < len(readable) < 512:  # a longer scan reads whole chunks
            assert in_steps(again, scan_of(limit=len(readable))).pairs == readable


@both_ways
@pytest.mark.parametrize(
    ("removed", "is_together"),
    [([], True), (KEYS[:30], True), (KEYS[100:500], False), (KEYS[:700], False)],
    ids=["none", "few", "between the ranges", "whole ranges"],
)
def test_a_list_takes_one_iterator_unless_many_rows_are_removed(engine, reverse, removed, is_together, monkeypatch):
    heads = (b"000", b"001", b"005", b"014")
    lookup = IndexLookup([(head, head, head + b"\xff") for head in heads], 20, reverse)
    remove(engine, removed)
    scanned, scan = [], type(engine).scan
    monkeypatch.setattr(type(engine), "scan", lambda *given, **how: scanned.append(given[1]) or scan(*given, **how))
    answer = in_steps(engine, KvLookup(*lookup.bounds(), TS, lookup=lookup, page_bytes=1 << 17))
    left = [pair for pair in PAIRS if pair[0].startswith(heads) and pair[0] not in removed]
    assert answer.pairs[:20] == sorted(left, key=lambda pair: (pair[0][3:], pair[0]), reverse=reverse)[:20]
    assert (LATEST not in scanned) == is_together


@pytest.mark.parametrize("sizes", [[0], [7], [8], [17], [3, 4], [3, 11, 19], [11, 3, 19], [8, 0]])
def test_many_keys_are_encoded_and_decoded_whatever_their_lengths(sizes):
    keys = [bytes([0xFF - at]) * size for at in range(20) for size in sizes]
    assert decode_keys(list(map(encode_key, keys))) == keys
    assert encode_keys(keys) == list(map(encode_key, keys))
