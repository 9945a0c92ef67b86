"""Clients of 0.8 send parts with a scan. They scan each part by itself if the response is that of a plain scan."""

from flaredb.txn.commands import KvScan
from flaredb.wire.pb import kvrpcpb_pb2 as pb
from flaredb.wire.requests import RequestRules
from flaredb.wire.txn_calls import DATA_CALLS


def test_a_scan_with_parts_is_a_plain_scan_of_its_whole_range():
    sent = pb.ScanRequest(start_key=b"a", end_key=b"z", limit=2, version=1, parts=[b"a", b"b", b"y", b"z"])
    call = DATA_CALLS["KvScan"]
    read = call.read(call.request.FromString(sent.SerializeToString()), RequestRules())
    assert read.command == KvScan(b"a", b"z", 2, 1)
