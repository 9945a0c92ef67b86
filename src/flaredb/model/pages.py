"""Responses that are limited in bytes (docs/design/clients.md#scans).

A read with ``page_bytes`` may end once the keys and values that it returns have that size. Such a page is *full*, like
one with as many rows as its limit, and its client asks for what follows the last row. No mark in the response says so,
and the client need not know whether the store has observed the limit.
"""

from bisect import bisect_left
from collections.abc import Iterable
from itertools import accumulate
from typing import Any


def size_of_rows(rows: Iterable[tuple[bytes, Any]]) -> int:
    """The bytes that count for a page. Keys that have an error in place of a value do not."""
    size_bytes = 0
    for key, value in rows:
        try:  # noqa: SIM105 (unlike suppress or a test of the type, it costs nothing)
            size_bytes += len(key) + len(value)
        except TypeError:
            pass
    return size_bytes


def has_only_values(rows: Iterable[tuple[bytes, object]]) -> bool:
    """True if no key has an error in place of a value."""
    for _, value in rows:  # noqa: SIM110 (a generator takes twice as long)
        if type(value) is not bytes:
            return False
    return True


def rows_in_page(rows: Iterable[tuple[bytes, object]], page_bytes: int) -> int:
    """How many of the first rows make a full page. Pre: all of them do."""
    sizes = [len(key) + len(value) if type(value) is bytes else 0 for key, value in rows]
    return bisect_left([*accumulate(sizes)], page_bytes) + 1
