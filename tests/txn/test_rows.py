"""Formats of transactional rows: round trips, and the order that scans rely on."""

from itertools import pairwise

import pytest
from hypothesis import given
from hypothesis import strategies as st

from flaredb.model.commands import TXN_HISTORY
from flaredb.model.keys import split_point
from flaredb.txn import rows
from flaredb.txn.commands import MAX_TS, Op

TIMES = st.integers(min_value=0, max_value=MAX_TS)


@given(st.binary(max_size=40))
def test_keys_survive_encoding(key: bytes) -> None:
    """Every key comes back from its encoded form."""
    assert rows.decode_key(rows.encode_key(key)) == key


@pytest.mark.thorough
@given(st.binary(max_size=20), st.binary(max_size=20), TIMES)
def test_rows_of_a_key_lie_before_the_next_key(one: bytes, other: bytes, ts: int) -> None:
    """All rows of a key sort between it and the next larger key, whatever their timestamps."""
    low, high = sorted((one, other))
    encoded = rows.encode_key(low)
    places = [encoded, rows.version_key(encoded, ts), rows.value_key(encoded, ts), rows.rollback_key(encoded, ts)]
    places.append(rows.expiry_key(encoded, ts >> 18))
    assert {split_point(place) for place in places} == {encoded}, "no region begins between them"
    assert all(before < after for before, after in pairwise(places))
    if low < high:
        assert places[-1] < rows.encode_key(high)


@given(st.binary(max_size=20), TIMES, TIMES)
def test_newer_versions_sort_first(key: bytes, one: int, other: int) -> None:
    """Versions are ordered by descending timestamp, and their keys can be taken apart."""
    encoded = rows.encode_key(key)
    assert (rows.version_key(encoded, one) < rows.version_key(encoded, other)) == (one > other)
    assert rows.parse_history_key(rows.version_key(encoded, one)) == (encoded, False, one)
    assert rows.parse_history_key(rows.value_key(encoded, one)) == (encoded, True, one)
    assert rows.split_key(TXN_HISTORY, rows.version_key(encoded, one)) == encoded


def test_locks_and_versions_survive_encoding() -> None:
    """A lock with the largest timestamps and a version come back as they were."""
    lock = rows.Lock(Op.PUT, MAX_TS, b"p", 3000, txn_size=MAX_TS, value=b"", secondaries=[b"a", b""])
    assert rows.decode_lock(rows.encode_lock(lock)) == lock
    row = rows.encode_version(rows.PUT, MAX_TS, 1, 2, b"value")
    assert rows.decode_version(row) == (rows.PUT, MAX_TS, 1, 2)
    assert row[rows.HEAD_BYTES :] == b"value"
