"""``flaredb kv ttl``, ``expire``, ``persist`` and ``increment``."""

import math
import re

import click

from flaredb.cli.exits import EXIT_DONE
from flaredb.cli.flags import SECONDS
from flaredb.cli.grammar import CommonCommand
from flaredb.cli.kv.calls import CliCall, data_command
from flaredb.cli.kv.mistakes import check_no_directory, check_write, tables_option
from flaredb.cli.kv.read import report_missing
from flaredb.cli.notation import KEY, json_key

_NEGATIVE = re.compile(r"-\d+")


@data_command("ttl")
@click.argument("key", type=KEY)
async def ttl(call: CliCall, key: bytes) -> int:
    """Print how many seconds a key still has its value, or "never expires". Exit status 3 if it has none."""
    _check_family(call)
    left_s = await call.db.ttl(key, timeout=call.timeout_s)
    if left_s is None:
        check_no_directory(call, [key])
        return report_missing([key])
    is_lasting = left_s == math.inf
    fields = {**json_key(key), "ttl": None if is_lasting else left_s}
    call.session.show(fields, "never expires" if is_lasting else f"{left_s:.3f}".rstrip("0").rstrip("."))
    return EXIT_DONE


@data_command("expire")
@click.argument("key", type=KEY)
@click.argument("after", metavar="TIME", type=SECONDS)
@tables_option
async def expire(call: CliCall, key: bytes, after: float, ignore_tables: bool) -> int:
    """Let a key expire after TIME, such as 90 or 10m. Exit status 3 if it has no value."""
    _check_family(call)
    await check_write(call, [key], ignore_tables)
    return _told(call, key, await call.db.expire(key, after, timeout=call.timeout_s))


@data_command("persist")
@click.argument("key", type=KEY)
@tables_option
async def persist(call: CliCall, key: bytes, ignore_tables: bool) -> int:
    """Let a key never expire. Exit status 3 if it has no value."""
    _check_family(call)
    await check_write(call, [key], ignore_tables)
    return _told(call, key, await call.db.persist(key, timeout=call.timeout_s))


class _TakesNegativeNumber(CommonCommand):
    """A command that takes a word such as -5 for an argument, unless it stands in the place of the key."""

    def parse_args(self, context: click.Context, args: list[str]) -> list[str]:
        """Parse as click does."""
        if "--" not in args and any(map(_NEGATIVE.fullmatch, args)):
            context.ignore_unknown_options = True
            key = self.make_parser(context).parse_args(list(args))[0].get("key")
            context.ignore_unknown_options = isinstance(key, str) and not key.startswith("-")
        return super().parse_args(context, args)


@data_command("increment", creates=True, command_class=_TakesNegativeNumber)
@click.argument("key", type=KEY)
@click.argument("by", type=int, default=1)
@tables_option
async def increment(call: CliCall, key: bytes, by: int, ignore_tables: bool) -> int:
    """Add BY to a counter, by default 1, and print the sum."""
    call.session.met(key)
    await check_write(call, [key], ignore_tables)
    total = await call.db.increment(key, by, **call.options)
    call.session.show({**json_key(key), "value": total}, str(total))
    return EXIT_DONE


def _check_family(call: CliCall) -> None:
    if call.cf not in (None, "default"):
        raise click.UsageError("only values in the column family default can expire")


def _told(call: CliCall, key: bytes, has_value: bool) -> int:
    if not has_value:
        return report_missing([key])
    call.session.show({**json_key(key), "written": True}, "OK")
    return EXIT_DONE
