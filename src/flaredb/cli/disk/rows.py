"""``flaredb disk get`` and ``scan``: rows as one stopped store had them."""

import contextlib
from collections.abc import Iterator
from itertools import islice
from pathlib import Path

import click

from flaredb.cli.disk.contents import Contents
from flaredb.cli.disk.directory import DiskError, directory_argument, open_store, read_store
from flaredb.cli.exits import EXIT_DONE, EXIT_NO
from flaredb.cli.grammar import PrintingCommand, Session, data_option, pass_session
from flaredb.cli.kv.calls import NO_FAMILIES, Bounds, range_options
from flaredb.cli.notation import KEY, json_row, key_cell
from flaredb.cli.output import Column
from flaredb.cli.output_rows import Rows
from flaredb.cli.terminal import echo
from flaredb.client.core.limits import prefix_end
from flaredb.engine.base import CF_DEFAULT
from flaredb.model.commands import DATA_CFS
from flaredb.model.exits import EXIT_STATE_CORRUPT
from flaredb.model.notation import readable_key, shown

_PAIR = [Column("key"), Column("value")]
family_option = click.option(
    "--cf", type=click.Choice(DATA_CFS), help="with --data raw: the column family to read  [default: default]"
)


@click.command("get", cls=PrintingCommand)
@directory_argument
@click.argument("key", type=KEY)
@data_option
@family_option
@pass_session
def get(session: Session, directory: Path, key: bytes, cf: str | None) -> int:
    """Print the value of a key in DIR. Exit status 3 if there is none."""
    with _pairs(directory, family_of(session, cf), key, key + b"\0") as pairs:
        value = dict(pairs).get(key)
    if value is None:
        echo(f"flaredb: {readable_key(key)} has no value here", err=True)
        return EXIT_NO
    session.show(json_row(key, value), shown(value))
    return EXIT_DONE


@click.command("scan", cls=PrintingCommand)
@directory_argument
@range_options
@click.option("--limit", type=click.IntRange(min=1), metavar="N", help="at most N rows")
@data_option
@family_option
@pass_session
def scan(session: Session, directory: Path, bounds: Bounds, limit: int | None, cf: str | None) -> None:
    """Print the keys and values of a range in DIR, in key order."""
    with _pairs(directory, family_of(session, cf), *key_range(bounds)) as pairs, Rows(session.form, _PAIR) as rows:
        for key, value in islice(pairs, limit):
            rows.add([key_cell(rows.form, key), shown(value)], json_row(key, value))


def family_of(session: Session, cf: str | None) -> str | None:
    """The column family of raw data that the options name; None for the database. Errors: UsageError."""
    if not session.uses_database:
        return cf or CF_DEFAULT
    if cf is not None:
        raise click.UsageError(NO_FAMILIES)
    return None


@contextlib.contextmanager
def _pairs(directory: Path, cf: str | None, start: bytes, end: bytes | None) -> Iterator[Iterator[tuple[bytes, bytes]]]:
    """The rows of a column family, or else the database's committed pairs. Errors: DiskError, also for damage."""
    if cf is not None:
        with open_store(directory) as engine:
            yield iter(engine.scan(cf, start, end))
        return
    with read_store(directory) as reader:
        found = Contents(reader).transactional(start, end)
        yield ((each.key, each.value) for each in found if each.value is not None)
        if reader.gaps or reader.damage:
            raise DiskError("damaged files may hide keys or values: disk export names them", EXIT_STATE_CORRUPT)


def key_range(bounds: Bounds) -> tuple[bytes, bytes | None]:
    """Start and end of the range that the options name; None is no end."""
    start, end, prefix = bounds["start"], bounds["end"], bounds["prefix"]
    if prefix is not None:
        start, end = prefix, prefix_end(prefix)
    return start or b"", end or None
