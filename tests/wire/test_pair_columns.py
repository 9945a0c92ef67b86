"""Pairs that the client parses as columns are those that the store has sent, whichever fields protobuf leaves out."""

import pytest

from flaredb.txn.answers import Abort, PairsAnswer
from flaredb.wire import txn_client, txn_replies

PAIRS = [(b"k%03d" % number, b"v" * (1 + 9 * number)) for number in range(txn_client.COLUMN_PAIRS_MIN)]
KEYS_ONLY = [(key, b"") for key, _ in PAIRS]
ANSWERS = {
    "values": PairsAnswer(PAIRS),
    "keys only": PairsAnswer(KEYS_ONLY),
    "an empty value": PairsAnswer([(b"a", b""), *PAIRS]),
    "an empty pair": PairsAnswer([(b"", b""), *PAIRS]),
    "as many empty keys as empty values": PairsAnswer([(b"", b"v"), *PAIRS, (b"z", b"")]),
    "an error among keys": PairsAnswer([*KEYS_ONLY, (b"z", Abort("text"))]),
    "an expiry": PairsAnswer(PAIRS, expiries={b"k003": 7}),
}


@pytest.mark.parametrize("name", ANSWERS)
def test_pairs_arrive_as_they_were_sent(name):
    answer = ANSWERS[name]
    assert txn_client._SCAN.decode(txn_replies.encode_pairs(answer)) == answer
    assert txn_client._BATCH_GET.decode(txn_replies.encode_batch_get(answer)) == answer
