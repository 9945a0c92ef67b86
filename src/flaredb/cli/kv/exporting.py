"""``flaredb kv export``: writes the pairs of a range to a file, which gets its name only when it is complete."""

import asyncio
import contextlib
import io
import math
import sys
import time
from collections.abc import AsyncIterator, Iterator
from pathlib import Path
from typing import TextIO

import click

from flaredb.cli.cells import Guard
from flaredb.cli.completion import files as complete_files
from flaredb.cli.files.names import PLAIN, TXN
from flaredb.cli.kv.calls import Bounds, CliCall, data_command, range_options
from flaredb.cli.kv.formats import FORMATS, ObjectWriter, PairWriter, format_of
from flaredb.cli.kv.mistakes import check_data_is_clear
from flaredb.cli.kv.progress import Progress
from flaredb.cli.terminal import echo
from flaredb.security.files import replacing

TELL_EVERY = 1_000
ASKED_PAIRS = 128
ASKED_BYTES = 1024 * 1024
"""Plain scans do not return expiry times. They are asked for key by key, for this much of a scan at once."""

_Pair = tuple[bytes, bytes]
_Timed = tuple[bytes, bytes, int | None]


@data_command("export")
@click.argument("name", metavar="FILE", shell_complete=complete_files)
@range_options
@click.option("--format", "form", type=click.Choice(FORMATS), help="file format  [default: by the file's extension]")
@click.option("--limit", type=click.IntRange(min=1), metavar="N", help="export at most N keys")
@click.option("--hex", "is_hex", is_flag=True, help="write key_hex and value_hex instead of key and value")
@click.option("--objects", "are_objects", is_flag=True, help="values are JSON objects: write their fields as columns")
@click.option("--force", is_flag=True, help="replace FILE if it exists")
@click.option("--keep-formulas", is_flag=True, help="csv for a program, not a spreadsheet: do not escape =, +, - and @")
async def export(
    call: CliCall,
    name: str,
    bounds: Bounds,
    form: str | None,
    limit: int | None,
    is_hex: bool,
    are_objects: bool,
    force: bool,
    keep_formulas: bool,
) -> None:
    """Write the keys and values of a range to a csv or jsonl file, in key order; "-" is standard output.

    `kv import` reads the file back, byte for byte, with the times at which keys expire. FILE appears only when it is
    complete.

    The database is exported from one snapshot. Raw data is read page by page, so it may change during the export.
    """
    chosen = "jsonl" if name == "-" and form is None else format_of(name, form)
    await check_data_is_clear(call, bounds)
    count = times_lost = 0
    guard = Guard(keep_formulas)
    with Progress("exported", "pair") as progress, open_target(name, force) as target:
        kind = TXN if call.uses_database else PLAIN
        writer = ObjectWriter(target, chosen, guard) if are_objects else PairWriter(target, chosen, kind, is_hex, guard)
        async with _timed(call, bounds, limit) as pairs:
            async for key, value, expires_ms in pairs:
                if isinstance(writer, ObjectWriter):
                    writer.write(key, value)
                    times_lost += expires_ms is not None
                else:
                    writer.write(key, value, expires_ms)
                count += 1
                if not count % TELL_EVERY:
                    progress.tell(count)
    summary = progress.summary(count)
    if name == "-":
        echo(f"flaredb: {summary}", err=True)
    else:
        call.session.show({"pairs": count, "seconds": round(progress.took_s, 3)}, summary)
    if times_lost:
        how = "an export without --objects has them"
        echo(f"flaredb: not exported: the times at which {times_lost:,} of the values expire; {how}", err=True)
    if guard.formulas and (are_objects or name == "-"):  # a file of pairs is for import, which reads literals
        echo(f"flaredb: {guard.summary()}", err=True)
    if isinstance(writer, ObjectWriter) and writer.inexact:
        lost = "types, order or spacing" if chosen == "csv" else "spacing or escapes"
        text = f"an import would change the {lost} in {writer.inexact:,} of the objects"
        echo(f"flaredb: {text}; an export without --objects is exact", err=True)


@contextlib.asynccontextmanager
async def _timed(call: CliCall, bounds: Bounds, limit: int | None) -> AsyncIterator[AsyncIterator[_Timed]]:
    """The pairs of a range with their expiry, which only a snapshot's scan returns by itself."""
    if call.uses_database and not call.is_in_transaction:
        async with call.database.snapshot(timeout=call.timeout_s) as snapshot:
            rows = snapshot.scan_with_expiry(**bounds, limit=limit)
            yield ((key, value, None if at_s is None else round(at_s * 1000)) async for key, value, at_s in rows)
        return
    pairs = call.db.scan(**bounds, limit=limit, **call.options)
    may_expire = call.cf in (None, "default")
    yield _with_expiry(call, pairs) if may_expire else ((key, value, None) async for key, value in pairs)


async def _with_expiry(call: CliCall, pairs: AsyncIterator[_Pair]) -> AsyncIterator[_Timed]:
    """Each pair with the Unix time in milliseconds at which it expires. Pairs that are gone by now are left out."""
    batch: list[_Pair] = []
    size_bytes = 0
    async for pair in pairs:
        batch.append(pair)
        size_bytes += len(pair[1])
        if len(batch) == ASKED_PAIRS or size_bytes >= ASKED_BYTES:
            for timed in await _ask_expiry(call, batch):
                yield timed
            batch, size_bytes = [], 0
    for timed in await _ask_expiry(call, batch):
        yield timed


async def _ask_expiry(call: CliCall, pairs: list[_Pair]) -> list[_Timed]:
    async def ask(key: bytes, value: bytes) -> _Timed | None:
        left_s = await call.db.ttl(key, timeout=call.timeout_s)
        if left_s is None:
            return None
        return key, value, None if left_s == math.inf else int((time.time() + left_s) * 1000)

    return [timed for timed in await asyncio.gather(*(ask(*pair) for pair in pairs)) if timed is not None]


@contextlib.contextmanager
def open_target(name: str, force: bool) -> Iterator[TextIO]:
    """The file ``name``, which gets its name when the body ends without an error; "-" is standard output."""
    if name == "-":
        if isinstance(sys.stdout, io.TextIOWrapper):
            sys.stdout.reconfigure(encoding="utf-8")  # as import reads it, whatever the locale
        yield sys.stdout
        sys.stdout.flush()
        return
    if Path(name).is_file() and not force:
        raise click.UsageError(f"{name} exists: add --force to replace it")
    with replacing(Path(name)) as file:
        yield file
