"""Prefixes as ranges, and scans at their edges."""

import itertools

import pytest

from flaredb.model.commands import Scan
from flaredb.model.errors import Denied
from flaredb.model.grants import Access, Grant, Prefixes
from flaredb.model.keys import encode_memcomparable
from flaredb.model.region import INITIAL_EPOCH, Region
from flaredb.server.rights.commands import check
from flaredb.server.rights.guard import clip
from flaredb.txn.commands import KvBatchGet, KvLookup, KvScan
from flaredb.txn.index_lookup import IndexLookup

KEYS = [bytes(key) for size in range(4) for key in itertools.product((0, 1, 2, 255), repeat=size)]
SHORT = [key for key in KEYS if len(key) < 3]


def test_a_range_is_covered_only_if_all_its_keys_are():
    for pair in itertools.combinations(SHORT, 2):
        prefixes = Prefixes(pair)
        assert [key for key in KEYS if prefixes.has(key)] == [
            key for key in KEYS if any(low <= key and (not high or key < high) for low, high in prefixes.ranges)
        ]
        for start, end in itertools.product(SHORT[:9], repeat=2):
            if (not end or start < end) and prefixes.covers(start, end):
                assert all(prefixes.has(key) for key in KEYS if start <= key and (not end or key < end))
    assert Prefixes([b"a", b"b", b"bb"]).covers(b"a", b"c")


def clipped(scan, prefixes=(b"b",), region=(b"", b""), user_agent="grpc-go"):
    """True if a short answer is refused."""
    access = Access("a", Grant(dict.fromkeys(prefixes, False)))
    return clip(scan, access, Region(1, *region, INITIAL_EPOCH, ()), user_agent) is not None


def test_a_short_page_is_refused_unless_the_region_ends_first():
    scan = Scan(0, b"b1", b"", 9)
    assert clipped(scan)
    assert (scan.start, scan.end) == (b"b1", b"c")
    assert not clipped(Scan(0, b"b1", b"", 9), region=(b"", b"c"))
    assert not clipped(Scan(0, b"", b"b5", 9, reverse=True), region=(b"b", b""))
    assert clipped(Scan(0, b"", b"b5", 9, reverse=True), region=(b"a", b""))
    assert not clipped(KvScan(b"b1", b"", 9, 1), region=(b"", encode_memcomparable(b"c")))
    assert clipped(KvScan(b"b1", b"", 9, 1), region=(b"", encode_memcomparable(b"c1")))


def test_clients_that_send_no_end_stop_at_their_last_grant():
    assert not clipped(Scan(0, b"b1", b"", 9), user_agent="grpc-java-netty/1.48")
    assert clipped(Scan(0, b"b1", b"", 9), (b"b", b"x"), user_agent="grpc-java-netty/1.48")
    assert not clipped(KvScan(b"", b"c", 9, 1, reverse=True))


@pytest.mark.parametrize("scan", [Scan(0, b"a", b"c", 9), Scan(0, b"b", b"d", 9, True), KvScan(b"b", b"", 9, 1, True)])
def test_a_scan_must_begin_in_the_grant(scan):
    with pytest.raises(Denied):
        clipped(scan)


def test_a_list_that_has_followed_rows_needs_all_of_them_when_rights_have_changed():
    ranges, access = [(b"b", b"b", b"bz")], Access("a", Grant({b"b": False, b"r1": False}))
    check(KvLookup(b"b", b"bz", 1, lookup=IndexLookup(ranges, 1, row_prefix=b"r1", followed=1)), access)
    with pytest.raises(Denied):
        check(KvLookup(b"b", b"bz", 1, lookup=IndexLookup(ranges, 1, row_prefix=b"r", followed=1)), access)


def test_a_batch_needs_the_right_to_its_keys_in_other_regions():
    access = Access("a", Grant({b"b": False, b"r1": False}))
    check(KvBatchGet([b"b1"], 1, other_keys=[b"r1"]), access)
    with pytest.raises(Denied):
        check(KvBatchGet([b"b1"], 1, other_keys=[b"r1", b"r2"]), access)
