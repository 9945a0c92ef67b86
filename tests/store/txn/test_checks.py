"""Checks of reads, and the extra key of a scan, follow the rules of all reads (docs/design/txn.md#validation)."""

import msgspec
import pytest

from flaredb.model.commands import TxnRead
from flaredb.model.errors import InvalidRequest
from flaredb.store.reads.skipping import SkippingView
from flaredb.txn.clauses import CHECK_ROWS_MAX, Checks, RangeCheck, ValueCondition, Verdict
from flaredb.txn.commands import MAX_TS, CheckReads, KvScan
from flaredb.txn.rows import encode_key
from flaredb.wire.pb import kvrpcpb_pb2 as pb
from flaredb.wire.txn_requests import _read_check
from tests.store.txn.rig import KEY, Rig, prewrite

ABSENT = Checks([ValueCondition(KEY, None)], [RangeCheck(KEY, KEY + b"z", False, False, 0, b"", [])])


def check(ts):
    return TxnRead(CheckReads(*ABSENT.bounds(), ts, checks=ABSENT))


def scan_beside(ts):
    return TxnRead(KvScan(KEY + b"1", KEY + b"2", 1, ts, extra_key=KEY))


def test_they_wait_for_a_commit_that_has_its_timestamp():
    rig = Rig()
    rig.put(KEY, value=b"old")
    old = Checks([ValueCondition(KEY, b"old")])
    start_ts, _, ts = rig.take_ts(), rig.take_ts(), rig.take_ts()
    rig.drop = lambda _envelope: True
    written = rig.ask(prewrite(start_ts, KEY, try_one_pc=True))
    rig.round()
    checked, scanned = rig.ask(TxnRead(CheckReads(*old.bounds(), ts, checks=old))), rig.ask(scan_beside(ts))
    rig.round()
    rig.drop = lambda _envelope: False
    assert 0 < rig.answered(written).one_pc_commit_ts <= ts
    assert list(rig.answered(checked).verdicts) == [Verdict.CHANGED]
    assert rig.answered(scanned).extra_value == b"v"


def test_a_later_commit_comes_after_the_check():
    rig = Rig()
    rig.put(b"a")
    start_ts, ts = rig.take_ts(), rig.take_ts()
    assert list(rig.do(check(ts)).verdicts) == [Verdict.HOLDS] * 2
    assert rig.do(prewrite(start_ts, KEY, try_one_pc=True)).one_pc_commit_ts > ts


def test_a_lock_is_not_passed():
    rig = Rig()
    rig.put(KEY)
    rig.do(prewrite(rig.take_ts(), KEY))
    assert list(rig.do(check(rig.take_ts())).verdicts) == [Verdict.LOCKED] * 2
    assert rig.do(scan_beside(rig.take_ts())).extra_value is None


@pytest.mark.parametrize("ranges", [[], ABSENT.ranges])
def test_a_long_check_does_not_scan_between_its_keys(ranges, monkeypatch):
    """The removed locks of a busy region would make it wait for a purge."""
    rig, keys, value, starts, scan = Rig(), [b"a", b"z"], bytes(100_000), set(), SkippingView.scan
    rig.put(*keys, value=value)
    monkeypatch.setattr(SkippingView, "scan", lambda *args, **how: starts.add(args[2]) or scan(*args, **how))
    checks = Checks([ValueCondition(key, value) for key in keys], ranges)
    answer = rig.do(TxnRead(CheckReads(*checks.bounds(), rig.take_ts(), checks=checks)))
    assert (set(answer.verdicts), starts) == ({Verdict.HOLDS}, {encode_key(each.low) for each in ranges})


def test_there_is_no_verdict_below_the_safe_point():
    rig = Rig()
    ts = rig.take_ts()
    rig.leader.store.read_times.raise_safe_point(ts + 1)
    answer = rig.do(check(ts))
    assert ("GC safe point" in answer.error.text, answer.verdicts) == (True, b"")


@pytest.mark.parametrize(
    ("checks", "ts"),
    [
        (ABSENT, MAX_TS),
        (Checks(), 1),
        ([[], [], "a later field"], 1),
        (Checks([ValueCondition(bytes(20_000), None)]), 1),
        (Checks([], [RangeCheck(b"b", b"a", False, False, 0, b"", [])]), 1),
        *((Checks([], [RangeCheck(b"", b"", False, False, rows, b"", [])]), 1) for rows in (-1, CHECK_ROWS_MAX)),
    ],
)
def test_an_invalid_check_is_refused(checks, ts):
    with pytest.raises(InvalidRequest):
        _read_check(pb.ScanRequest(version=ts, checks=msgspec.msgpack.encode(checks)))
