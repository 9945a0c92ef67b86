"""How the data browser shows values, and divides keys into prefixes."""

import pytest

from flaredb.server.pd.console.browse.prefixes import name_of, next_level, range_of
from flaredb.server.pd.console.browse.values import PART_BYTES, part_of, preview
from flaredb.tuples import pack


def test_json_changes_only_in_its_white_space() -> None:
    huge = "9" * 5000
    value = f'{{"id":{huge},"id": [1e999,0.10, {{ }}],"a,{{\\"":"\\u0041 : "}}'.encode()
    found = part_of(value, "", 0)
    assert found["form"] == "json"
    assert found["pieces"] == [
        f'{{\n  "id": {huge},\n  "id": [\n    1e999,\n    0.10,\n    {{ }}\n  ],\n  "a,{{\\"": "\\u0041 : "\n}}'
    ]


@pytest.mark.parametrize(
    "value",
    [b"[" * 100_000 + b"]" * 100_000, b"[" * 99 + b"]" * 99, b"[" + b"1," * 200_000 + b"1]", b"{a}", b""],
    ids=["very deep", "deep", "large", "wrong", "empty"],
)
def test_what_is_not_shown_as_json_is_text(value: bytes) -> None:
    found = part_of(value, "json", 0)
    assert (found["form"], "".join(found["pieces"])) == ("text", value[:PART_BYTES].decode())
    assert "not JSON" in found["note"]


def test_escapes_are_apart_from_text_that_looks_like_them() -> None:
    value = "\x1b\\xff\u202e\u0085\r\n<b>é".encode() + b"\xff"
    assert part_of(value, "text", 0)["pieces"] == ["", "\\x1b", "\\xff", "\\u202e\\u0085\\r", "\n<b>é", "\\xff"]
    assert part_of('"\u202e"'.encode(), "json", 0)["pieces"] == ['"', "\\u202e", '"']


@pytest.mark.parametrize("lead", range(4))
def test_parts_add_up_and_cut_no_character(lead: int) -> None:
    text = "a" * lead + "😀" * (PART_BYTES // 2 + 1)
    parts = [part_of(text.encode(), "", number) for number in range(3)]
    assert "".join(piece for part in parts for piece in part["pieces"]) == text
    assert part_of(text.encode(), "", 99) == parts[2]
    assert preview(text.encode()).endswith("😀…")


def test_bytes_are_shown_in_hex() -> None:
    assert part_of(b"\0" * PART_BYTES + b"\xffA", "", 1)["pieces"] == [f"004000  {'ff 41':48} .A"]


@pytest.mark.parametrize(
    ("key", "parent", "before", "name"),
    [
        (b"shop/orders/1", b"", b"", "shop/"),
        (b"shop/orders/1", b"shop/", b"", "shop/orders/"),
        (b"user:1", b"", b"", "user:"),
        (b"user0001", b"", b"", "user"),
        (b"a0", b"", b"a/", "a0"),
        ("été".encode(), b"", b"", "é"),
        (pack(("table", "a/b", 1)), b"", b"", "b''+('table',)"),
        (b"s/" + pack(("table", "a/b", 1)), b"s/" + pack(("table",)), b"", "b's/'+('table', 'a/b')"),
        (pack(("a\0b",)), b"", pack(("a",)), "b'\\x02a\\x00\\xffb\\x00'"),
    ],
)
def test_the_next_level_of_a_key(key: bytes, parent: bytes, before: bytes, name: str) -> None:
    prefix, _ = next_level(key, parent, before)
    start, end = range_of(name_of(prefix, key))
    assert start == range_of(name)[0] <= key < end
