"""Common parts of all data commands: options and client."""

from __future__ import annotations

import functools
from collections.abc import Callable, Coroutine
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

import click

from flaredb.cli.flags import SECONDS
from flaredb.cli.grammar import (
    DEFAULT_PD,
    ENVIRONMENT,
    RAW,
    CommonCommand,
    Session,
    data_option,
    is_directory,
    pass_session,
)
from flaredb.cli.guard import naming_timeout_option
from flaredb.cli.kv.caller import Caller, Work
from flaredb.cli.startup import closed_streams, loading
from flaredb.model.errors import FlareDBError

if TYPE_CHECKING:
    from flaredb.client.core.limits import ClientOptions
    from flaredb.client.raw.aio_calls import AsyncCalls

FAMILIES = ("default", "lock", "write")
NO_FAMILIES = "the database has no column families: leave --cf out, or use --data raw"
_FAMILY_HELP = "column family of raw data  [default: default]"


@dataclass(slots=True)
class CliCall:
    """The client, a database or a transaction, and the options of a running data command."""

    db: AsyncCalls | Any
    session: Session
    cf: str | None
    timeout_s: float | None
    client: AsyncCalls | Any = None
    """The client behind ``db``, for raw data."""

    uses_database: bool = True
    """False if ``db`` is the client of raw data."""

    @property
    def options(self) -> dict[str, Any]:
        """Keyword arguments for every client call."""
        return {"cf": self.cf, "timeout": self.timeout_s}

    @property
    def is_in_transaction(self) -> bool:
        """Whether ``db`` is a transaction that has begun in the shell."""
        return self.session.caller is not None and self.session.caller.txn is not None

    @property
    def database(self) -> Any:
        """The database, outside any transaction."""
        from flaredb.client.database.aio_database import Database

        return Database(self.client)


Bounds = dict[str, Any]
"""The options --prefix, --start and --end, as keyword arguments for client calls; None if not given."""

DataCommand = Callable[..., Coroutine[Any, Any, int | None]]


class Unreachable(FlareDBError):
    """The cluster cannot be reached. Nothing was written."""

    retryable = True


class OneCall:
    """Caller that opens a client for one command and closes it afterwards."""

    txn = None

    def __init__(self, addresses: str) -> None:
        self.addresses = addresses

    def run(self, work: Work, is_bulk: bool) -> Any:
        """Run ``work`` and return its result. Errors: those of ``work``; ConfigError for an invalid address."""

        db = open_client(self.addresses)

        async def opened() -> Any:
            async with db:
                return await work(db)

        return _runner(is_bulk)(opened())


def open_client(addresses: str) -> Any:
    """Create a client that is not connected yet, of a cluster or a directory."""
    with loading():
        from flaredb.client.raw.aio_client import connect
    return connect(options=options_of(addresses)) if is_directory(addresses) else connect(addresses)


def options_of(addresses: str) -> ClientOptions:
    """The options of a client, which follows the servers of a directory over restarts."""
    from flaredb.client.core.limits import ClientOptions
    from flaredb.client.options import client_options

    if not is_directory(addresses):
        return client_options(addresses, None, None, None, None)
    from flaredb.cli.directories import served

    return served(addresses).client_options(ClientOptions())


def _runner(is_bulk: bool) -> Callable[[Coroutine[Any, Any, Any]], Any]:
    """Choose the event loop: for a few calls, loading uvloop would cost more than it saves."""
    if is_bulk:
        try:
            import uvloop
        except ImportError:
            pass
        else:
            run: Callable[[Coroutine[Any, Any, Any]], Any] = uvloop.run
            return run
    import asyncio

    return asyncio.run


