"""A backup finds the chunks of an earlier one again, whatever the keys are."""

from contextlib import closing
from zlib import crc32

import pytest

from flaredb.engine.memory import MemoryEngine
from flaredb.server.admin import backup
from flaredb.wire.backup_stream import Read
from flaredb.wire.snapshots import decode_chunk
from tests.releases.sampled import with_crc

KEYS = [b"%012d" % number for number in range(3_000)]


@pytest.fixture(autouse=True)
def small_chunks(monkeypatch):
    for name, value in {"CHUNK_BYTES_MIN": 1_000, "CHUNK_BYTES_MAX": 8_000, "CUT_KEYS": 64}.items():
        monkeypatch.setattr(backup, name, value)


def last_keys(keys):
    engine = MemoryEngine()
    batch = engine.batch()
    for key in keys:
        batch.put("default", key, b"v")
    engine.write(batch)
    with closing(engine.range_reader(b"", None)) as reader:
        return [decode_chunk(chunk.data)[1][-1][0] for chunk in backup.region_chunks(reader, Read(b"", b""))]


@pytest.mark.parametrize("keys", [KEYS, [*map(with_crc, KEYS)]], ids=["plain", "one CRC"])
def test_a_deleted_row_moves_few_cuts(keys):
    before = last_keys(keys)
    assert len(before) > 10
    assert len(set(before) - set(last_keys(keys[1:]))) <= 2


def test_ordinary_keys_are_cut_as_in_earlier_releases():
    assert {crc32(key) % 64 for key in last_keys(KEYS)[:-1]} == {0}
