"""What all commands of ``flaredb table`` share: their options, and finding the table."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

import click

from flaredb.cli.kv.calls import Call, DataCommand, data_command
from flaredb.cli.notation import KEY
from flaredb.cli.terminal import echo
from flaredb.client.core.errors import TableError
from flaredb.client.tables.aio_names import table_names
from flaredb.client.tables.records import suggestion
from flaredb.client.tables.stored import VERSION as VERSION
from flaredb.client.tables.stored import Layout
from flaredb.client.tables.untyped import StoredTable
from flaredb.status.words import count


def _check_view(_context: click.Context, _option: click.Parameter, prefix: bytes | None) -> bytes | None:
    if prefix == b"":  # usually a variable that was not set
        raise click.UsageError("--view is empty: name the prefix of a view, or leave --view out")
    return prefix


view_option = click.option(
    "--view", type=KEY, metavar="PREFIX", callback=_check_view, help="the prefix of the view that has the table"
)


IN_VIEWS = "the tables of a view need --view PREFIX"


def table_command(name: str, **options: Any) -> Callable[[DataCommand], click.Command]:
    """As data_command, with --view, and without the options for raw data."""
    return lambda work: data_command(name, is_bulk=True, has_raw=False, **options)(view_option(work))


async def opened(call: Call, reader: Any, view: bytes | None, name: str, advice: str = "") -> StoredTable:
    """The table as ``reader`` sees it. Errors: TableError, which ends with ``advice`` if there is no such table."""
    layout = Layout(view or b"", name)
    if (data := await reader.get(layout.definition)) is None:
        names = await table_names(call.database, view or b"", call.timeout_s)
        where = "view" if view else "database"
        hint = suggestion(name, names) if names else f"; {IN_VIEWS}"
        text = f"the {where} has no table {name!r}{hint:.200}"
        raise TableError(text + (advice.removeprefix(".") if text.endswith("?") else advice))
    return StoredTable(layout, layout.parse(data))


def tell_older(table: StoredTable, older: int) -> None:
    """Say on standard error that rows were not upgraded."""
    if older:
        text = f"not upgraded to version {table.stored.version}, which only the application can do"
        echo(f"flaredb: {text}: {count(older, 'row')}; see {VERSION}", err=True)
