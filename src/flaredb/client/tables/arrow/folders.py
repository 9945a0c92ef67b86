"""Finds the files of a folder of Parquet, with the columns that Hive's partitioning keeps in their paths.

pyarrow's datasets would take the columns of the first file for all, and read the postcode 01067 in a path as 1067.
"""

from __future__ import annotations

import os
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple
from urllib.parse import unquote

from flaredb.client.tables.exact_values import PathText

_NULL = "__HIVE_DEFAULT_PARTITION__"


class Part(NamedTuple):
    """One file."""

    path: Path
    partition: dict[str, PathText | None]
    """The values that all its rows have, from folders such as year=2024."""


def parts_of(path: str | os.PathLike[str]) -> list[Part]:
    """A file, or the files below a folder in the order of their names. Errors: OSError, ValueError."""
    if not os.path.isdir(path):
        return [Part(Path(path), {})]
    if not (parts := list(_below(Path(path), {}))):
        raise ValueError(f"the folder {os.fspath(path)} has no Parquet files")
    return parts


def _below(folder: Path, partition: dict[str, PathText | None]) -> Iterator[Part]:
    """Writers begin the names of their own notes, and of unfinished files, with a dot or an underscore."""
    paths = sorted(folder.iterdir())
    if any(path.name in ("_delta_log", ".hoodie") for path in paths):
        raise ValueError(f"{folder} is a table of Delta Lake or Hudi, whose files also hold deleted rows: export it")
    for path in paths:
        name, has_value, value = path.name.partition("=")
        if name.startswith(".") or (name.startswith("_") and not has_value):
            continue
        if not path.is_dir():
            yield Part(path, partition)
        elif has_value:
            text = None if value == _NULL else PathText(unquote(value, errors="surrogateescape"))
            yield from _below(path, partition | {unquote(name): text})
        else:
            yield from _below(path, partition)
