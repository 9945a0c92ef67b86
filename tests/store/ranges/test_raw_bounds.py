"""Transactions in regions that begin at raw keys, and raw keys that begin like encoded ones."""

import pytest

from flaredb.model.commands import Request, TxnDelete, TxnRead
from flaredb.model.errors import KeyNotInRegion
from flaredb.model.keys import encode_memcomparable, split_point
from flaredb.server.settings.settings import BootstrapSettings
from flaredb.store.checks import check_keys
from flaredb.txn.commands import MAX_TS, KvScan
from flaredb.txn.rows import rollback_key, value_key, version_key
from tests.store.harness import Cluster, region
from tests.store.ranges.test_split_check import SMALL, WHOLE, fill
from tests.store.txn.rig import Rig

TENANT = encode_memcomparable(b"tenant")


def test_raw_keys_behind_an_encoded_one_split():
    cluster = Cluster([WHOLE], config=SMALL)
    fill(cluster, [TENANT + b"%06d" % number for number in range(50)])
    cluster.run_until(lambda: all(len(cluster.regions_of(store)) >= 4 for store in (1, 2, 3)))


@pytest.mark.parametrize("row_key", [version_key, value_key, rollback_key])
@pytest.mark.parametrize("ts", [0, MAX_TS])
def test_no_region_begins_at_a_row_of_a_transactional_key(row_key, ts):
    row = row_key(TENANT, ts)
    assert split_point(row) == TENANT
    assert BootstrapSettings(split_keys=(f"hex:{row.hex()}",)).keys == (TENANT,)


def test_a_scan_that_looks_for_a_key_in_the_region_behind_it_is_refused():
    behind = region(1, TENANT + b"5")
    check_keys(behind, Request(None, TxnRead(KvScan(b"tenant\0", b"", 9, 1)), 1, 1, 1, 1))
    with pytest.raises(KeyNotInRegion):
        check_keys(behind, Request(None, TxnRead(KvScan(b"tenant", b"", 9, 1)), 1, 1, 1, 1))


def test_a_range_of_transactions_may_reach_to_the_rounded_bounds_and_no_further():
    check_keys(region(1, b"\0", b"m"), Request(None, TxnDelete(b"", encode_memcomparable(b"m")), 1, 1, 1, 1))
    with pytest.raises(KeyNotInRegion):
        check_keys(region(1, b"", b"m"), Request(None, TxnDelete(b"", encode_memcomparable(b"m\0")), 1, 1, 1, 1))


def test_a_reverse_scan_without_an_upper_bound_begins_in_the_last_region():
    rig = Rig()
    rig.put(b"a", b"z")
    first, _ = rig.split(rig.region, b"m")
    scan = KvScan(b"", b"", 9, rig.take_ts(), reverse=True)
    assert rig.do(TxnRead(scan)).pairs == [(b"z", b"v")]
    assert "upper bound" in str(rig.call(rig.await_leader(first.id), first, TxnRead(scan)).error)
