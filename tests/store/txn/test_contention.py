"""The memory and the time span of a store's counts."""

import pickle

import msgspec
import pytest

from flaredb.model.contention import KEY_BYTES_MAX, KEYS_MAX, KeyContention
from flaredb.model.errors import InvalidRequest
from flaredb.store.txn import contention
from flaredb.txn.answers import LockInfo
from flaredb.txn.commands import Op
from flaredb.wire.txn_requests import _contention


def test_a_hot_key_stays_among_any_number_of_others_until_it_cools(monkeypatch):
    monkeypatch.setattr(contention, "WAITS_MAX", 100)
    counts = contention.Contention()
    for number in range(5_000):
        key = b"%05d" % number * 100
        counts.note_wait(number, LockInfo(key, key, number, 1, 1, Op.PUT), 0)
        if number >= 1_000 and number % 20 == 0:
            counts.note_conflict(b"hot", 0)
    assert (counts.total.conflicts, counts.total.lock_waits) == (200, 5_000)
    assert counts.recent(299_999)[0] == KeyContention(b"hot", 200)
    assert len(pickle.dumps(counts)) < 5 * KEYS_MAX * KEY_BYTES_MAX
    assert counts.recent(300_000) == []


@pytest.mark.parametrize("report", [7, [[b"k", -1]], [[b"k", 2**63]], [[bytes(200_000)]]])
def test_an_invalid_report_is_refused(report):
    with pytest.raises(InvalidRequest, match="report of contention"):
        _contention(msgspec.msgpack.encode(report))
