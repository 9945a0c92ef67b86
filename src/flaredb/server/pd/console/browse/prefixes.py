"""Divides keys into prefixes that people recognise: up to a separator, a part of a tuple, or a word."""

import re

from flaredb.client.core.limits import prefix_end
from flaredb.model.keys import format_key, is_tuple_key, parse_key, shared_bytes
from flaredb.model.notation import shown_key
from flaredb.model.tuple_notation import part_ends

_UP_TO_SEPARATOR = re.compile(rb"[^/:\x00-\x1f]*[/:]")
_WORD = re.compile(rb"[A-Za-z]+|[\xc2-\xf4][\x80-\xbf]{1,3}|.|", re.DOTALL)


def range_of(prefix: str) -> tuple[bytes, bytes]:
    """Start and end of the keys with a prefix in the command line's notation. A tuple matches whole parts.

    Errors: ValueError.
    """
    start = parse_key(prefix)
    return start, start + b"\xff" if is_tuple_key(prefix) and start.endswith(b"\x00") else prefix_end(start)


def name_of(prefix: bytes, key: bytes) -> str:
    """The notation of a prefix of ``key``, such that range_of has that key."""
    return format_key(prefix) if key.startswith(prefix + b"\xff") else shown_key(prefix)


def next_level(key: bytes, parent: bytes, before: bytes) -> tuple[bytes, bool]:
    """The prefix of ``key`` one level below ``parent``, and whether it ends at a separator or a part of a tuple.

    It is long enough to leave out ``before``, the prefix that was listed last.
    """
    known = len(parent)
    ends = [end for end in part_ends(key) if end > known]
    if separated := _UP_TO_SEPARATOR.match(key, known, ends[0] if ends else len(key)):
        ends.insert(0, separated.end())
    word = _WORD.match(key, known)
    assert word is not None
    length, shortest = ends[0] if ends else word.end(), shared_bytes(before, key) + 1
    return key[: max(length, shortest)], bool(ends) and length >= shortest


def common_prefix(first: bytes, last: bytes) -> bytes:
    """What two keys begin with, without half a character of UTF-8."""
    length = shared_bytes(first, last)
    while 0 < length < len(first) and first[length] & 0xC0 == 0x80 and first[length - 1] >= 0x80:
        length -= 1
    return first[:length]
