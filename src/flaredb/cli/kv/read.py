"""``flaredb kv get``, ``scan``, ``count`` and ``size``."""

import sys

import click

from flaredb.cli.exits import EXIT_DONE, EXIT_NO
from flaredb.cli.kv.calls import Bounds, CliCall, check_database_only, data_command, range_options
from flaredb.cli.kv.mistakes import check_no_directory
from flaredb.cli.notation import KEY, json_key, json_row, key_cell
from flaredb.cli.output import Column
from flaredb.cli.terminal import echo
from flaredb.model.notation import readable_key, shown


@data_command("get")
@click.argument("keys", metavar="KEY...", type=KEY, nargs=-1, required=True)
@click.option("--raw", is_flag=True, help="print only the bytes of the value, without a line end")
async def get(call: CliCall, keys: tuple[bytes, ...], raw: bool) -> int:
    """Print the value of a key. Exit status 3 if there is none.

    With several keys, print a table of keys and values, in the order given.
    """
    if len(keys) > 1:
        if raw:
            raise click.UsageError("--raw prints one value: name one key")
        return await _get_many(call, keys)
    (key,) = keys
    call.session.met(key)
    value = await call.db.get(key, **call.options)
    if value is None:
        return _missing(call, [key])
    if raw and sys.stdout.isatty():
        echo(value.decode(errors="backslashreplace"), nl=False)
    elif raw:
        sys.stdout.flush()
        sys.stdout.buffer.write(value)
        sys.stdout.buffer.flush()
    else:
        call.session.show(json_row(key, value), shown(value))
    return EXIT_DONE


async def _get_many(call: CliCall, keys: tuple[bytes, ...]) -> int:
    from flaredb.cli.output_rows import Rows

    values = await call.db.get_many(keys, **call.options)
    missing = []
    with Rows(call.session.form, _PAIR) as rows:
        for key, value in zip(keys, values, strict=True):
            call.session.met(key)
            if value is None:
                missing.append(key)
            else:
                rows.add([key_cell(rows.form, key), shown(value)], json_row(key, value))
    return _missing(call, missing)


def _missing(call: CliCall, keys: list[bytes]) -> int:
    check_no_directory(call, keys)
    return report_missing(keys)


def report_missing(keys: list[bytes]) -> int:
    """Say on standard error that these keys have no value. Returns the exit status."""
    for key in keys:
        echo(f"flaredb: {readable_key(key)} has no value", err=True)
    return EXIT_NO if keys else EXIT_DONE


@data_command("scan")
@range_options
@click.option("--limit", type=click.IntRange(min=1), metavar="N", help="print at most N keys")
@click.option("--reverse", is_flag=True, help="in descending order")
@click.option("--keys-only", is_flag=True, help="leave the values out")
async def scan(call: CliCall, bounds: Bounds, limit: int | None, reverse: bool, keys_only: bool) -> None:
    """Print the keys and values of a range in key order; without options, all of them.

    The database is read from one snapshot. Raw data may change between two pages. --timeout applies to each page.
    """
    from flaredb.cli.output_rows import Rows

    with Rows(call.session.form, _PAIR[:1] if keys_only else _PAIR) as rows:
        if keys_only:
            keys = call.db.scan(**bounds, reverse=reverse, limit=limit, keys_only=True, **call.options)
            async for key in keys:
                call.session.met(key)
                rows.add([key_cell(rows.form, key)], json_key(key))
        else:
            pairs = call.db.scan(**bounds, reverse=reverse, limit=limit, **call.options)
            async for key, value in pairs:
                call.session.met(key)
                rows.add([key_cell(rows.form, key), shown(value)], json_row(key, value))


@data_command("count")
@range_options
async def count(call: CliCall, bounds: Bounds) -> None:
    """Count the keys of a range; without options, of everything.

    The stores count the keys of the database. Raw keys are fetched to be counted, which takes longer.
    """
    found = await (_count_transactional if call.uses_database else _count_raw)(call, bounds)
    call.session.show({"count": found}, str(found))


async def _count_raw(call: CliCall, bounds: Bounds) -> int:
    from flaredb.cli.kv.progress import Progress

    found = 0
    with Progress("counted", "key") as progress:
        async for _ in call.db.scan(**bounds, keys_only=True, **call.options):
            found += 1
            if not found % _TELL_EVERY:
                progress.tell(found)
    return found


async def _count_transactional(call: CliCall, bounds: Bounds) -> int:
    """The timeout of a snapshot limits only the time without progress."""
    if call.is_in_transaction:
        return int(await call.db.count(**bounds, timeout=call.timeout_s))
    async with call.database.snapshot(timeout=call.timeout_s) as snapshot:
        return int(await snapshot.count(**bounds))


@data_command("size")
@range_options
async def size(call: CliCall, bounds: Bounds) -> None:
    """Estimate the number of keys in a range of the database, and the bytes of these keys and their values.

    Both are within a quarter of the truth. Old versions, deleted keys, replicas and compression are left out.
    """
    check_database_only(call)
    found = await call.database.estimate_size(**bounds, timeout=call.timeout_s)
    call.session.show(
        {"keys": found.rows, "bytes": found.size_bytes}, f"about {found.rows:,} keys and {found.size_bytes:,} bytes"
    )


_PAIR = [Column("key"), Column("value")]
_TELL_EVERY = 1_000
