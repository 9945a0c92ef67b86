"""Input that cannot be stored is refused while it is read."""

import sys

import pytest

from flaredb.cli.files import exact_json
from flaredb.cli.shell import lines, words
from flaredb.model.limits import MIB
from tests.cli.rig import run


def test_put_stops_reading_at_the_limit(rig):
    rig.stdin(bytes(12 * MIB))
    ran = rig.kv("put", "k", "-")
    assert (ran.code, "nothing was written" in ran.err, sys.stdin.buffer.tell() < 9 * MIB) == (1, True, True)


def test_a_long_line_ends_a_script(rig, monkeypatch):
    monkeypatch.setattr(lines, "LINE_BYTES_MAX", 100)
    rig.stdin(b"put a 1\nput b " + b"x" * MIB + b"\nput c 3\n")
    ran = run("shell")
    assert (ran.code, "line 2: longer than 100" in ran.err, sys.stdin.buffer.tell() < MIB) == (1, True, True)
    assert dict(rig.db.scan()) == {b"a": b"1"}


def test_words_are_counted(monkeypatch):
    monkeypatch.setattr(words, "WORDS_MAX", 3)
    assert words.words_of(r'put k "C:\dir\"') == ["put", "k", "C:\\dir\\"]
    with pytest.raises(ValueError, match="at most 3 words"):
        words.words_of("get a b c")


@pytest.mark.parametrize("item", ["{}", "12.5", '"ab"'])
def test_wide_json_is_refused_before_it_is_parsed(item, monkeypatch):
    monkeypatch.setattr(exact_json, "STRUCTURE_BYTES_MAX", 100)
    assert len(exact_json.load('["' + '[\\",' * 100 + '",' + " " * 200 + "1]")) == 2
    monkeypatch.setattr(exact_json, "_DECODER", None)
    with pytest.raises(ValueError, match="larger than the 100 bytes"):
        exact_json.load(f"[{', '.join([item] * 50)}]")
