"""Runs the pipeline of client/tables/pipeline.py for a command, and reports its progress, flaws and result."""

import asyncio
import csv
import os
import shutil
import sys
import tempfile
from collections.abc import Awaitable, Callable
from contextlib import ExitStack, closing
from typing import Any, BinaryIO

import click

from flaredb.cli.exits import EXIT_FAILURE
from flaredb.cli.files.csv_header import HEAD_LINES
from flaredb.cli.files.csv_source import CsvSource
from flaredb.cli.files.flaws import DOUBTS, BadLine, Notes
from flaredb.cli.files.json_source import JsonSource
from flaredb.cli.files.text import Reading, Source
from flaredb.cli.files.writing import Entry, Writing
from flaredb.cli.grammar import CommonCommand, Session
from flaredb.cli.guard import with_timeout_option
from flaredb.cli.kv.calls import CliCall, check_may_read_stdin
from flaredb.cli.kv.formats import format_of
from flaredb.cli.kv.progress import Progress
from flaredb.cli.terminal import echo
from flaredb.client.core.errors import TableError
from flaredb.client.core.limits import ClientOptions
from flaredb.client.tables.pipeline import Batch, Spool
from flaredb.model.errors import FlareDBError

BATCH_PAIRS = 1_024
BATCH_BYTES = 512 * 1024
"""A batch is written in one call or transaction."""

_DELIMITER_NAMES = {"tab": "\t", "\\t": "\t", "comma": ",", "semicolon": ";", "space": " "}
_FORMS = {".jsonl": "jsonl", ".ndjson": "jsonl", ".json": "jsonl", ".tsv": "tsv"}


class ImportCommand(CommonCommand):
    """Notices --key, the common option for TLS, where --key-column is meant."""

    def invoke(self, context: click.Context) -> Any:
        """Run the command as click does."""
        key = context.ensure_object(Session).certificates.get("key")
        if key and (not os.path.exists(key) or os.path.isdir(key)):
            context.fail(
                f'--key names a private key for TLS, and there is no file "{key}": did you mean --key-column {key}?'
            )
        return super().invoke(context)


def _delimiter(_context: click.Context, _option: click.Parameter, text: str | None) -> str | None:
    mark = text and _DELIMITER_NAMES.get(text.lower(), text)
    if mark is not None and (len(mark) != 1 or mark in '"\r\n'):
        raise click.BadParameter("write one character other than a quote or line end, such as ';', or tab")
    return mark


def _encoding(_context: click.Context, _option: click.Parameter, name: str | None) -> str | None:
    try:
        b"text".decode("utf-8" if name is None else name, "replace")
    except LookupError, ValueError:
        raise click.BadParameter(f'"{name}" is unknown: write one such as utf-8, utf-16-le or cp1252') from None
    return name


def file_options[F: Callable[..., Any]](command: F) -> F:
    """Decorator for the options that both imports have."""
    option, lines = click.option, click.IntRange(1, HEAD_LINES)
    for each in (
        option("--no-quotes", is_flag=True, help="quotes in the csv are text, as in the output of `kv scan`"),
        option("--encoding", callback=_encoding, metavar="NAME", help="such as cp1252  [default: Unicode]"),
        option(
            "--delimiter", callback=_delimiter, metavar="CHAR", help="such as ';' or tab  [default: by the first row]"
        ),
        option("--short-rows", is_flag=True, help="rows of the csv may end early; their other cells are empty"),
        option("--columns", metavar="A,B,...", help="the csv has no header row, and these are its columns"),
        option("--no-header", is_flag=True, help="the csv has no header row"),
        option("--header-line", type=lines, metavar="N", help="the csv's header row; lines above it are left out"),
        option("--ignore-column", "ignored", metavar="NAME", multiple=True, help="leave this column out; repeatable"),
        option("--allow", type=click.Choice(DOUBTS), multiple=True, help="accept a doubt that an error has named"),
        option("--last-wins", is_flag=True, help="a key may occur again, and its lines take effect in their order"),
        option("--if-absent", is_flag=True, help="write only the keys that have no value now"),
        option("--skip", type=click.IntRange(min=0), default=0, metavar="N", help="skip the data in the first N lines"),
    ):
        command = each(command)
    return command


def chosen_format(name: str, form: str | None, delimiter: str | None) -> str:
    """The format to read a text file in, by its name and the options. Errors: ValueError."""
    form = form or _FORMS.get(os.path.splitext(name)[1].lower()) or (delimiter and "csv")
    return "jsonl" if name == "-" and not form else format_of(name, form)


