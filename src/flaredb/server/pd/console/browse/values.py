"""Turns a value into what the browser shows: a short preview, or one part of it as text, JSON or hex."""

import json
import re
from itertools import groupby
from typing import Any

from flaredb.model.keys import format_key

PREVIEW_BYTES = 160
PART_BYTES = 16 * 1024
JSON_BYTES_MAX = 256 * 1024
JSON_DEPTH_MAX = 64

_TOKEN = re.compile(r'"(?:[^"\\]|\\.)*"|[{\[]\s*[}\]]|[{}\[\],:]|[^\s{}\[\],:]+')
_LINE_BYTES = 16


def preview(value: bytes) -> str:
    """The beginning of a value on one line: as text if it opens as text, and otherwise as a bytes literal."""
    if value.strip() and _is_text(value):
        return cell(value[: _character_start(value, PART_BYTES)].decode())
    return format_key(value[:PREVIEW_BYTES]) + "…" * (len(value) > PREVIEW_BYTES)


def cell(text: str) -> str:
    """The beginning of a text, on one line and with escapes for what cannot be seen."""
    head = "".join(letter if letter.isprintable() else _escape(letter) for letter in text[:PREVIEW_BYTES])
    return head + "…" * (len(text) > PREVIEW_BYTES)


def part_of(value: bytes, form: str, part: int) -> dict[str, Any]:
    """One part of a value as "text", "json" or "hex"; "" chooses. A part beyond the end stands for the last one.

    ``pieces`` alternate between the value's own text and escapes, which stand for what cannot be shown.
    """
    as_json = _indented(value) if form in ("", "json") else None
    note = ""
    if form == "json" and as_json is None:
        note = (
            f"Shown as text: this is not JSON, or is larger than {JSON_BYTES_MAX // 1024} KiB, "
            f"or is nested more than {JSON_DEPTH_MAX} levels deep."
        )
        form = "text"
    form = form or ("json" if as_json is not None else "text" if _is_text(value) else "hex")
    whole = value if as_json is None else as_json
    parts = max(1, -(-len(whole) // PART_BYTES))
    part = min(part, parts - 1)
    start, end = part * PART_BYTES, (part + 1) * PART_BYTES
    if form == "hex":
        pieces = [_hex_dump(whole[start:end], start)]
    else:
        pieces = _escaped(whole[start and _character_start(whole, start) : _character_start(whole, end)])
    return {"form": form, "note": note, "part": part, "parts": parts, "pieces": pieces}


def _character_start(data: bytes, at: int) -> int:
    """The first position from ``at`` on that is not inside a character of UTF-8."""
    return next((start for start in range(at, min(at + 3, len(data))) if data[start] & 0xC0 != 0x80), at + 3)


def _is_text(value: bytes) -> bool:
    try:
        return "\0" not in value[: _character_start(value, PART_BYTES)].decode()
    except UnicodeDecodeError:
        return False


def _escaped(data: bytes) -> list[str]:
    pieces: list[str] = []
    text = data.decode(errors="surrogateescape")
    for is_plain, run in groupby(text, lambda character: character.isprintable() or character in "\n\t"):
        if not is_plain and not pieces:
            pieces.append("")
        pieces.append("".join(map(str if is_plain else _escape, run)))
    return pieces


def _escape(character: str) -> str:
    code = ord(character)
    if 0xDC80 <= code <= 0xDCFF:  # a byte that is not UTF-8
        return f"\\x{code - 0xDC00:02x}"
    return f"\\u{code:04x}" if 0x80 <= code <= 0xFF else ascii(character)[1:-1]


def _hex_dump(data: bytes, offset: int) -> str:
    lines = []
    for at in range(0, len(data), _LINE_BYTES):
        line = data[at : at + _LINE_BYTES]
        letters = "".join(chr(byte) if 0x20 <= byte < 0x7F else "." for byte in line)
        lines.append(f"{offset + at:06x}  {line.hex(' '):{3 * _LINE_BYTES}} {letters}")
    return "\n".join(lines)


def _indented(value: bytes) -> bytes | None:
    """JSON with new white space and nothing else changed, so numbers keep all digits. None if it is not shown so."""
    if len(value) > JSON_BYTES_MAX:
        return None
    try:
        text = value.decode()
        json.loads(text, parse_int=str, parse_float=str)
    except ValueError, RecursionError:
        return None
    pieces, depth = [], 0
    for token in _TOKEN.findall(text):
        depth += (token in ("{", "[")) - (token in ("}", "]"))
        if depth > JSON_DEPTH_MAX:
            return None
        if token in ("{", "[", ","):
            pieces.append(f"{token}\n{'  ' * depth}")
        elif token in ("}", "]"):
            pieces.append(f"\n{'  ' * depth}{token}")
        else:
            pieces.append(": " if token == ":" else token)
    return "".join(pieces).encode()
