"""The keys of tables as messages show them. Their format is in docs/adr/0070-tables.md."""

from __future__ import annotations

from contextlib import suppress
from decimal import Decimal

from flaredb.tuples import Key, pack, unpack

COMPLEMENT = str.maketrans("0123456789", "9876543210")
"""For the digits of a negative decimal."""


def values_of(packed: bytes) -> Key:
    """The values in a primary key or an entry. An enum is its value. Errors: ValueError."""
    return tuple(_decimal_of(*part) if isinstance(part, tuple) else part for part in unpack(packed))


def shown_key(packed: bytes) -> str:
    """A primary key or the values of an entry, for a message."""
    try:
        return f"({', '.join(repr(each) if isinstance(each, str) else str(each) for each in values_of(packed)):.200})"
    except (TypeError, ValueError, ArithmeticError):
        return f"{packed!r:.200}"


def shown_in_table(key: bytes, at: int) -> str | None:
    """What follows the word "key" in a message, if the key of a table begins at this byte. It may be a bound."""
    for ending in (b"", b"\x00"):  # the bound of startswith ends inside a text
        with suppress(ValueError):
            whole = key[at:].removesuffix(b"\xff") + ending
            match unpack(whole):
                case ("table", str(name), "row", *values):
                    what = shown_key(pack(tuple(values)))
                case ("table", str(name), "index", str(index), int(), *values):
                    what = f"{shown_key(pack(tuple(values)))} in index {index!r}"
                case ("table", str(name), "definition" | "build" | "rewrite" | "drop" | "moved" as kind, *values):
                    what = " ".join(map(repr, [kind, *values[:1]]))
                case _:
                    return None
            return f"{what} of table {name!r}" + (f" under {key[:at]!r:.80}" if at else "")
    return None


def _decimal_of(sign: int, exponent: int, digits: str) -> Decimal:
    if sign < 0:
        return Decimal(f"-0.{digits[:-1].translate(COMPLEMENT)}e{1 - exponent}")
    return Decimal(f"0.{digits}e{exponent + 1}")
