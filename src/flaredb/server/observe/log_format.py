"""The unified log format of TiKV and PD: one record, one line, as text or as JSON.

    [2026/11/23 10:00:00.123 +00:00] [INFO] [node.py:125] ["store is serving"] [store_id=1] [address=127.0.0.1:20160]

A value with a space, quote, equals sign, bracket or control character is written as a JSON string, so that lines can be
parsed. The message is always quoted. Keys are Python bytes literals.
"""

import json
import logging
import re
import time
import traceback
from collections.abc import Mapping
from typing import Any, Literal

from flaredb.model.keys import format_key

LINE_CHARACTERS_MAX = 16 * 1024
"""Longer lines are cut, so that one record cannot fill the queue of the log."""

TRACE = 5
LEVEL_NAMES = {
    TRACE: "TRACE",
    logging.DEBUG: "DEBUG",
    logging.INFO: "INFO",
    logging.WARNING: "WARN",
    logging.ERROR: "ERROR",
    logging.CRITICAL: "FATAL",
}

_CUT_MARK = "...(cut)"
_needs_quotes = re.compile(r'[\x00-\x20"=\[\]\x7f-\x9f\u2028\u2029]').search


Redaction = Literal["on", "off", "marker"]
"""How keys and values of users are logged: as "?", as they are, or between ‹ and ›, for tools that remove them."""


def format_value(value: Any, redaction: Redaction = "off") -> str:
    """Format a value without quotes. Bytes, which are users' data, become bytes literals."""
    if isinstance(value, str):
        return value
    if isinstance(value, bytes | bytearray | memoryview):
        return "?" if redaction == "on" else _marked(format_key(bytes(value)), redaction)
    if value is None or isinstance(value, bool):
        return str(value).lower()
    if isinstance(value, float):
        return f"{value:.6g}"
    if isinstance(value, list | tuple):
        return "[" + ", ".join(format_value(item, redaction) for item in value) + "]"
    return str(value)


def _marked(text: str, redaction: Redaction) -> str:
    return f"‹{text}›" if redaction == "marker" else text


def quote_if_needed(text: str) -> str:
    """Return ``text`` unchanged, or as a JSON string if it is empty or has special characters."""
    return quote(text) if not text or _needs_quotes(text) else text


def quote(text: str) -> str:
    """Return ``text`` as a JSON string. Non-ASCII letters stay readable; invisible characters are escaped."""
    quoted = json.dumps(text, ensure_ascii=False)
    return _needs_escape.sub(lambda match: f"\\u{ord(match[0]):04x}", quoted)


_needs_escape = re.compile(r"[\x7f-\x9f\u2028\u2029\ud800-\udfff]")


class _Formatter(logging.Formatter):
    def __init__(self, redaction: Redaction = "off") -> None:
        super().__init__()
        self._redaction: Redaction = redaction


class TextFormatter(_Formatter):
    """Lines as TiKV and PD write them."""

    def format(self, record: logging.LogRecord) -> str:
        """One line without its end."""
        parts = [
            f"[{_timestamp(record.created)}] [{level_name(record.levelno)}] "
            f"[{record.filename}:{record.lineno}] [{quote(record.getMessage())}]"
        ]
        parts += [
            f"[{quote_if_needed(name)}={quote_if_needed(format_value(value, self._redaction))}]"
            for name, value in _fields(record).items()
        ]
        line = " ".join(parts)
        return line if len(line) <= LINE_CHARACTERS_MAX else line[: LINE_CHARACTERS_MAX - len(_CUT_MARK)] + _CUT_MARK


class JsonFormatter(_Formatter):
    """One JSON object per line, with TiKV's field names. Numbers and booleans keep their type."""

    def format(self, record: logging.LogRecord) -> str:
        """One line without its end."""
        facts: dict[str, Any] = {
            "time": _timestamp(record.created),
            "level": level_name(record.levelno),
            "caller": f"{record.filename}:{record.lineno}",
            "message": _cut(record.getMessage()),
        }
        room = LINE_CHARACTERS_MAX - len(facts["message"])
        for name, value in _fields(record).items():
            plain = value if isinstance(value, bool | int | None) else _cut(format_value(value, self._redaction), room)
            room -= len(plain) if isinstance(plain, str) else 0
            facts.setdefault(name, plain)
        return json.dumps(facts)


def level_name(level: int) -> str:
    """Return TiKV's name of a level. A number between two levels gets the lower one's name."""
    names = [name for number, name in LEVEL_NAMES.items() if number <= level]
    return names[-1] if names else "TRACE"


def _fields(record: logging.LogRecord) -> dict[str, Any]:
    given: Mapping[str, Any] = getattr(record, "fields", {})
    fields = dict(given)
    if record.exc_info and record.exc_info[0] is not None:
        fields.setdefault("error", f"{record.exc_info[0].__name__}: {record.exc_info[1]}")
        fields["stack"] = "".join(traceback.format_exception(*record.exc_info))
    return fields


def _cut(text: str, room: int = LINE_CHARACTERS_MAX) -> str:
    room = max(room, len(_CUT_MARK))
    return text if len(text) <= room else text[: room - len(_CUT_MARK)] + _CUT_MARK


def _timestamp(created_s: float) -> str:
    """Local time with milliseconds and the offset to UTC."""
    whole_s, milliseconds = divmod(int(created_s * 1000), 1000)
    local = time.localtime(whole_s)
    sign = "-" if local.tm_gmtoff < 0 else "+"
    hours, minutes = divmod(abs(local.tm_gmtoff) // 60, 60)
    return f"{time.strftime('%Y/%m/%d %H:%M:%S', local)}.{milliseconds:03} {sign}{hours:02}:{minutes:02}"
