"""The extra key of a scan follows the rules of all reads (docs/design/txn.md#validation)."""

from flaredb.model.commands import TxnRead
from flaredb.txn.commands import KvScan
from tests.store.txn.rig import KEY, Rig, prewrite


def scan_beside(ts):
    return TxnRead(KvScan(KEY + b"1", KEY + b"2", 1, ts, extra_key=KEY))


def test_it_waits_for_a_commit_that_has_its_timestamp():
    rig = Rig()
    rig.put(KEY, value=b"old")
    start_ts, _, ts = rig.take_ts(), rig.take_ts(), rig.take_ts()
    rig.drop = lambda _envelope: True
    written = rig.ask(prewrite(start_ts, KEY, try_one_pc=True))
    rig.round()
    scanned = rig.ask(scan_beside(ts))
    rig.round()
    rig.drop = lambda _envelope: False
    assert 0 < rig.answered(written).one_pc_commit_ts <= ts
    assert rig.answered(scanned).extra_value == b"v"


def test_a_lock_is_not_passed():
    rig = Rig()
    rig.put(KEY)
    rig.do(prewrite(rig.take_ts(), KEY))
    assert rig.do(scan_beside(rig.take_ts())).extra_value is None
