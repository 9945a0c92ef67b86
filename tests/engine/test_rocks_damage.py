"""An engine goes on beside a damaged table file, and never returns the rows that the file has replaced."""

from contextlib import closing, suppress
from random import Random

import pytest

from flaredb.engine.base import BadBlock, BadTable, EngineCorrupted
from flaredb.engine.rocks import open_rocks
from flaredb.engine.rocks_options import RocksOptions
from tests.engine.killed import copy_live

LENIENT = RocksOptions(is_compaction_paused=True, accepts_bad_tables=True)
KEYS = [b"%03d" % at for at in range(100)]
NEW = {key: Random(key).randbytes(400) for key in KEYS[10:]}


def write(engine, rows, deleted=(b"", b"")):
    batch = engine.batch()
    batch.delete_range("default", *deleted)
    for key, value in rows.items():
        batch.put("default", key, value)
    engine.write(batch)
    engine.sync()


def flip(file, offset):
    data = bytearray(file.read_bytes())
    data[offset] ^= 1
    file.write_bytes(data)


def damaged(directory, offset):
    with closing(open_rocks(directory)) as engine:
        write(engine, dict.fromkeys(KEYS, b"old"))
        engine.flush()
        write(engine, NEW, (KEYS[0], KEYS[10]))
    flip(file := max(directory.glob("*.sst")), offset)
    return file


@pytest.mark.thorough
@pytest.mark.parametrize("offset", [100, 20_000, -3, *range(-1_700, 0, 180)])
def test_a_read_is_right_or_fails_and_writes_go_on(tmp_path, offset):
    file = damaged(tmp_path, offset)
    try:
        engine = open_rocks(tmp_path)
    except BadTable:
        engine = open_rocks(tmp_path, LENIENT)
    with closing(engine):
        engine.avoid_damage(file.name)
        write(engine, {b"new": b"1"})
        engine.purge("default", b"", None)
        write(engine, {b"new": b"2"})
        assert engine.get("default", b"new") == b"2"
        for key in KEYS[::3]:
            with suppress(BadBlock):
                assert engine.get("default", key) == NEW.get(key)
            with suppress(BadBlock):
                assert engine.multi_get("default", [key]) == [NEW.get(key)]
        for reverse in (False, True):
            with suppress(BadBlock):
                assert dict(engine.scan("default", b"", b"a", reverse=reverse)) == NEW
        with suppress(BadBlock), closing(engine.range_reader(b"", b"a")) as reader:
            assert dict(reader.take("default", 200)) == NEW


def test_a_damaged_log_is_refused_beside_a_bad_table(tmp_path):
    damaged(tmp_path / "running", -3)
    with closing(open_rocks(tmp_path / "running", LENIENT)) as engine:
        write(engine, NEW)
        write(engine, NEW)
        copy_live(tmp_path / "running", tmp_path / "killed")
    flip(max((tmp_path / "killed").glob("*.log")), 100)
    with pytest.raises(EngineCorrupted, match="record"):
        open_rocks(tmp_path / "killed", LENIENT)


def test_an_interrupted_write_is_no_damage_beside_a_bad_table(tmp_path):
    damaged(tmp_path / "running", -3)
    with closing(open_rocks(tmp_path / "running", LENIENT)) as engine:
        write(engine, {b"new": b"1"})
        copy_live(tmp_path / "running", tmp_path / "killed")
        write(engine, NEW)
        log = max((tmp_path / "running").glob("*.log"))
        (tmp_path / "killed" / log.name).write_bytes(log.read_bytes()[:-100])
    with closing(open_rocks(tmp_path / "killed", LENIENT)) as engine:
        assert engine.get("default", b"new") == b"1"