class Import:
    """One run. ``given``: the values of ``file_options``."""

    spool: Spool[Entry]

    def __init__(self, call: CliCall, name: str, form: str, given: dict[str, Any], noun: str, is_dry: bool) -> None:
        """Errors: UsageError."""
        if name == "-":
            check_may_read_stdin(call.session)
        for option in ("delimiter", "no_header", "header_line", "columns", "short_rows"):
            if given[option] and form not in ("csv", "tsv"):
                advice = "leave it out" + ", or add --format csv" * (form == "jsonl")
                raise click.UsageError(f"--{option.replace('_', '-')} is for csv, not {form}: {advice}")
        if given["header_line"] and (given["no_header"] or given["columns"]):
            raise click.UsageError(
                "--no-header and --columns are for a file without a header row: leave --header-line out"
            )
        self._call, self._name, self._form, self._given, self._noun, self._is_dry = (
            call,
            name,
            form,
            given,
            noun,
            is_dry,
        )
        self.notes, self.stack = Notes(given["allow"]), ExitStack()
        self.source: Source | None = None

    def file(self) -> BinaryIO:
        """Open the file. A pipe is copied, because a source may be read twice. Errors: OSError."""
        file = sys.stdin.buffer if self._name == "-" else self.stack.enter_context(open(self._name, "rb"))  # noqa: SIM115
        if not file.seekable():
            pipe, file = file, self.stack.enter_context(tempfile.TemporaryFile())  # noqa: SIM115
            shutil.copyfileobj(pipe, file)
            file.seek(0)
        return file

    def text_source(self, key: str | None, nulls: tuple[str, ...] = ()) -> CsvSource | JsonSource:
        """``key``: as in Reading. Errors: BadLine, OSError."""
        given = self._given
        columns = [name.strip() for row in csv.reader((given["columns"] or "").splitlines()) for name in row]
        reading = Reading(
            self._form,
            given["encoding"],
            given["delimiter"],
            key,
            given["header_line"] or 0,
            columns if columns or given["no_header"] else None,
            given["skip"],
            given["plain"],
            not given["no_quotes"],
            given["short_rows"],
            nulls,
        )
        return (JsonSource if self._form == "jsonl" else CsvSource)(self.file(), reading, self.notes)

    async def convert(self, source: Source, entries_of: Callable[[Batch], Awaitable[list[Entry]]]) -> None:
        """Put the whole source into the spool. Errors: BadLine, OSError."""
        self.source = source
        with Progress("checked", self._noun, 1_000) as progress:
            for batch in source.batches(self._given["skip"]):
                self._keep(await entries_of(batch), source.unit)
                progress.tell(self.spool.rows, int(source.done() * 1_000))
                await asyncio.sleep(0)  # for Ctrl-C, and the client's connections

    def _keep(self, entries: list[Entry], unit: str) -> None:
        if refused := self.spool.add(entries, [(entry.key, len(entry.value)) for entry in entries]):
            raise BadLine(entries[refused[0]].line, str(refused[1]))
        if not self._given["last_wins"]:
            if taken := self.spool.claim([(entry.key + entry.kind.encode(), entry.line) for entry in entries]):
                keep = "to keep both, the key needs a further --key-column, or --line-column; " * (self._noun == "row")
                advice = f"{keep}to let the {unit}s take effect in their order, add --last-wins"
                raise BadLine(entries[taken[0]].line, f"{unit} {taken[1]:,} has the same key: {advice}")

    async def run(self, prepare: Callable[[], Awaitable[Writing]]) -> int | None:
        """``prepare`` chooses the parts, calls ``convert``, and returns the writer. Returns the exit status."""
        what, writing = "standard input" if self._name == "-" else self._name, None
        self.spool = self.stack.enter_context(closing(Spool[Entry](BATCH_PAIRS, BATCH_BYTES, ClientOptions())))
        whole = Progress("read" if self._is_dry else "imported", self._noun)
        try:
            writing = await prepare()
            await writing.write(self.spool, "read" if self._is_dry else "imported", self._noun)
        except (FlareDBError, OSError) as error:
            if writing is None and (isinstance(error, ConnectionError) or getattr(error, "filename", None)):
                raise  # the cluster or the file is not there
            self._tell_failure(what, error, writing)
            return EXIT_FAILURE
        except asyncio.CancelledError:
            self._tell_reached(writing, 0)
            raise
        finally:
            self.stack.close()
            for note in self.notes.described(self._unit):
                _tell(what + note)
            for warning in writing.warnings(self._noun) if writing else ():
                _tell(warning)
        result = {f"{self._noun}s": writing.written, "lines": getattr(self.source, "lines_read", 0)}
        summary = whole.summary(writing.written) + writing.summary()
        self._call.session.show(result | {"seconds": round(whole.took_s, 3)}, summary)
        return None

    @property
    def _unit(self) -> str:
        return self.source.unit if self.source else "line"

    def _tell_failure(self, what: str, error: Exception, writing: Writing | None) -> None:
        line = error.line if isinstance(error, BadLine) else 0
        reason = error.described(self._unit) if isinstance(error, BadLine) else f": {with_timeout_option(error)}"
        if writing is not None:
            _tell(what + reason)
            if isinstance(error.__cause__, TableError):  # no line is at fault, and the earlier rows may be gone
                _tell("once the table is as it should be, import the whole file again")
            else:
                self._tell_reached(writing, line)
            return
        _tell(f"{what}{reason}; nothing was written")
        if line and line == getattr(self.source, "unended_line", 0):
            _tell("the last line has no line end, so the file may be cut off, and its last value incomplete")

    def _tell_reached(self, writing: Writing | None, refused: int) -> None:
        """Say how to go on. ``refused``: the line that a table has refused, or 0."""
        if writing is None or self._is_dry:
            _tell("nothing was written")
            return
        at, unit = writing.line_done, self._unit
        none = "nothing was written" if refused else "no write was confirmed"
        done = f"every {self._noun} up to {unit} {at:,} is written" if at > self._given["skip"] else none
        how = f"go on with --skip {at}" if at else "import it again"
        if refused:
            how = f"correct the file and {how}, or leave out {unit} {refused:,} with --skip {refused}"
        _tell(f"{done}; {how}")


def _tell(sentence: str) -> None:
    echo(f"flaredb: {sentence}", err=True)
