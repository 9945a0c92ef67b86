"""Splits lines of the shell into words. A bytes literal stays one word with its quotes; other quotes are removed."""

import re

from flaredb.model.keys import LITERAL_KEY, format_key, is_tuple_key
from flaredb.model.notation import shown_key

WORDS_MAX = 1_000_000

_WORD = re.compile(
    rf"""\s*
    (?P<option>--?[a-z][-a-z]*=)?
    (?: (?P<literal>{LITERAL_KEY})
      | '(?P<single>[^']*)'
      | "(?P<double>(?:\\["\\]|[^"])*+|[^"]*+)"
      | (?P<plain>[^\s]+)
    )(?=\s|$)""",
    re.VERBOSE,
)


def words_of(line: str) -> list[str]:
    """Split a line such as: get b'a b' "two words" --prefix='x y'.

    Errors: ValueError for an unclosed quote, and for more than WORDS_MAX words.
    """
    words: list[str] = []
    position, line = 0, line.rstrip()
    while position < len(line):
        if len(words) == WORDS_MAX:
            raise ValueError(f"a line can have at most {WORDS_MAX:,} words")
        found = _WORD.match(line, position)
        assert found is not None
        plain = found["plain"]
        if plain is not None and is_tuple_key(plain):
            raise ValueError(f"{plain} begins a tuple that does not end; its last parenthesis comes before a space")
        if plain is not None and plain.startswith(("'", '"', "b'", 'b"')):
            raise ValueError(f"{plain} begins with a quote that does not end; a quote ends before a space")
        if found["double"] is not None:
            text = re.sub(r'\\(["\\])', r"\1", found["double"])
        else:
            text = next(text for text in (found["literal"], found["single"], plain) if text is not None)
        words.append((found["option"] or "") + text)
        position = found.end()
    return words


def word_of(key: bytes) -> str:
    """Write a key as one word of a line."""
    text = shown_key(key)
    return format_key(key) if (" " in text or text[0] in "'\"") and not is_tuple_key(text) else text
