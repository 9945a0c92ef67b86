"""``flaredb kv export``: writes the pairs of a range to a file, which gets its name only when it is complete."""

from __future__ import annotations

import asyncio
import contextlib
import io
import math
import os
import sys
import time
from collections.abc import AsyncIterator, Iterator
from pathlib import Path
from typing import TextIO

import click

from flaredb.cli.cells import Guard
from flaredb.cli.completion import files as complete_files
from flaredb.cli.kv.calls import Bounds, Call, data_command, range_options
from flaredb.cli.kv.formats import FORMATS, ObjectWriter, PairWriter, format_of
from flaredb.cli.kv.kinds import PLAIN, TXN, kind_options, report_left_out, scanning
from flaredb.cli.kv.progress import Progress
from flaredb.cli.terminal import echo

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
@click.option("--expiry", "has_expiry", is_flag=True, help="include expiry times; slower for raw data")
@click.option("--keep-formulas", is_flag=True, help="csv for a program, not a spreadsheet: do not escape =, +, - and @")
@kind_options
async def export(
    call: Call,
    name: str,
    bounds: Bounds,
    form: str | None,
    limit: int | None,
    is_hex: bool,
    are_objects: bool,
    force: bool,
    has_expiry: bool,
    kinds: tuple[str, ...],
    keep_formulas: bool,
) -> None:
    """Write the keys and values of a range to a csv or jsonl file, in key order; "-" is standard output.

    `kv import` reads the file back, byte for byte. FILE appears only when it is complete.

    The database is exported from one snapshot, with the times at which keys expire. Raw data is read page by page, so
    it may change during the export. For raw data, and with --txn, expiry times need --expiry.
    """
    chosen = "jsonl" if name == "-" and form is None else format_of(name, form)
    if are_objects and (has_expiry or len(kinds) > 1):
        raise click.UsageError("--objects has no columns for --expiry or --all-kinds: leave one of them out")
    is_of_database = call.session.is_database or (call.session.uses_database and TXN in kinds)
    has_expiry = has_expiry or (is_of_database and not are_objects)
    times_lost = 0
    may_expire = PLAIN in kinds and call.cf in (None, "default")
    count = 0
    guard = Guard(keep_formulas)
    with Progress("exported", "pair") as progress, open_target(name, force) as target:
        has_kinds = TXN in kinds or (has_expiry and is_hex)  # or the empty pair would be an empty row
        writer = (
            ObjectWriter(target, chosen, guard)
            if are_objects
            else PairWriter(target, chosen, is_hex, has_kinds, has_expiry, guard)
        )
        for kind in kinds:
            if count == limit:
                break
            wanted = limit and limit - count
            async with _timed(call, kind, bounds, wanted, has_expiry and may_expire) as pairs:
                async for key, value, *expiry in pairs:
                    if expiry and not has_expiry:
                        times_lost += expiry.pop() is not None
                    if isinstance(writer, ObjectWriter):
                        writer.write(key, value)
                    else:
                        writer.write(key, value, kind, *expiry)
                    count += 1
                    if not count % TELL_EVERY:
                        progress.tell(count)
    summary = progress.summary(count)
    if may_expire and not has_expiry:
        summary += ", without the times at which values expire"
    if name == "-":
        echo(f"flaredb: {summary}", err=True)
    else:
        call.session.show({"pairs": count, "seconds": round(progress.took_s, 3)}, summary)
        if may_expire and not has_expiry and call.session.form in ("json", "jsonl"):
            echo("flaredb: not exported: the times at which values expire; use --expiry", err=True)
    if times_lost:
        how = "an export without --objects has them" if are_objects else "use --expiry"
        echo(f"flaredb: not exported: the times at which {times_lost:,} of the values expire; {how}", err=True)
    if guard.formulas and (are_objects or name == "-"):  # a file of pairs is for import, which reads literals
        echo(f"flaredb: {guard.summary()}", err=True)
    if isinstance(writer, ObjectWriter) and writer.inexact:
        lost = "types, order or spacing" if chosen == "csv" else "spacing or escapes"
        text = f"an import would change the {lost} in {writer.inexact:,} of the objects"
        echo(f"flaredb: {text}; an export without --objects is exact", err=True)
    for kind in {PLAIN, TXN}.difference(kinds):
        await report_left_out(call, kind, "exported", bounds)


@contextlib.asynccontextmanager
async def _timed(
    call: Call, kind: str, bounds: Bounds, limit: int | None, asks: bool
) -> AsyncIterator[AsyncIterator[_Pair] | AsyncIterator[_Timed]]:
    """The pairs of one kind. Transactional ones come with their expiry for free, plain ones if it ``asks`` for them."""
    if kind == TXN and not call.is_in_transaction:
        async with call.db.snapshot(timeout=call.timeout_s) as snapshot:
            rows = snapshot.scan_with_expiry(**bounds, limit=limit)
            yield ((key, value, None if at_s is None else round(at_s * 1000)) async for key, value, at_s in rows)
        return
    async with scanning(call, kind, bounds, limit=limit) as pairs:
        yield _with_expiry(call, pairs) if asks or kind == TXN else pairs


async def _with_expiry(call: Call, pairs: AsyncIterator[_Pair]) -> AsyncIterator[_Timed]:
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


async def _ask_expiry(call: Call, pairs: list[_Pair]) -> list[_Timed]:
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
    if Path(name).exists() and not force:
        raise click.UsageError(f"{name} exists: add --force to replace it")
    unfinished = Path(f"{name}.{os.getpid()}.part")
    try:
        with unfinished.open("w", encoding="utf-8", newline="") as file:
            yield file
            file.flush()
            os.fsync(file.fileno())
        unfinished.replace(name)
    except BaseException:
        unfinished.unlink(missing_ok=True)
        raise
