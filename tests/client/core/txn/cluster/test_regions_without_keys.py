"""Regions that were cut at raw keys may hold no key of a transaction."""

import pytest

import flaredb
from flaredb.testing import Cluster
from tests.patience import HANG_S


@pytest.mark.process
def test_a_reverse_scan_passes_any_number_of_them():
    between = [f"m\0\0\0\0\0\0\0\x01{number:03}" for number in range(120)]
    with Cluster(stores=1, split_keys=between) as cluster:
        with flaredb.open(cluster.url, timeout=HANG_S) as db:
            db.put_many({b"a": b"", b"z": b""})
        with flaredb.open(cluster.url, timeout=HANG_S) as db:  # it knows no region yet
            assert [key for key, _ in db.scan(reverse=True)] == [b"z", b"a"]
