"""Keys and bounds as people see them."""

import random
from datetime import UTC, datetime
from uuid import UUID

import pytest

from flaredb.cli.notation import bound_cells
from flaredb.model.keys import encode_memcomparable, parse_key
from flaredb.model.notation import is_description, readable_key, readable_range
from flaredb.tuples import pack

TABLE = pack(("table", "issues"))
ROWS, ENTRIES = TABLE + pack(("row",)), TABLE + pack(("index", "state", 3))


@pytest.mark.parametrize(
    ("key", "text"),
    [
        (b"row/z", "row/z"),
        (b"row/\x8f", r"b'row/\x8f'"),
        (b"+inf", "b'+inf'"),
        (b"raw 'L'", "b\"raw 'L'\""),
        (b"\x02table\x00\x02i", "table 'i'..."),
        (TABLE + b"\x02r", "table 'issues' rows"),
        (TABLE + b"\x02i", "table 'issues' indexes"),
        (TABLE + b"\x02index\x00\x02s", "table 'issues' index 's'... entries"),
        (ROWS + pack(("web", 255)), "table 'issues' ('web', 255)"),
        (ROWS + pack(("web", 300))[:-1], "table 'issues' ('web', 256...)"),
        (ROWS + pack(("wé",))[:-2], "table 'issues' ('w'...)"),
        (ROWS + b"\xff", "table 'issues' end of rows"),
        (b"shop/" + ENTRIES + pack(("\x1b", 1)), r"shop/: table 'issues' index 'state' ('\x1b', 1)"),
        (b"titles/\x02we", "b'titles/'+('we'...)"),
        (pack(("table", "kitchen", 4)), "b''+('table', 'kitchen', 4)"),
    ],
)
def test_a_bound_is_shown_as_the_key_that_the_application_knows(key: bytes, text: str) -> None:
    stored = encode_memcomparable(key)
    assert bound_cells("table", b"L", stored) == ("raw 'L'", text)
    assert bound_cells("tsv", b"L", stored) == ("b'L'", repr(stored))


def test_a_sentence_shows_where_a_key_ends() -> None:
    assert readable_range(b"a", b"a\x00") == "[a, after a)"
    assert readable_range(b"", ROWS + pack((7, None))) == "[-inf, after (7) of table 'issues')"
    assert readable_range(b"", ROWS + pack(("web",))) == "[-inf, ('web') of table 'issues')"
    assert readable_key(b"two words") == "'two words'"
    assert readable_key(b"x" * 8000) == "x" * 128 + "..."
    assert (
        readable_key(b"shop/" + ENTRIES + pack(("open",))) == "('open') in index 'state' of table 'issues' under shop/"
    )


@pytest.mark.thorough
def test_a_key_cut_anywhere_is_printable_and_is_never_silently_read_as_another() -> None:
    chance = random.Random(1)
    parts = [
        None,
        -300,
        65535,
        1.5,
        "é\u202e\n\x00",
        b"\xff",
        UUID(int=7),
        datetime(2025, 1, 2, tzinfo=UTC),
        (-1, 2, 3),
        "row",
    ]
    for _ in range(200):
        stem = chance.choice([b"", b"a b/", b"\x1b"]) + chance.choice([b"", b"\x02a\x00", TABLE, ROWS, ENTRIES])
        whole = stem + pack(tuple(chance.sample(parts, 2))) + chance.randbytes(2)
        for key in (whole[:size] for size in range(len(whole) + 1)):
            text = readable_key(encode_memcomparable(key), alone=True, bound=True)
            assert (text + readable_key(key) + readable_key(key, bound=True)).isprintable()
            try:
                assert is_description(text) or parse_key(text) == key
            except ValueError:
                assert text.endswith("...)")
