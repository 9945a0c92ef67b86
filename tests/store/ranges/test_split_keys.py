"""Splits by size, by order and by load keep tenants, tables and leading fields together."""

from dataclasses import dataclass
from itertools import pairwise
from random import Random

import pytest

from flaredb.model.keys import decode_memcomparable, encode_memcomparable, shared_bytes, split_point
from flaredb.store.placement.cuts import find_cuts
from flaredb.store.placement.samples import Sample
from flaredb.store.ranges import cutters
from flaredb.store.ranges.cutters import HalfCutter, SizeCutter
from flaredb.store.ranges.split_keys import bound_between
from flaredb.store.settings import CoprocessorConfig
from flaredb.testing import MemoryDatabase
from flaredb.tuples import pack
from flaredb.txn.rows import version_key
from tests.store.harness import region

TENANTS = [b"%s/" % name for name in b"a acme acme-corporation-east acme-corporation-west acme2 t1 t10 t2".split()]
ROW_BYTES = 200


@dataclass
class Line:
    order: int
    number: int
    item: int


def stored_keys(views, tables, orders, indexes=None):
    with MemoryDatabase() as db:
        for view in views:
            for name in tables:
                table = db.view(view).table(name, Line, key=("order", "number"), indexes=indexes)
                table.put_many([Line(order, number, number) for order in range(orders) for number in range(7)])
        return [key for key, _ in db.scan()]


@pytest.fixture(scope="module")
def tenants_keys():
    return stored_keys(TENANTS, ("open", "shipped"), 4, {"by_item": "item"})


def cut(cutter, keys):
    """Rows of equal size, in slices. Returns the split keys, once each piece is found to have a row."""
    for at in range(0, len(keys), 37):
        assert cutter.take((key, ROW_BYTES, 1) for key in keys[at : at + 37])
    cutter.finish()
    assert all(piece_rows(cutter, keys))
    return cutter.cuts()


def piece_rows(cutter, keys):
    return [sum(low <= key < high for key in keys) for low, high in pairwise([b"", *cutter.cuts(), b"\xff" * 99])]


def of_size(rows):
    return SizeCutter(CoprocessorConfig(region_split_size_bytes=rows * ROW_BYTES, batch_split_limit=1_000))


def by_size(keys):
    return cut(of_size(len(keys) * 3 // 10), list(map(encode_memcomparable, keys)))


def in_half(keys):
    return cut(HalfCutter(), list(map(encode_memcomparable, keys)))


def by_load(keys):
    samples = [Sample(1, key, key, key, 1.0, 1.0, False, True, False) for key in Random(1).choices(keys, k=600)]
    return [each.key for each in find_cuts(region(1), samples)[0]]


def divided(prefixes, bounds):
    """The prefixes that can have keys on both sides of a bound."""
    assert bounds
    plain = list(map(decode_memcomparable, bounds))
    return {prefix for prefix in prefixes for bound in plain if bound.startswith(prefix) and bound != prefix}


every_kind = pytest.mark.parametrize("split", [by_size, in_half, by_load])


@every_kind
def test_bounds_lie_between_tenants(split, tenants_keys):
    assert not divided(TENANTS, split(tenants_keys[50:]))


@every_kind
def test_a_large_or_busy_tenant_is_split_between_its_tables(split):
    names = ["line", "lines", "lines_of_last_year", "order", "z"]
    bounds = split(sorted(stored_keys([b"b/"], names, 10) + stored_keys([b"a/", b"c/"], ["line"], 1)))
    assert divided([b"a/", b"b/", b"c/"], bounds) == {b"b/"}
    assert not divided([b"b/" + pack(("table", name)) for name in names], bounds)


@every_kind
def test_a_table_is_split_between_its_leading_fields(split):
    orders = [pack(("table", "line", "row", order)) for order in range(23)]
    assert not divided(orders, split(stored_keys([b""], ["line"], len(orders))))


@pytest.mark.parametrize("count", [2, 3, 8])
def test_a_bound_by_load_also_precedes_the_keys_that_no_request_has_named(count, tenants_keys):
    hot = tuple(tenant + pack(("table", "shipped", "row", 3)) for tenant in TENANTS[:count])
    assert not divided(TENANTS, by_load([key for key in tenants_keys if key.startswith(hot)]))


@pytest.mark.thorough
@pytest.mark.parametrize("seed", range(20))
def test_no_small_tenant_is_divided_whatever_its_name_and_keys(seed):
    rng = Random(seed)
    tenants = sorted({bytes(rng.choices(b"\0ab\xff", k=rng.randrange(12))) + b"/" for _ in range(30)})
    keys = {tenant + rng.randbytes(rng.randrange(12)) for tenant in tenants for _ in range(rng.randrange(1, 40))}
    rows = sorted(map(encode_memcomparable, keys))
    rows = sorted(rows + [version_key(row, ts) for row in rows for ts in range(rng.randrange(3))])
    cutter = of_size(400)
    for bounds in (cut(cutter, rows), cut(HalfCutter(), rows), by_load(sorted(keys))):
        assert not divided(tenants, bounds)
    counts = piece_rows(cutter, rows)
    assert all(200 <= count <= 500 for count in counts[:-1])
    assert counts[-1] <= 600
    assert all(left + right >= 400 for left, right in pairwise(counts)), "PD merges up to the split size"


@pytest.mark.parametrize("neighbours", [(), (b"a",), (b"z",), (b"a", b"z")])
@pytest.mark.parametrize("new_cutter", [lambda: of_size(100), lambda: HalfCutter()], ids=["by_size", "in_half"])
def test_no_cut_falls_among_the_versions_of_a_hot_key(new_cutter, neighbours):
    hot = sorted(version_key(encode_memcomparable(b"hot"), ts) for ts in range(1, 601))
    others = [version_key(encode_memcomparable(key + b"%02d" % at), 1) for key in neighbours for at in range(80)]
    bounds = cut(new_cutter(), sorted(hot + others))
    assert not [bound for bound in bounds if hot[0] < bound <= hot[-1]]
    assert bool(bounds) == bool(neighbours), "the region is still split beside the key"


def test_a_bound_is_valid_between_raw_and_transactional_rows():
    rng = Random(1)
    raw = [bytes(rng.choices(b"\0\0\4a\xf8\xff", k=rng.randrange(20))) for _ in range(2_000)]
    encoded = set(map(encode_memcomparable, raw))
    for left, right in pairwise(sorted({*raw, *encoded, *(key + end for key in encoded for end in (b"\1a", b"ab"))})):
        if left < split_point(right):
            bound = bound_between(left, right)
            assert left < bound == split_point(bound) <= right
            assert right not in encoded or encode_memcomparable(decode_memcomparable(bound)) == bound


@pytest.mark.thorough
@pytest.mark.parametrize(
    "key_of", [lambda at: b"%09d" % at, lambda at: pack(("event", at)), lambda at: Random(at).randbytes(16)]
)
def test_ascending_and_random_keys_are_split_evenly(key_of):
    keys = sorted(encode_memcomparable(key_of(at)) for at in range(7_000))
    for cutter, wanted in ((of_size(630), 630), (of_size(1_400), 1_400), (HalfCutter(), 3_500)):
        cut(cutter, keys)
        assert all(abs(count - wanted) <= wanted / 8 for count in piece_rows(cutter, keys)[:-1])


def test_few_rows_have_their_prefix_measured(monkeypatch):
    measured = []
    monkeypatch.setattr(cutters, "shared_bytes", lambda *pair: measured.append(pair) or shared_bytes(*pair))
    cut(of_size(40_000), [b"%09d" % at for at in range(70_000)])
    assert len(measured) < 500
