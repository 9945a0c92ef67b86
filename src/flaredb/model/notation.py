"""Shows keys and values to people: as plain text if that reads back as the same bytes, otherwise as a bytes literal."""

from __future__ import annotations

from flaredb.model.keys import format_key

MARKS = ("b'", 'b"', "hex:", "b64:")
"""Prefixes with a meaning. A text that starts with one must be shown as a bytes literal."""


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
        return text
    from flaredb.tuple_notation import format_tuple_key  # here, because it takes milliseconds to load

    return format_tuple_key(key) or text
