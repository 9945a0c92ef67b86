"""The keys of tables as people see them. Their format is in docs/design/tables.md#format."""

from decimal import Decimal

from flaredb.tuples import Key, completed, pack, unpack, unpack_leading

COMPLEMENT = str.maketrans("0123456789", "9876543210")
"""For the digits of a negative decimal."""

_KINDS = {"row": "rows", "index": "indexes"} | {
    kind: kind for kind in ("definition", "build", "rewrite", "drop", "moved")
}
"""What can follow a table's name in a key, and how it is shown."""


def values_of(packed: bytes) -> Key:
    """The values in a primary key or an entry. An enum is its value. Errors: ValueError."""
    return tuple(_decimal_of(*part) if isinstance(part, tuple) else part for part in unpack(packed))


def shown_key(packed: bytes) -> str:
    """A primary key or the values of an entry, for a message. Dots follow a value that is incomplete."""
    rest = unpack_leading(packed)[1]
    try:
        texts = [_shown(value) for value in values_of(packed.removesuffix(rest))]
    except TypeError, ValueError, ArithmeticError, AttributeError:
        return f"{packed!r:.200}"
    if rest:
        texts.append("".join(map(_shown, completed(rest))) + "...")
    text = ", ".join(texts)
    return f"({text:.200}{'...' * (len(text) > 200)})"


def table_of(key: bytes) -> str:
    """The name of the table that has this key, under any view's prefix; "" if there is none."""
    match unpack_leading(key[max(key.find(pack(("table",))), 0) :])[0]:
        case ("table", str(name), str(kind), *_) if kind in _KINDS:
            return name
    return ""


def shown_in_table(key: bytes, alone: bool) -> str | None:
    """For ``readable_key``: a key without its view's prefix, which may end anywhere. None if no table has it."""
    parts, rest = unpack_leading(key)
    is_end = rest.endswith(b"\xff") and not unpack_leading(key[:-1])[1]
    if is_end:
        parts, rest = unpack(key[:-1]), b""
    index = ""
    match parts + completed(rest) if len(parts) < 4 and "row" not in parts[2:] else parts:
        case ("table",):
            return "end of " * is_end + "table ..."
        case ("table", str(name)):
            return f"{'end of ' * is_end}table {name!r}{'...' * bool(rest)}"
        case ("table", str(name), "row", *values) if len(parts) > 2:
            what = shown_key(pack(tuple(values)) + rest) if values or rest else "rows"
        case ("table", str(name), "index", str(index_name), *values):
            index = f"index {index_name!r}{'...' * (len(parts) < 4)}"
            has_values = len(values) > 1 or (values and rest)  # the first is the version of the index
            what = shown_key(pack(tuple(values[1:])) + rest) if has_values else "entries"
        case ("table", str(name), str(kind), *values) if kind in _KINDS:
            what = " ".join([_KINDS[kind], *map(repr, values[:1])])
        case ("table", str(name), str(cut)) if rest and any(kind.startswith(cut) for kind in _KINDS):
            what = next(text for kind, text in _KINDS.items() if kind.startswith(cut))
        case _:
            return None
    what = "end of " * is_end + what
    if alone:
        return " ".join(filter(None, (f"table {name!r}", index, what)))
    return f"{what}{index and f' in {index}'} of table {name!r}"


def _shown(value: object) -> str:
    return repr(value) if isinstance(value, str) else str(value)


def _decimal_of(sign: int, exponent: int, digits: str) -> Decimal:
    if sign < 0:
        return Decimal(f"-0.{digits[:-1].translate(COMPLEMENT)}e{1 - exponent}")
    return Decimal(f"0.{digits}e{exponent + 1}")
