"""What all commands of ``flaredb table`` share: their options, and finding the table."""

import asyncio
from collections.abc import Callable
from shlex import quote
from typing import Any

import click

from flaredb.cli.kv.calls import CliCall, DataCommand, data_command
from flaredb.cli.notation import KEY
from flaredb.cli.terminal import echo
from flaredb.client.core.errors import RequestRefusedError, TableError
from flaredb.client.tables.aio_names import find_tables
from flaredb.client.tables.records import suggestion
from flaredb.client.tables.stored import VERSION as VERSION
from flaredb.client.tables.stored import Layout
from flaredb.client.tables.untyped import StoredTable
from flaredb.model.grants import Prefixes
from flaredb.model.notation import shown_key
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


async def tables_below(call: CliCall, view: bytes | None, skipped: list[bytes]) -> list[Layout]:
    """The tables of a view, and of the views within it, that the caller may read. ``skipped``: see find_tables."""
    prefix = view or b""
    try:
        return await find_tables(call.database, prefix, call.timeout_s, skipped)
    except RequestRefusedError as error:
        if not error._is_outside_grants:
            raise
        grants = (await asyncio.to_thread(call.session.pd.get, "/rights/own"))["grants"]
        own = Prefixes(bytes.fromhex(each["prefix"]) for grant in grants for each in grant["prefixes"])
        parts = [each for each in own.all if each.startswith(prefix) and not (each and own.has(each[:-1]))]
        if not parts:
            raise
    found = [layout for part in parts for layout in await find_tables(call.database, part, call.timeout_s, skipped)]
    return [layout for layout in found if layout.prefix.startswith(prefix)]


async def opened(call: CliCall, reader: Any, view: bytes | None, name: str, advice: str = "") -> StoredTable:
    """The table as ``reader`` sees it. Errors: TableError, which ends with ``advice`` if there is no such table."""
    layout, denial = Layout(view or b"", name), None
    try:
        if (data := await reader.get(layout.definition)) is not None:
            return StoredTable(layout, layout.parse(data))
    except RequestRefusedError as error:
        if not error._is_outside_grants:
            raise
        denial = error
    found = await tables_below(call, view, [])
    if views := [each.prefix for each in found if each.name == name and each.prefix != layout.prefix]:
        others = f", or one of {count(len(views) - 1, 'other view')} in `flaredb table list`" * (len(views) > 1)
        text = f"table {name!r} is in a view: give --view {quote(shown_key(views[0]))}{others}"
    else:
        names = [each.name for each in found if each.prefix == layout.prefix]
        hint = suggestion(name, names) if names else f"; {IN_VIEWS}"
        text = f"the {'view' if view else 'database'} has no table {name!r}{hint:.200}"
    if denial and not views:
        raise denial
    raise TableError(text + (advice.removeprefix(".") if text.endswith("?") else advice))


def tell_older(table: StoredTable, older: int) -> None:
    """Say on standard error that rows were not upgraded."""
    if older:
        text = f"not upgraded to version {table.stored.version}, which only the application can do"
        echo(f"flaredb: {text}: {count(older, 'row')}; see {VERSION}", err=True)
