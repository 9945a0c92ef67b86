"""The tour's data: the names of all Unicode characters, from the standard library."""

from __future__ import annotations

import sys
import unicodedata

# Left out: these hundred thousand names are generated, from numbers (ideographs) or from sounds (Hangul).
_COMPUTED_NAMES = ("CJK UNIFIED IDEOGRAPH-", "HANGUL SYLLABLE ")


def unicode_names() -> dict[bytes, bytes]:
    """About 34,000 pairs of name and character (UTF-8), sorted by name."""
    named = ((unicodedata.name(character, ""), character) for character in map(chr, range(sys.maxunicode + 1)))
    kept = [(name, character) for name, character in named if name and not name.startswith(_COMPUTED_NAMES)]
    return {name.encode(): character.encode() for name, character in sorted(kept)}


def other_value(value: bytes) -> bytes:
    """A new value for a key, different from the first one: "é U+00E9"."""
    return value + b" U+%04X" % ord(value.decode())
