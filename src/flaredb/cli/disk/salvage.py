"""``flaredb disk salvage``: copies what is readable of a database directory into a new one (docs/design/disks.md)."""

import contextlib
import shlex
import tempfile
from collections.abc import Iterator
from functools import partial
from pathlib import Path
from typing import cast

import click

from flaredb.backup.cluster_rows import ClusterRows
from flaredb.backup.selection import Write, batches
from flaredb.cli.backup.running import run_with_pd
from flaredb.cli.disk.contents import Loss
from flaredb.cli.disk.directory import directory_argument, read_store
from flaredb.cli.disk.losses import Salvaged
from flaredb.cli.exits import EXIT_DONE, EXIT_NO
from flaredb.cli.grammar import PrintingCommand, Session, pass_session
from flaredb.cli.kv.progress import Progress
from flaredb.cli.output import Column, Table
from flaredb.cli.terminal import echo
from flaredb.client.directory import layout
from flaredb.client.directory.use import Directory, wait
from flaredb.model.commands import DATA_CFS, EXPIRY, TXN_HISTORY
from flaredb.model.errors import ConfigError
from flaredb.model.notation import shown_key
from flaredb.rpc.pd import PdClient
from flaredb.status.words import count
from flaredb.store.expiry.rows import encode_expiry
from flaredb.txn.commands import Op
from flaredb.txn.effects import commit
from flaredb.txn.rows import SHORT_VALUE_BYTES_MAX, Lock, encode_key, value_key


@click.command("salvage", cls=PrintingCommand)
@directory_argument
@click.argument("target", metavar="NEW", type=click.Path(file_okay=False, path_type=Path))
@pass_session
def salvage(session: Session, directory: Path, target: Path) -> int:
    """Copy all that is readable in the database directory DIR into a new one. DIR is not changed, and needs no pd/.

    It lists the key ranges and tables in which rows may be missing or outdated, and exits with status 3 if there are
    any. NEW gets the newest value of each key, with its expiry time, but no old versions and no settings.
    """
    _check_paths(directory, target)
    target.mkdir(mode=0o700, parents=True, exist_ok=True)
    # Until the marker arrives, NEW cannot be opened as a database.
    with tempfile.TemporaryDirectory(dir=target, prefix="unfinished-") as name:
        unfinished = Path(name, "database")
        with read_store(directory / layout.STORE, Path(name)) as reader:
            found = Salvaged(reader)
            _fill(unfinished, found)
            losses = found.losses()
        for part in (layout.STORE, layout.PD):
            (unfinished / part).rename(target / part)
    layout.write_marker(target)
    return _report(session, found, losses, target)


def _check_paths(directory: Path, target: Path) -> None:
    if not (directory / layout.STORE).is_dir():
        raise click.UsageError(
            f"{directory} has no {layout.STORE}/: give a database directory, or use flaredb disk export for a store"
        )
    with contextlib.suppress(ConfigError):  # the marker may be damaged too
        if layout.read_marker(directory).cluster:
            raise click.UsageError(
                f"{directory} has grown into a cluster, whose other nodes may have newer data: see flaredb doctor, or "
                f"use flaredb disk export on its {layout.STORE}/"
            )
    if target.resolve().is_relative_to(directory.resolve()):
        raise click.UsageError(f"NEW must be outside of {directory}, which is left as it is")
    if target.exists() and (names := {each.name for each in target.iterdir()} - {"lost+found"}):
        raise click.UsageError(f"{target} has {min(names)!r}: choose a new or empty directory")


def _fill(path: Path, found: Salvaged) -> None:
    new = Directory(str(path))
    try:
        wait(new.starting())
        run_with_pd(Session(new.url), partial(_write, found), tidies_up=True)
    finally:
        wait(new.closing())


async def _write(found: Salvaged, pd: PdClient) -> None:
    with Progress("copied", "pair") as progress:
        async with ClusterRows(pd) as rows:
            for batch in batches(_rows_by_key(found, await pd.min_ts())):
                for write in batch:
                    await rows.write(write)
                progress.tell(found.pairs)


def _rows_by_key(found: Salvaged, commit_ts: int) -> Iterator[Write]:
    """The database's rows are as one transaction would leave them."""
    for cf, key, value, expires_ms in found.raw():
        expiry = [] if expires_ms is None else [(EXPIRY, key, encode_expiry(expires_ms))]
        yield [(DATA_CFS.index(cf), key, value), *expiry]
    for key, value, expires_ms in found.database():
        encoded, is_long = encode_key(key), len(value) > SHORT_VALUE_BYTES_MAX
        lock = Lock(Op.PUT, commit_ts - 1, key, 0, value=None if is_long else value, expires_ms=expires_ms or 0)
        apart = [(TXN_HISTORY, value_key(encoded, lock.start_ts), value)] if is_long else []
        yield [*apart, *(cast(tuple[int, bytes, bytes], put[1:]) for put in commit(encoded, lock, None, commit_ts))]


def _report(session: Session, found: Salvaged, losses: list[Loss], target: Path) -> int:
    copied = f"copied {count(found.pairs, 'pair')} to {target}"
    table, ranges = (
        Table([Column(name, may_wrap=True) for name in ("data", "from key", "to key", "tables", "cause")]),
        [],
    )
    for loss in losses:
        data, start, end, cause = loss
        tables = found.tables_in(loss)
        bounds = shown_key(start) if start else "-inf", shown_key(end) if end else "+inf"
        table.rows.append([data, *bounds, ", ".join(tables), cause])
        ranges.append({"data": data, "start_hex": start.hex(), "end_hex": end.hex(), "tables": tables, "cause": cause})
    session.show({"pairs": found.pairs, "ranges": ranges}, table if losses else f"{copied}; nothing is missing")
    notes = ["settings are not copied: if the original had backups, turn them on again"]
    if losses:
        where = count(len(losses), "key range")
        notes.append(f"{copied}; in {where}, rows may be missing or outdated, and deleted ones may be back")
        notes += dict.fromkeys(_restore_note(loss, target) for loss in losses)
    if any(each["tables"] for each in ranges):
        notes.append(
            f"check the indexes of these tables: flaredb table check NAME --db {shlex.quote(str(target.absolute()))}"
        )
    for note in notes:
        echo(f"flaredb: {note}", err=True)
    return EXIT_NO if losses else EXIT_DONE


def _restore_note(loss: Loss, target: Path) -> str:
    """A table may break long keys into lines, and no option takes "-inf" or "+inf"."""
    bounds = [
        word for flag, key in (("--start", loss.start), ("--end", loss.end)) if key for word in (flag, shown_key(key))
    ]
    options = shlex.join(["--as-of", "latest", *bounds, "--db", str(target.absolute())])
    return f"if you have a backup: flaredb backup restore PLACE {options}"
