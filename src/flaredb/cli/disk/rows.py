"""``flaredb disk get`` and ``scan``: rows as one stopped store had them."""

from __future__ import annotations

from pathlib import Path

import click

from flaredb.cli.disk.directory import directory_argument, open_store
from flaredb.cli.exits import EXIT_DONE, EXIT_NO
from flaredb.cli.grammar import PrintingCommand, Session, pass_session
from flaredb.cli.kv.calls import Bounds, range_options
from flaredb.cli.notation import KEY, json_row, key_cell
from flaredb.cli.output import Column
from flaredb.cli.output_rows import Rows
from flaredb.cli.terminal import echo
from flaredb.client.core.limits import prefix_end
from flaredb.engine.base import CF_DEFAULT
from flaredb.model.commands import DATA_CFS
from flaredb.model.notation import readable_key, shown

_PAIR = [Column("key"), Column("value")]
_FAMILY = click.option("--cf", type=click.Choice(DATA_CFS), default=CF_DEFAULT, help="column family, if not default")


@click.command("get", cls=PrintingCommand)
@directory_argument
@click.argument("key", type=KEY)
@_FAMILY
@pass_session
def get(session: Session, directory: Path, key: bytes, cf: str) -> int:
    """Print the value of a raw key in DIR. Exit status 3 if there is none. For the database, use export."""
    with open_store(directory) as engine:
        value = engine.get(cf, key)
    if value is None:
        echo(f"flaredb: {readable_key(key)} has no value here", err=True)
        return EXIT_NO
    session.show(json_row(key, value), shown(value))
    return EXIT_DONE


@click.command("scan", cls=PrintingCommand)
@directory_argument
@range_options
@click.option("--limit", type=click.IntRange(min=1), metavar="N", help="at most N rows")
@_FAMILY
@pass_session
def scan(session: Session, directory: Path, bounds: Bounds, limit: int | None, cf: str) -> None:
    """Print the raw keys and values of a range in DIR, in key order. For the database, use export."""
    with open_store(directory) as engine, Rows(session.form, _PAIR) as rows:
        for key, value in engine.scan(cf, *key_range(bounds), limit=limit):
            rows.add([key_cell(rows.form, key), shown(value)], json_row(key, value))


def key_range(bounds: Bounds) -> tuple[bytes, bytes | None]:
    """Start and end of the range that the options name; None is no end."""
    start, end, prefix = bounds["start"], bounds["end"], bounds["prefix"]
    if prefix is not None:
        start, end = prefix, prefix_end(prefix)
    return start or b"", end or None