def data_command(
    name: str,
    *,
    is_bulk: bool = False,
    help: str = "",
    has_raw: bool = True,
    creates: bool | tuple[str, ...] = False,
    command_class: type[click.Command] = CommonCommand,
) -> Callable[[DataCommand], click.Command]:
    """Decorator that makes a command of an async function.

    The function takes a CliCall and the command's own parameters and returns the exit status. Its ValueErrors, which
    mean invalid arguments, are shown as usage errors. ``has_raw``: it has --data and --cf, and its ``db`` is the client
    of raw data if that is named. ``creates``: it makes a database directory that is missing, always or if a parameter
    of these names is given. With a parameter ``dry_run`` that is true, it opens no directory, and its ``client`` may be
    None.
    """

    def decorate(work: DataCommand) -> click.Command:
        @pass_session
        @functools.wraps(work)
        @naming_timeout_option()
        def run(session: Session, /, timeout_s: float | None, cf: str | None = None, **parameters: Any) -> int | None:
            caller: Caller = session.caller or OneCall(session.location)
            if caller.addresses != session.location:
                raise click.UsageError(f"this shell stays with its cluster at {caller.addresses}: leave --pd out")
            if caller.txn is not None and session.data == RAW:
                raise click.UsageError("a transaction cannot use raw data: commit it or roll it back")
            uses_database = not has_raw or caller.txn is not None or session.uses_database
            if uses_database and cf is not None:
                raise click.UsageError(NO_FAMILIES)
            is_dry = bool(parameters.get("dry_run")) and session.caller is None and is_directory(session.location)
            may_create = any(map(parameters.get, creates)) if isinstance(creates, tuple) else creates
            if may_create and not is_dry and is_directory(session.location):
                from flaredb.cli.directories import served

                served(session.location, create=True)

            async def working(client: Any) -> int | None:
                call = CliCall(client, session, cf, timeout_s, client, uses_database)
                if uses_database:
                    call.db = call.database if caller.txn is None else caller.txn
                return await work(call, **parameters)

            try:
                status: int | None = _runner(is_bulk)(working(None)) if is_dry else caller.run(working, is_bulk)
            except ConnectionError as error:
                if not isinstance(error, FlareDBError):
                    raise  # such as a broken pipe
                raise unreachable(caller.addresses, error) from error
            except ValueError as error:
                if isinstance(error, FlareDBError):
                    raise
                raise click.UsageError(str(error)) from error
            return status

        if has_raw:
            run = click.option("--cf", type=click.Choice(FAMILIES), help=_FAMILY_HELP)(run)
        run = click.option("--timeout", "timeout_s", type=SECONDS, help="deadline of each call  [default: 5s]")(run)
        if has_raw:
            run = data_option(run)
        return click.command(name, cls=command_class, help=help or work.__doc__)(run)

    return decorate


def unreachable(addresses: str, error: Exception) -> Unreachable:
    """The error to show if the cluster cannot be reached. It names what listens there instead of PD, if known."""
    if is_directory(addresses):
        return Unreachable(str(error))
    text = f"{addresses.partition('?')[0]}: {error}; name PD's address with --pd or {ENVIRONMENT[0]}"
    text += ", or a directory with --db" if addresses == DEFAULT_PD else ""
    return Unreachable(strangers_at(addresses) or text)


def strangers_at(addresses: str) -> str:
    """Say why PD cannot be asked at the addresses, and what to name instead; "" if that is not known."""
    if is_directory(addresses):
        return ""
    from flaredb.client.options import client_options, tls_of
    from flaredb.model.address import Address
    from flaredb.status.not_pd import describe_strangers

    options = client_options(addresses, None, None, None, None)
    return describe_strangers(map(Address.parse, options.endpoints), tls_of(options))


def range_options(function: Callable[..., Any]) -> Callable[..., Any]:
    """Add the options --prefix, --start and --end to a command, which gets them checked, as ``bounds``.

    Errors: UsageError if --prefix is combined with others, or --start is above --end.
    """
    from flaredb.cli.notation import KEY, PREFIX, TuplePrefix

    @functools.wraps(function)
    def checked(*args: Any, prefix: bytes | None, start: bytes | None, end: bytes | None, **options: Any) -> Any:
        if prefix is not None and (start is not None or end is not None):
            raise click.UsageError("write --prefix, or --start and --end, not both")
        if start and end and start > end:
            raise click.UsageError("--start is above --end: nothing lies between them; exchange them")
        if isinstance(prefix, TuplePrefix):
            prefix = first = bytes(prefix)
            if first.endswith(b"\x00"):  # ("a\0b",) begins with the bytes of ("a",)
                prefix, start, end = None, first, first + b"\xff"
        return function(*args, bounds={"prefix": prefix, "start": start, "end": end}, **options)

    for option in (
        click.option("--end", type=KEY, metavar="KEY", help="end of the range, which is not included"),
        click.option("--start", type=KEY, metavar="KEY", help="first key of the range"),
        click.option("--prefix", type=PREFIX, metavar="KEY", help="only keys with this prefix"),
    ):
        checked = option(checked)
    return checked


def check_strict_range(bounds: Bounds, everything: str) -> None:
    """Check a range of which one too wide destroys data: an empty bound is usually a variable that was not set.

    ``everything`` tells how to name all keys. Errors: UsageError for an empty bound.
    """
    if b"" in bounds.values():
        raise click.UsageError(f"an empty --prefix, --start or --end does not name a range; {everything}")


def check_database_only(call: CliCall) -> None:
    """Errors: UsageError if the options ask for raw data, for a command that only the database has."""
    if call.session.data == RAW or call.cf is not None:
        raise click.UsageError("this command works only on the database: leave --data raw and --cf out")


def check_may_read_stdin(session: Session) -> None:
    """Errors: UsageError in a shell, because standard input has the shell's own lines, and if it was closed."""
    if "stdin" in closed_streams:
        raise click.UsageError('standard input is closed, so "-" cannot be read')
    if session.caller is not None:
        raise click.UsageError("a shell reads its lines from standard input: \"-\" cannot be it here; b'-' is a dash")
