"""``flaredb kv put``, ``delete`` and ``cas``."""

import sys

import click

from flaredb.cli.exits import EXIT_DONE, EXIT_NO
from flaredb.cli.flags import SECONDS
from flaredb.cli.kv.calls import Bounds, CliCall, check_may_read_stdin, check_strict_range, data_command, range_options
from flaredb.cli.kv.mistakes import check_data_is_clear, check_write, tables_option
from flaredb.cli.notation import KEY, VALUE, VALUE_OR_STDIN, json_key
from flaredb.cli.terminal import echo
from flaredb.model.errors import FlareDBError
from flaredb.model.notation import readable_key, shown

COUNTED_MAX = 10_000
"""The question before a delete counts keys up to this number."""


@data_command("put", creates=True)
@click.argument("key", type=KEY)
@click.argument("value", type=VALUE_OR_STDIN)
@click.option("--if-absent", is_flag=True, help="only if the key has no value; else exit status 3")
@click.option("--ttl", "ttl_s", type=SECONDS, help="let the key expire after this time, such as 90 or 10m")
@tables_option
async def put(
    call: CliCall, key: bytes, value: bytes | str, if_absent: bool, ttl_s: float | None, ignore_tables: bool
) -> int:
    """Set the value of a key. If VALUE is "-", it is read from standard input; write a real dash as b'-'."""
    call.session.met(key)
    if isinstance(value, str):
        check_may_read_stdin(call.session)
        value = _read_stdin()
    await check_write(call, [key], ignore_tables)
    if if_absent:
        if not await call.db.put_if_absent(key, value, ttl=ttl_s, **call.options):
            echo(f"flaredb: {readable_key(key)} has a value already; nothing was written", err=True)
            return EXIT_NO
    else:
        await call.db.put(key, value, ttl=ttl_s, **call.options)
    call.session.show({**json_key(key), "written": True}, "OK")
    return EXIT_DONE


def _read_stdin() -> bytes:
    """Errors: FlareDBError as soon as there is more than a value can have."""
    from flaredb.client.core.limits import ClientOptions

    bytes_max = ClientOptions().write_size_bytes_max
    value = sys.stdin.buffer.read(bytes_max + 1)
    if len(value) > bytes_max:
        raise FlareDBError(f"standard input has more than the {bytes_max:,} bytes of one write; nothing was written")
    return value


@data_command("cas", creates=True)
@click.argument("key", type=KEY)
@click.argument("old", type=VALUE, required=False)
@click.argument("new", type=VALUE, required=False)
@click.option("--absent", is_flag=True, help="expect no value: write cas KEY NEW --absent")
@click.option("--delete", "is_delete", is_flag=True, help="remove the key: write cas KEY OLD --delete")
@tables_option
async def cas(
    call: CliCall, key: bytes, old: bytes | None, new: bytes | None, absent: bool, is_delete: bool, ignore_tables: bool
) -> int:
    """Compare and swap: write NEW only if the value is OLD, atomically.

    Otherwise the exit status is 3, and standard error shows the value.
    """
    old, new = _swap(old, new, absent, is_delete)
    call.session.met(key)
    await check_write(call, [key], ignore_tables)
    result = await call.db.compare_and_swap(key, old, new, **call.options)
    if not result:
        found = "no value" if result.previous is None else shown(result.previous)
        echo(f"flaredb: {readable_key(key)} has {found}; nothing was written", err=True)
        return EXIT_NO
    call.session.show({**json_key(key), "written": True}, "OK")
    return EXIT_DONE


def _swap(old: bytes | None, new: bytes | None, absent: bool, is_delete: bool) -> tuple[bytes | None, bytes | None]:
    """The expected and the new value; None means no value. Errors: UsageError unless it is one of the three forms."""
    given = [value for value in (old, new) if value is not None]
    if (absent and is_delete) or len(given) != 2 - absent - is_delete:
        raise click.UsageError("write cas KEY OLD NEW, cas KEY NEW --absent, or cas KEY OLD --delete")
    if absent:
        return None, given[0]
    return given[0], None if is_delete else given[1]


@data_command("delete")
@click.argument("keys", metavar="[KEY]...", type=KEY, nargs=-1)
@range_options
@click.option("--all", "everything", is_flag=True, help="delete every key")
@click.option("--yes", is_flag=True, help="do not ask before deleting a range")
@click.option("--in-batches", is_flag=True, help="in the database: use many transactions instead of one")
@tables_option
async def delete(
    call: CliCall,
    keys: tuple[bytes, ...],
    bounds: Bounds,
    everything: bool,
    yes: bool,
    in_batches: bool,
    ignore_tables: bool,
) -> int:
    """Delete keys, or all keys of a range. A missing key is not an error.

    It asks before it deletes a range, unless you give --yes. In the database, that is one transaction. Raw data is
    deleted region by region, so keys that are written meanwhile may stay.
    """
    if bool(keys) + any(bound is not None for bound in bounds.values()) + everything != 1:
        raise click.UsageError("name keys, or one range with --prefix or --start and --end, or --all")
    if in_batches and call.is_in_transaction:
        raise click.UsageError("--in-batches cannot be used in a transaction")
    check_strict_range(bounds, "--all deletes every key")
    what = _range_text(**bounds)
    if not (keys or yes or sys.stdin.isatty()):
        raise click.UsageError(f"this deletes {what}: confirm it with --yes")
    await check_write(call, keys, ignore_tables or everything, bounds)
    if keys:
        await call.db.delete_many(keys, **call.options)
    else:
        if yes:
            await check_data_is_clear(call, bounds)
            if everything and not (call.session.names_data or call.is_in_transaction):
                raise click.UsageError("this deletes the whole database: name it with --db, or add --data database")
        else:
            click.confirm(f"Delete {what} ({await _counted(call, bounds)})?", abort=True, err=True)
        await _delete_range(call, bounds, everything, in_batches)
    call.session.show([{**json_key(key), "deleted": True} for key in keys] or {"deleted": what}, "OK")
    return EXIT_DONE


async def _counted(call: CliCall, bounds: Bounds) -> str:
    from flaredb.status.words import count

    found = sum([1 async for _ in call.db.scan(**bounds, keys_only=True, limit=COUNTED_MAX + 1, **call.options)])
    noun = "database key" if call.uses_database else "raw key"
    return f"more than {COUNTED_MAX:,} {noun}s" if found > COUNTED_MAX else count(found, noun)


async def _delete_range(call: CliCall, bounds: Bounds, everything: bool, in_batches: bool) -> None:
    from flaredb.errors import TransactionTooLargeError

    try:
        await call.db.delete_range(**bounds, everything=everything, in_batches=in_batches, **call.options)
    except (TransactionTooLargeError, TimeoutError) as error:
        if isinstance(error, ConnectionError) or in_batches or call.is_in_transaction or not call.uses_database:
            raise
        raise FlareDBError(f"{error}; if the range is too large for one transaction, add --in-batches") from error


def _range_text(prefix: bytes | None, start: bytes | None, end: bytes | None) -> str:
    if prefix is not None:
        return f"every key that starts with {readable_key(prefix)}"
    bounds = [f"from {readable_key(start)} on"] if start else []
    bounds += [f"below {readable_key(end)}"] if end else []
    return f"every key {', '.join(bounds)}".rstrip()
