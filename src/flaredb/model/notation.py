"""Keys and values as text.

``readable_key`` is for people. ``shown`` and ``shown_key`` are the notation that commands read back, as TSV has it.
"""

import re

from flaredb.model.keys import decode_memcomparable, format_key

MARKS = ("b'", 'b"', "hex:", "b64:")
"""Prefixes with a meaning. A text that starts with one must be shown as a bytes literal."""

SHOWN_BYTES_MAX = 128
"""A sentence has at most so much of a key."""

_TABLE = b"\x02table\x00"
_DESCRIPTION = r"""^raw b?['"]|(?:^|: | of |^after )table (?:['"]|\.\.\.$)"""


def readable_key(key: bytes, *, alone: bool = False, bound: bool = False) -> str:
    """A key for people, on one line and without control characters. That of a table is its name and values.

    ``alone``: for a cell or a label. Otherwise it is for a sentence, so it is shortened, and quoted if it has spaces.
    ``bound``: it is a region's bound. That is an encoded key of the database, or else is marked as raw.
    """
    key, is_raw = bytes(key), False
    if bound:
        try:
            key = decode_memcomparable(key)
        except ValueError:
            is_raw = True
    if not is_raw and (at := key.find(_TABLE)) >= 0:
        from flaredb.model.table_keys import shown_in_table  # here, because it takes milliseconds to load

        if text := shown_in_table(key[at:], alone):
            if not at:
                return text
            view = readable_key(key[:at])
            return f"{view}: {text}" if alone else f"{text} under {view}"
    head = key if alone else key[:SHOWN_BYTES_MAX]
    text = shown_key(head)
    if not text.startswith(MARKS):
        if is_description(text):
            text = format_key(head)
        elif is_raw or (not alone and (" " in text or "," in text or text[0] in "'\"")):
            text = format_key(head) if "'" in text or "\\" in text else f"'{text}'"
    elif bound and not text.endswith(")"):
        from flaredb.model.tuple_notation import format_cut_key

        text = format_cut_key(head) or text
    return "raw " * is_raw + text + "..." * (head != key)


def readable_range(start: bytes, end: bytes, *, bound: bool = False) -> str:
    """[start, end) for a sentence; open ends are -inf and +inf."""
    high = readable_key(end, bound=True) if bound else readable_end(end)
    return f"[{readable_key(start, bound=bound) if start else '-inf'}, {high if end else '+inf'})"


def readable_end(end: bytes) -> str:
    """The end of a range. One that is a key and a NUL is shown as "after" that key, unless the NUL ends a tuple."""
    if end.endswith(b"\x00"):
        text = shown_key(end)
        if text.endswith(", None)") or not shown(end[:-1]).startswith(MARKS):
            return f"after {readable_key(end[:-1])}"
    return readable_key(end)


def is_description(text: str) -> bool:
    """Whether a text looks like what ``readable_key`` makes of a table's key or a raw bound. No command reads those."""
    return " " in text and re.search(_DESCRIPTION, text) is not None


def shown(raw: bytes) -> str:
    """Bytes as text that :func:`flaredb.model.keys.parse_key` reads back, on one line, without control characters."""
    try:
        text = raw.decode()
    except UnicodeDecodeError:
        return format_key(raw)
    if not text.isprintable() or text.strip() != text or not text or text.startswith((*MARKS, "-", "+inf")):
        return format_key(raw)
    return text


def shown_key(key: bytes) -> str:
    """As ``shown``, but a key that looks like a prefix and a tuple is shown as such: b'issues/'+('web', 10)."""
    text = shown(key)
    if not text.startswith(MARKS):
        return format_key(key) if is_description(text) else text
    from flaredb.model.tuple_notation import format_tuple_key  # here, because it takes milliseconds to load

    return format_tuple_key(key) or text
