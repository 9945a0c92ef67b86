"""Only a client that asks for them gets packed pairs, and they say what the plain ones would."""

import pytest

from flaredb.txn.answers import PairsAnswer
from flaredb.txn.commands import KvScan
from flaredb.wire import txn_client, txn_replies
from flaredb.wire.pb import kvrpcpb_pb2 as pb
from tests.promises.rig import Link, Rig

PAIRS = {b"a%03d" % number: b"v" * (number % 3) for number in range(100)}


@pytest.fixture
def responses(monkeypatch):
    seen, encode = [], txn_replies._encode_pairs
    monkeypatch.setattr(txn_replies, "_encode_pairs", lambda out, answer: seen.append(out) or encode(out, answer))
    return seen


@pytest.mark.parametrize("is_packed", [False, True])
def test_a_response_keeps_all_its_fields(is_packed):
    answer = PairsAnswer([(b"", b""), *PAIRS.items()], expiries={b"a003": 7}, is_remembered=True, is_packed=is_packed)
    assert txn_client._BATCH_GET.decode(txn_replies.encode_batch_get(answer)) == answer
    answer.rest, answer.extra_value = b"b", b""
    assert txn_client._SCAN.decode(txn_replies.encode_pairs(answer)) == answer


@pytest.mark.parametrize("packs", [False, True])
def test_a_scan_asks_for_its_whole_limit_once_a_store_has_packed(packs, responses, monkeypatch):
    def without_field(link, step, encode=Link._encode):
        method, request = encode(link, step)
        return method, request.replace(pb.ScanRequest(packs=True).SerializeToString(), b"")

    async def limits_of(db, reader, limit):
        db.link.sent.clear()
        assert [pair async for pair in reader.scan(b"a", b"b", limit=limit)] == list(PAIRS.items())[:limit]
        return [command.limit for command in db.link.sent if type(command) is KvScan]

    async def test(rig):
        await (db := await rig.open()).put_many(PAIRS)
        assert await db.get_dict(PAIRS) == PAIRS
        assert await limits_of(db, db, 90) == [64, 26]
        assert await limits_of(db, db, 90) == ([90] if packs else [64, 26])
        assert (await limits_of(db, db, 10**6))[0] == 64
        async with db.transaction() as txn:
            assert await limits_of(db, txn, 90) == [64, 26]
        assert {(bool(each.packed), bool(each.pairs)) for each in responses} == {(packs, not packs)}

    if not packs:
        monkeypatch.setattr(Link, "_encode", without_field)
    Rig().run(test)


def test_large_values_are_not_packed(responses):
    async def test(rig):
        await rig.other.put(b"a", bytes(20_000))
        assert [len(value) async for _, value in rig.other.scan(b"a", b"b")] == [20_000]
        assert [len(each.pairs) for each in responses] == [1]

    Rig().run(test)
