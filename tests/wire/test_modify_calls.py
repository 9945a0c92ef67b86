"""The plugin ``flaredb.modify``: what clients send is what the store reads, and back."""

from typing import Any

import pytest

from flaredb.model.commands import MODIFY, Write
from flaredb.model.errors import InvalidRequest, ServerIsBusy
from flaredb.model.modify import Action, Modified
from flaredb.model.outcomes import Refusal, Rejected
from flaredb.wire.coprocessor import encode_coprocessor, read_coprocessor
from flaredb.wire.modify_calls import decode_modified, encode_modify
from flaredb.wire.pb import kvrpcpb_pb2 as pb
from flaredb.wire.replies import encode_region_error
from flaredb.wire.requests import RequestRules

RULES = RequestRules()


def test_requests_come_back() -> None:
    operation = (MODIFY, 0, b"k", Action.APPEND, b"\x00more", 3_000)
    assert read_coprocessor(encode_modify(operation), RULES) == Write([operation], 16)


@pytest.mark.parametrize(
    "result", [Modified(None, None), Modified(b"", None), Modified(b"7", None), Modified(None, None, "é")]
)
def test_results_come_back(result: Modified) -> None:
    assert decode_modified(encode_coprocessor(result)) == result


def test_what_is_no_result() -> None:
    assert isinstance(decode_modified(encode_region_error(ServerIsBusy("x", 1))), Refusal)
    assert decode_modified(pb.RawCoprocessorResponse(error="disabled").SerializeToString()) == Rejected("disabled")
    assert isinstance(decode_modified(b""), Rejected)


@pytest.mark.parametrize(
    ("change", "text"),
    [
        ({"data": b"123"}, "at least 10 bytes"),
        ({"data": b"\x63" + bytes(9)}, "no action 99"),
        ({"data": b"\x00\x03" + bytes(8)}, "column family 3"),
        ({"data": b"\x00\x01" + bytes(7) + b"\x01"}, "can have a ttl"),
        ({"ranges": [pb.KeyRange(start_key=b"k" * 9_000)]}, "too long"),
        ({"copr_name": "other"}, "no coprocessor plugin 'other'; this store has flaredb.commits, flaredb.modify"),
    ],
)
def test_bad_requests_are_refused(change: dict[str, Any], text: str) -> None:
    given: dict[str, Any] = {"copr_name": "flaredb.modify", "ranges": [pb.KeyRange()], "data": bytes(10)}
    with pytest.raises(InvalidRequest, match=text):
        read_coprocessor(pb.RawCoprocessorRequest(**{**given, **change}), RULES)
