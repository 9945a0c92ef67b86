"""Long answers are encoded in several rounds of the event loop, and say the same."""

import asyncio

import msgspec
import pytest

from flaredb.server.kv.long_answers import (
    PACKED_ROWS_AT_ONCE,
    ROWS_AT_ONCE,
    encode_long,
    encode_packed,
    is_long,
    is_long_packed,
    long_rows,
)
from flaredb.txn.answers import Abort, PairsAnswer
from flaredb.wire import txn_replies
from flaredb.wire.pb import kvrpcpb_pb2 as pb

MANY = [(b"%06d" % number, b"v") for number in range(3 * ROWS_AT_ONCE + 1)]
LARGE = [(b"%06d" % number, bytes(100_000)) for number in range(5)]


@pytest.mark.parametrize(("rows", "rounds"), [(MANY, 3), (LARGE, 0), (MANY[:10] + LARGE, 0), (MANY + LARGE, 3)])
async def test_rows_are_encoded_some_in_each_round(rows: list[tuple[bytes, bytes]], rounds: int) -> None:
    assert is_long(rows)
    answers: list[list[bytes]] = []
    encode_long(rows, answers.append)
    waited = 0
    while not answers:
        await asyncio.sleep(0)
        waited += 1
    assert waited == rounds
    response = pb.RawScanResponse.FromString(b"".join(answers[0]))
    assert [(pair.key, pair.value) for pair in response.kvs] == rows


def test_few_small_rows_are_not_long() -> None:
    for rows in ([], MANY[:ROWS_AT_ONCE], LARGE[:2]):
        assert not is_long(rows)


async def test_rows_of_transactions_are_encoded_alike_unless_there_are_errors_among_them() -> None:
    answer = PairsAnswer(list(MANY))
    rows = long_rows(answer)
    assert rows == MANY
    pieces: list[bytes] = []
    encode_long(rows, pieces.extend)
    while not pieces:
        await asyncio.sleep(0)
    assert b"".join(pieces) == txn_replies.encode_pairs(answer)
    assert long_rows(PairsAnswer([*MANY, (b"locked", Abort("text"))])) is None
    assert long_rows(PairsAnswer(MANY[:3])) is None


def test_many_rows_keep_their_times_of_expiry():
    assert long_rows(PairsAnswer(list(MANY), expiries={MANY[0][0]: 7})) is None


def test_many_rows_keep_the_key_at_which_their_scan_has_stopped():
    assert long_rows(PairsAnswer(list(MANY), rest=b"z")) is None


@pytest.mark.parametrize("last_part", [1, 15, 16, PACKED_ROWS_AT_ONCE])
@pytest.mark.parametrize(
    ("encode", "response"),
    [(txn_replies.encode_pairs, pb.ScanResponse), (txn_replies.encode_batch_get, pb.BatchGetResponse)],
)
async def test_a_packed_response_is_encoded_some_in_each_round(encode, response, last_part) -> None:
    rows = [(b"%06d" % number, b"v" * (number % 300)) for number in range(2 * PACKED_ROWS_AT_ONCE + last_part)]
    answer = PairsAnswer(rows, expiries={rows[5][0]: 7}, rest=b"z", is_remembered=True, is_packed=True)
    assert is_long_packed(answer)
    assert not is_long_packed(PairsAnswer(rows[:PACKED_ROWS_AT_ONCE], is_packed=True))
    pieces, waited = [], 0
    encode_packed(answer, encode, pieces.extend)
    while not pieces:
        await asyncio.sleep(0)
        waited += 1
    assert waited == 3
    in_parts, at_once = response.FromString(b"".join(pieces)), response.FromString(encode(answer))
    assert msgspec.msgpack.decode(in_parts.packed) == msgspec.msgpack.decode(at_once.packed)
    in_parts.packed = at_once.packed
    assert in_parts == at_once
