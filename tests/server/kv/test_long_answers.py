"""Long answers are encoded in several rounds of the event loop, and say the same."""

from __future__ import annotations

import asyncio

import pytest

from flaredb.server.kv.long_answers import ROWS_AT_ONCE, encode_long, is_long, long_rows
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


def test_many_rows_keep_the_counts_of_their_parts():
    assert long_rows(PairsAnswer(list(MANY), part_rows=(len(MANY),))) is None
