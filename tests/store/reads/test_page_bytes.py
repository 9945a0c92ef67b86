"""A read ends at its ``page_bytes``, and only if it has that limit."""

import pytest

from flaredb.model.commands import PUT, PUT_EXPIRING, BatchGet, Scan, TxnRead, Write
from flaredb.txn.commands import KvBatchGet, KvScan
from tests.store.txn.rig import Rig

KEYS = [b"k%d" % n for n in range(10)]


@pytest.mark.parametrize("value", [bytes(8), bytes(70_000)], ids=["short", "long"])
@pytest.mark.parametrize("expires", [False, True])
def test_the_row_that_fills_a_page_is_its_last(value, expires):
    rig, row_bytes = Rig(), len(value) + 2
    ts = rig.put(*KEYS, value=value)
    rig.do(Write([(PUT_EXPIRING, 0, key, value, 60_000) if expires else (PUT, 0, key, value) for key in KEYS], 100))
    for page_bytes, count in ((0, 10), (1, 1), (3 * row_bytes, 3), (3 * row_bytes + 1, 4), (11 * row_bytes, 10)):
        rows = [(key, value) for key in KEYS]
        assert rig.do(BatchGet(0, KEYS, page_bytes)) == rows[:count]
        assert rig.do(TxnRead(KvBatchGet(KEYS, ts, page_bytes=page_bytes))).pairs == rows[:count]
        for reverse in (False, True):
            page = sorted(rows, reverse=reverse)[: min(count, 9)]
            assert rig.do(Scan(0, b"k", b"l", 9, reverse, page_bytes=page_bytes)) == page
            assert rig.do(TxnRead(KvScan(b"k", b"l", 9, ts, reverse, page_bytes=page_bytes))).pairs == page
