"""The check of an engine's files, and the format of its logs."""

from contextlib import closing
from random import Random

import pytest

from flaredb.engine.rocks import open_rocks
from flaredb.engine.rocks_log import BLOCK_BYTES, Ending, encode_records, read_records, scan_log
from flaredb.engine.rocks_verify import damage_of_logs, damage_of_table


def write(engine, rows):
    batch = engine.batch()
    for key, value in rows:
        batch.put("default", key, value)
    engine.write(batch)
    engine.sync()


@pytest.mark.thorough
def test_every_part_of_a_table_is_verified_even_if_its_rows_are_deleted(tmp_path):
    rng = Random(0)
    with closing(open_rocks(tmp_path)) as engine:
        write(engine, [(b"%05d" % n, rng.randbytes(8)) for n in range(2000)])
        engine.flush()
        batch = engine.batch()
        batch.delete_range("default", b"", None)
        engine.write(batch)
        (table,) = engine.tables("default")
        file = tmp_path / table.name.lstrip("/")
        sound = file.read_bytes()
        for at in range(len(sound) - 1, 0, -701):
            file.write_bytes(sound[:at] + bytes([sound[at] ^ 1]) + sound[at + 1 :])
            assert file.name in damage_of_table(engine.path, table), at
        file.write_bytes(sound)
        assert not damage_of_table(engine.path, table)


def test_logs_are_written_as_the_library_writes_them(tmp_path):
    with closing(open_rocks(tmp_path)) as engine:
        for size in (BLOCK_BYTES - 28, BLOCK_BYTES - 32, 5, 3 * BLOCK_BYTES, 0):
            write(engine, [(b"k", bytes(size))])
        log = max(tmp_path.glob("*.log")).read_bytes()
        assert not list(damage_of_logs(engine.path))
    records, is_whole = read_records(log)
    assert (len(records), is_whole, encode_records(records) == log) == (5, True, True)


def test_any_damaged_byte_of_a_log_is_found_but_a_growing_log_is_sound(tmp_path):
    records = [b"first", b"second", b"third"]
    sound = bytes(encode_records(records))
    for at in range(len(sound)):
        damaged = sound[:at] + bytes([sound[at] ^ 64]) + sound[at + 1 :]
        for content, endings in ((damaged, {Ending.DAMAGED}), (sound[:at], {Ending.NOTHING, Ending.SHORT})):
            (tmp_path / "log").write_bytes(content)
            assert scan_log(tmp_path / "log").ending in endings
        found, is_whole = read_records(damaged)
        assert {*found} <= {*records}
        assert len(found) == 2 + is_whole
