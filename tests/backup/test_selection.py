"""What a restore writes, without a cluster."""

from random import Random

import pytest

from flaredb.backup.outcomes import Inquiry, Section
from flaredb.backup.selection import WRITE_BYTES, Selection, batches
from flaredb.model.commands import DATA_CFS, EXPIRY, PUT, TXN_LATEST
from flaredb.txn.commands import MAX_TS
from flaredb.txn.rows import decode_key
from tests.backup.test_as_of import Interrupted
from tests.txn.harness import Rows


def section(rows, start=b"", end=b""):
    return Section(start, end, lambda cf: rows.scan(DATA_CFS[cf], start, end or None))


@pytest.mark.thorough
@pytest.mark.parametrize("seed", range(20))
def test_each_range_alone_shows_what_readers_of_the_whole_cluster_see(seed):
    world, random = Interrupted(seed), Random(seed)
    world.run(500)
    middle = random.choice([key for key, _ in world.copy.scan("txn-latest", b"", None)])
    sections = [section(world.copy, b"", middle), section(world.copy, middle)]
    for as_of in (0, random.randint(world.rows.safe_point, world.ts())):
        for bounds in ((b"", decode_key(middle)), (decode_key(middle), b"")):
            selection = Selection(sections, *bounds)
            inquiry = Inquiry(selection.locks(), as_of=as_of)
            assert not inquiry.search(sections)
            restored = Rows()
            restored.apply((PUT, *row) for rows in selection.txn_keys(inquiry.outcomes, as_of) for row in rows)
            assert not list(restored.scan("txn-lock", b"", None))
            assert restored.scan_pairs() == world.rows.scan_pairs(*bounds, ts=as_of or MAX_TS)


def test_a_value_is_written_together_with_its_expiry_time():
    rows, large = Rows(), bytes(WRITE_BYTES)
    rows.apply([(PUT, 0, key, large) for key in (b"a", b"b", b"c")])
    rows.apply([(PUT, EXPIRY, b"a", (5).to_bytes(8)), (PUT, EXPIRY, b"b", (6).to_bytes(8))])
    writes = [write for (write,) in batches(Selection([section(rows)], b"", b"").raw_keys(5))]
    assert [[row[:2] for row in write] for write in writes] == [[(0, b"b"), (EXPIRY, b"b")], [(0, b"c")]]


@pytest.mark.parametrize("as_of", [0, 25])
def test_a_key_too_large_for_one_write_appears_with_the_last(as_of):
    rows = Rows()
    for ts in (10, 20, 30):
        rows.write(ts, ts + 1, {b"k": bytes(WRITE_BYTES)})
    (batch,) = batches(Selection([section(rows)], b"", b"").txn_keys({}, as_of))
    assert len(batch) > 2
    assert batch[-1][-1][0] == TXN_LATEST
