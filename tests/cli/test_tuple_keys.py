"""The commands, the shell and the console show tuple keys, and take what they show."""

import json

import pytest

from flaredb.cli.shell.words import word_of, words_of
from flaredb.model.keys import encode_memcomparable
from flaredb.server.pd.console.key_space import key_label
from flaredb.tuples import pack

KEYS = [b"i/" + pack(key) for key in [("a b", 9), ("a b", 10), ("a b\0", (1, ") '"))]]
SHOWN = ["b'i/'+('a b', 9)", "b'i/'+('a b', 10)", """b'i/'+('a b\\x00', (1, ") '"))"""]


@pytest.fixture(autouse=True)
def _rows(rig):
    rig.db.put_many(dict.fromkeys(KEYS, b"\x15\x01"))


def test_a_scan_shows_keys_that_other_commands_take(rig):
    assert rig.kv("scan").out.splitlines()[1:] == [f"{key}\tb'\\x15\\x01'" for key in SHOWN]
    assert rig.kv("get", SHOWN[2]).out == "b'\\x15\\x01'\n"
    assert rig.kv("scan", "--keys-only", "--start", SHOWN[1]).out.splitlines()[1:] == SHOWN[1:]
    assert "b'i/'+('none',) has no value" in rig.kv("get", "b'i/'+('none',)").err
    wrong = rig.kv("get", "b'i/'+(none,)")
    assert (wrong.code, "the parts of a tuple are" in wrong.err) == (2, True)


def test_a_prefix_that_is_a_tuple_matches_whole_parts(rig):
    assert rig.kv("count", "--prefix", "b'i/'+('a b',)").out == "2\n"
    assert rig.kv("count", "--prefix", "b'i/'+('a b', 9)").out == "1\n"
    assert rig.kv("delete", "--prefix", "b''+()", "--yes").code == 2
    assert rig.kv("delete", "--prefix", "b'i/'+('a b',)", "--yes").code == 0
    assert list(rig.db.keys()) == KEYS[2:]


def test_json_and_files_keep_their_notation(rig, tmp_path):
    rig.db.put(SHOWN[0].encode(), b"text that looks like a tuple key")
    rows = dict(rig.db.scan())
    assert [row["key"] for row in json.loads(rig.kv("scan", "--prefix", "i/", "-o", "json").out)] == [*map(repr, KEYS)]
    for name in ("rows.csv", "rows.jsonl"):
        assert rig.kv("export", str(tmp_path / name)).code == 0
        rig.db.delete_range(everything=True)
        assert rig.kv("import", str(tmp_path / name)).code == 0
        assert dict(rig.db.scan()) == rows


def test_a_tuple_key_is_one_word_of_the_shell():
    assert [word_of(key) for key in KEYS] == SHOWN
    assert words_of(f"get {' '.join(SHOWN)} --start={SHOWN[0]} (1, 2)") == [
        "get",
        *SHOWN,
        f"--start={SHOWN[0]}",
        "(1,",
        "2)",
    ]
    with pytest.raises(ValueError, match="a tuple that does not end"):
        words_of("get b'i/'+('a', 1")


def test_the_console_shows_the_bounds_of_regions_as_tuples():
    assert (key_label(KEYS[0]), key_label(encode_memcomparable(KEYS[0]))) == (f"raw {SHOWN[0]}", SHOWN[0])


def test_people_see_a_table_and_scripts_its_stored_key(rig) -> None:
    stored, described = "b''+('table', 'issues', 'row', 7)", "table 'issues' (7)"
    rig.done("put", stored, "x")
    assert described in rig.kv("scan", "-o", "table").out
    assert f"{stored}\tx" in rig.kv("scan", "-o", "tsv").out
    assert "only describes a key" in rig.kv("get", described).err
