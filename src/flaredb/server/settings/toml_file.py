"""Reads, merges and writes TOML files. Imports little, because commands that only start processes use it too."""

import json
import re
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from flaredb.model.errors import ConfigError
from flaredb.model.text_files import marked_encoding

FILE_BYTES_MAX = 16 * 1024 * 1024
NESTING_MAX = 32

_LONG_KEY = re.compile(
    rf"""^[ \t\[]*+(?:(?:[\w-]++|"[^"\n]*+"|'[^'\n]*+')[ \t]*+\.[ \t]*+){{{NESTING_MAX}}}""", re.MULTILINE
)
"""A dotted key that is too deep. tomllib would need time and memory by the square of its length."""


def read_toml(path: Path) -> dict[str, Any]:
    """Read the tables of a file in UTF-8, or in the encoding that its byte order mark names.

    Errors: ConfigError for a file that cannot be read or is not TOML; the message names the file and the line.
    """
    import tomllib  # here, because the servers of a directory read no file

    text = _read_text(path)
    try:
        tables = None if _LONG_KEY.search(text) else tomllib.loads(text)
    except RecursionError:
        tables = None
    except ValueError as error:
        raise ConfigError(f"{path} is not valid TOML: {error}{_cause(text, str(error))}") from error
    if tables is None or _is_deeper(tables, NESTING_MAX):
        raise ConfigError(f"{path} has tables or arrays nested more than {NESTING_MAX} deep")
    return tables


def _read_text(path: Path) -> str:
    try:
        with path.open("rb") as file:
            data = file.read(FILE_BYTES_MAX + 1)
    except OSError as error:
        raise ConfigError(f"cannot read the configuration file {path}: {error.strerror}") from error
    if len(data) > FILE_BYTES_MAX:
        raise ConfigError(f"{path} is too large for a configuration file: the limit is {FILE_BYTES_MAX:,} bytes")
    encoding, mark_bytes = marked_encoding(data)
    try:
        text = data[mark_bytes:].decode(encoding or "utf-8")
    except UnicodeDecodeError as error:
        line = error.object.count(b"\n", 0, error.start) + 1
        reason = f"line {line} is not in {error.encoding.upper()}; save the file as UTF-8"
        raise ConfigError(f"{path} is not valid TOML: {reason}") from error
    return text.replace("\r\n", "\n").replace("\r", "\n")


def _is_deeper(value: Any, depth: int) -> bool:
    if not isinstance(value, dict | list):
        return False
    return not depth or any(
        _is_deeper(item, depth - 1) for item in (value.values() if isinstance(value, dict) else value)
    )


def _cause(text: str, message: str) -> str:
    """What an editor or a copy from a web page has left at the place of tomllib's ``message``; "" if unknown."""
    import unicodedata

    if "\0" in text[:4]:
        return "; it looks like UTF-16: save the file as UTF-8"
    place = re.search(r"at line (\d+), column (\d+)", message)
    if place is None:
        return ""
    line = text.split("\n")[int(place[1]) - 1]
    letter = line[int(place[2]) - 1 :][:1]
    if not letter.isascii():
        name = "byte order mark" if letter == "\ufeff" else unicodedata.name(letter, "character").lower()
        return f"; remove the {name} (U+{ord(letter):04X}) there, or type it as plain ASCII"
    if line.startswith("```"):
        return "; remove the Markdown code fence"
    if "\\" in line:
        return "; put a text with backslashes in single quotes"
    if message.startswith(("Invalid value", "Expected newline")) and "=" in line:
        return '; write texts, sizes and times in quotes ("10s"), true and false in lower case, and numbers as 1.5'
    return ""


def dump_toml(tables: Mapping[str, Any], prefix: str = "") -> str:
    """Write nested tables of strings, numbers, booleans and lists of strings as TOML."""
    lines = [f"{_quote(key)} = {json.dumps(value)}\n" for key, value in tables.items() if not isinstance(value, dict)]
    for key, value in tables.items():
        if isinstance(value, dict):
            path = f"{prefix}{_quote(key)}"
            lines.append(f"\n[{path}]\n{dump_toml(value, path + '.')}")
    return "".join(lines)


def merge(base: Mapping[str, Any], over: Mapping[str, Any]) -> dict[str, Any]:
    """Merge two nested tables into a new one. ``over`` wins key by key."""
    merged = dict(base)
    for key, value in over.items():
        below = merged.get(key)
        merged[key] = merge(below, value) if isinstance(below, Mapping) and isinstance(value, Mapping) else value
    return merged


def _quote(key: str) -> str:
    plain = key and all(letter.isascii() and (letter.isalnum() or letter in "-_") for letter in key)
    return key if plain else json.dumps(key)
