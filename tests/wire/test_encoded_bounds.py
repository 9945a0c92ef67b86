"""Clients that encode their keys get region bounds that they can decode, wherever the regions were split."""

from itertools import pairwise

import pytest
from hypothesis import given
from hypothesis import strategies as st

from flaredb.model.errors import EpochNotMatch, KeyNotInRegion, RegionError
from flaredb.model.ids import RegionId
from flaredb.model.keys import decode_memcomparable, encode_memcomparable, whole_key
from flaredb.model.region import INITIAL_EPOCH, Region
from flaredb.wire.encoded_bounds import encoded_region
from flaredb.wire.pb import errorpb_pb2, kvrpcpb_pb2
from flaredb.wire.txn_calls import DATA_CALLS

BYTES = st.binary(max_size=12) | st.text("ab\0\xff", max_size=20).map(lambda text: text.encode("latin-1"))


def region(start: bytes, end: bytes) -> Region:
    return Region(RegionId(7), start, end, INITIAL_EPOCH, ())


@pytest.mark.thorough
@given(st.sets(BYTES.filter(bool), min_size=1, max_size=6), st.lists(BYTES))
def test_every_encoded_key_stays_in_its_region_and_the_regions_stay_neighbours(
    cuts: set[bytes], keys: list[bytes]
) -> None:
    borders = [b"", *sorted(map(whole_key, cuts)), b""]
    regions = [region(start, end) for start, end in pairwise(borders) if start != end or not start]
    shown = {each.start_key: encoded_region(each) for each in regions}
    readable = [each for each in shown.values() if each is not None]
    for left, right in pairwise(readable):
        assert left.end_key == right.start_key
        assert decode_memcomparable(left.end_key), "clients take the empty key for the end of all"
    assert readable[0].start_key == readable[-1].end_key == b""
    for key in map(encode_memcomparable, filter(bool, keys)):
        (holder,) = [each for each in regions if each.contains(key)]
        for row in (key, key + b"\0" * 9, key + b"\x02" + b"\xff" * 8):
            assert holder.contains(row), "the rows of a key are in one region"
        found = shown[holder.start_key]
        assert found is not None
        assert found.contains(key)


def test_a_region_without_any_encoded_key_is_not_shown() -> None:
    assert encoded_region(region(b"user:0001", b"user:0002")) is None
    assert encoded_region(region(b"", b"\0")) is None
    assert encoded_region(region(b"\0", b"")) == region(b"", b"")
    assert encoded_region(region(b"M", b"q")) == region(encode_memcomparable(b"M"), encode_memcomparable(b"q"))


def test_a_transactional_client_can_read_the_regions_in_an_error() -> None:
    regions = (region(b"M", b"user:0001"), region(b"user:0001", b"user:0002"), region(b"user:0002", b""))
    mismatch = errorpb_pb2.Error.FromString(_error_of(EpochNotMatch(RegionId(7), 1, regions)))
    shown = [(found.start_key, found.end_key) for found in mismatch.epoch_not_match.current_regions]
    assert len(shown) == 2
    for bound in shown[0] + shown[1][:1]:
        assert decode_memcomparable(bound)
    outside = errorpb_pb2.Error.FromString(_error_of(KeyNotInRegion(b"a", regions[0])))
    assert decode_memcomparable(outside.key_not_in_region.start_key) == b"M"


def _error_of(error: RegionError) -> bytes:
    response = kvrpcpb_pb2.GetResponse.FromString(DATA_CALLS["KvGet"].answer(error))
    return response.region_error.SerializeToString()


@given(BYTES, st.binary(min_size=9, max_size=9))
def test_no_region_begins_between_the_rows_of_a_key(key: bytes, suffix: bytes) -> None:
    encoded = encode_memcomparable(key)
    assert whole_key(encoded) == encoded
    assert whole_key(encoded + suffix) == encoded
