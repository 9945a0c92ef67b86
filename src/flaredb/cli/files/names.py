"""The columns that files reserve, how headings are matched, and the escape for cells that would be misread."""

import contextlib
import json
from collections.abc import Collection

from flaredb.cli.files.exact_json import printable

KIND = "flaredb_kind"
EXPIRES = "flaredb_expires"
"""These have the product's name, because many files have a "kind"."""

PLAIN, TXN = "plain", "txn"
"""The values of KIND: raw data, and the database."""

FIELDS = frozenset(("key", "value", "key_hex", "value_hex", KIND, EXPIRES))
"""The columns of a file of pairs."""

ESCAPED = 'escaped:"'


class Escaped(str):
    """The text of a cell that is escaped in the file. An empty one is text, where an empty cell may mean None."""

    __slots__ = ()


class QuotedEmpty(str):
    """The cell "" in a csv whose headings have no quotes. Some programs tell empty text from null in that way."""

    __slots__ = ()


def escaped(text: str) -> str:
    """A cell of a file of objects that stands for ``text``, and is neither a formula nor a heading."""
    return ESCAPED + printable(text)[1:].replace(";", r"\u003b")


def unescaped(cell: str) -> str:
    """The reverse of :func:`escaped`; other cells stay as they are."""
    if cell.startswith(ESCAPED):
        with contextlib.suppress(ValueError):
            return Escaped(json.loads(cell[len(ESCAPED) - 1 :]))
    return cell


def folded(cell: str) -> str:
    """A cell as it is compared with headings. After a byte order mark, csv leaves the quotes in."""
    return (cell[1:].strip('"') if cell.startswith("\ufeff") else cell).strip().lower()


def columns_named(wanted: str, names: Collection[str]) -> list[str]:
    """The name that is exactly ``wanted``; or else all that differ from it only in case and surrounding spaces."""
    for name in (wanted, wanted.strip()):
        if name in names:
            return [name]
    loosely = wanted.strip().casefold()
    return [name for name in names if name.strip().casefold() == loosely]


def numbered(at: int) -> str:
    """The name for a column that has none."""
    return f"column{at + 1}"
