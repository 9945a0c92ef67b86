"""What the sources of csv and JSON share: their options, and the one call that makes text of bytes."""

import codecs
import io
import json
import os
import re
from collections.abc import Collection, Generator, Iterator
from dataclasses import dataclass
from functools import partial
from typing import Any, BinaryIO, Protocol, TextIO

from flaredb.cli.files.flaws import BadLine, Notes
from flaredb.client.tables.pipeline import Batch
from flaredb.model.limits import MIB
from flaredb.model.text_files import marked_encoding

LINE_BYTES_MAX = 64 * MIB
"""Maximum length of a line or csv row, more than any pair needs. Longer ones are refused, not read into memory."""

BATCH_ROWS, BATCH_CHARACTERS = 1_024, MIB

_NOT_TEXT = {
    b"PAR1\x15": "Parquet: use `flaredb table import --format parquet`",
    b"PK\x03\x04": "a zip archive or a workbook (xlsx, ods): unpack it, or save the sheet as csv",
    b"\xd0\xcf\x11\xe0": "an Excel workbook: save the sheet as csv",
    b"\x1f\x8b": 'compressed by gzip: unpack it, or pipe it from zcat and import "-"',
    b"\x28\xb5\x2f\xfd": 'compressed by zstd: unpack it, or pipe it from zstdcat and import "-"',
}


class Source(Protocol):
    """The first part of the pipeline."""

    unit: str
    """What the numbers of its rows count."""

    def batches(self, skip: int = 0) -> Iterator[Batch]:
        """The rows whose numbers are above ``skip``, from the start at each call. Errors: BadLine, OSError."""

    def done(self) -> float:
        """The share of the source that has been read."""


@dataclass(frozen=True, slots=True)
class Reading:
    """What the options say about a text file."""

    form: str
    encoding: str | None = None
    delimiter: str | None = None
    key: str | None = None
    """The heading of a column of the key; "" if none is known, and None in a file of pairs."""

    header_line: int = 0
    columns: list[str] | None = None
    """The names for a file that has no header row; if empty, its columns are numbered."""

    skip: int = 0
    is_plain: bool = False
    has_quotes: bool = True
    pads_rows: bool = False
    nulls: Collection[str] = ()


class _Cursor(io.RawIOBase):
    """Reads a file from a position of its own, so that one reading may begin while another is under way."""

    def __init__(self, file: BinaryIO, at: int) -> None:
        self._file, self._at = file, at

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: Any) -> int:
        self._file.seek(self._at)
        data = self._file.read(len(buffer))
        buffer[: len(data)] = data
        self._at += len(data)
        return len(data)


class TextFile:
    """A file that can seek, as text."""

    unit = "line"

    def __init__(self, file: BinaryIO, reading: Reading, notes: Notes) -> None:
        """Errors: BadLine."""
        self._file, self._reading, self._notes = file, reading, notes
        self._start = file.tell()
        start, self._end = file.read(8), file.seek(0, os.SEEK_END)
        for magic, what in _NOT_TEXT.items():
            if start.startswith(magic):
                raise BadLine(0, f"this file is {what}")
        self._encoding = reading.encoding or json.detect_encoding(start)
        if (marked := marked_encoding(start)[0]) and not marked.startswith(
            codecs.lookup(self._encoding).name.removesuffix("-sig")
        ):
            raise BadLine(0, f"the byte order mark says {marked}, not {self._encoding}: leave --encoding out")
        self.lines_read = 0
        self.unended_line = 0
        """The number of the last line, once it has been read, if it has no line end."""

    def done(self) -> float:
        """See Source."""
        return self._file.tell() / max(self._end, 1)

    def _text(self, newline: str = "") -> TextIO:
        return io.TextIOWrapper(io.BufferedReader(_Cursor(self._file, self._start)), self._encoding, newline=newline)

    def _lines(self, newline: str = "") -> Generator[str]:
        """With their ends. Errors: BadLine."""
        number = 0
        with self._text(newline) as text:
            try:
                for number, line in enumerate(iter(partial(text.readline, LINE_BYTES_MAX), ""), 1):
                    if len(line) == LINE_BYTES_MAX:
                        raise BadLine(number, f"longer than {LINE_BYTES_MAX:,} characters")
                    if line[-1] not in "\r\n":
                        self.unended_line = number
                    yield line if number > 1 else line.removeprefix("\ufeff")
            except UnicodeError as error:
                raise self._undecodable(error, number + 1) from None
        self.lines_read = number

    def _undecodable(self, error: UnicodeError, line: int) -> BadLine:
        """``line``: the one in which the decoder has begun, or 0."""
        if line and isinstance(error, UnicodeDecodeError):
            line += len(re.findall("\r\n?|\n", error.object[: error.start].decode(error.encoding, "replace")))
        advice = "save the file as UTF-8, or name its encoding, such as --encoding cp1252"
        return BadLine(line, f"this is not valid {self._encoding.upper().removesuffix('-SIG')}: {advice}")
