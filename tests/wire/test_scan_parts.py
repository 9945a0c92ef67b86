"""The parts of a scan are checked before a store reads them."""

import pytest

from flaredb.wire.pb import kvrpcpb_pb2 as pb
from flaredb.wire.txn_requests import InvalidRequest, _read_parts


@pytest.mark.parametrize(
    "fields",
    [
        {"parts": [b"a"]},
        {"parts": [b"b", b"a"]},
        {"parts": [b"a", b"c", b"b", b"d"]},
        {"parts": [b"", b"a"]},
        {"parts": [b"a"] * 514},
        {"limit": 257},
        {"tally": 1, "key_only": True},
    ],
)
def test_wrong_parts_are_refused(fields):
    usual = {"start_key": b"a", "end_key": b"z", "limit": 256, "version": 1, "parts": [b"a", b"b", b"b", b"c"]}
    assert _read_parts(pb.ScanRequest(**usual), b"a", b"z").parts == ((b"a", b"b"), (b"b", b"c"))
    with pytest.raises(InvalidRequest, match="parts"):
        _read_parts(pb.ScanRequest(**usual | fields), b"a", b"z")
