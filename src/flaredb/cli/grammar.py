"""The grammar of all commands that need a cluster.

As in pd-ctl, the common options ``-u/--pd/--url`` and ``-o`` may stand anywhere, and a group may be followed by an id:
``store 4``. A command outside of groups is a :class:`RootCommand`; the group's class decides about the others.
"""

from __future__ import annotations

import os
import sys
from collections.abc import Callable
from dataclasses import dataclass, field
from itertools import pairwise
from typing import TYPE_CHECKING, Any, ClassVar

import click
from click.core import ParameterSource

from flaredb.cli.lazy import HintingGroup, LazyCommands, location_hint
from flaredb.cli.output import FORMS, Facts, Table, show
from flaredb.model.errors import ConfigError, FlareDBError

if TYPE_CHECKING:
    from click.shell_completion import CompletionItem

    from flaredb.cli.kv.caller import Caller
    from flaredb.status.pd_http import Pd

ENVIRONMENT = ("FLAREDB_URL", "FLAREDB_PD")
"""Environment variables with the cluster's address, used without --pd; the first one that is set counts."""

DEFAULT_PD = "127.0.0.1:2379"

DATA_VARIABLE = "FLAREDB_DATA"
DATABASE, RAW = "database", "raw"
"""The values of that variable and of --data."""


@dataclass(slots=True)
class Session:
    """Values of the common options, and a client of the PD that they name."""

    urls: str = ""
    """PD's addresses as given: host:port, several separated by commas, a URL, or a directory; "" means the default."""

    form: str = ""
    """One of the FORMS of cli/output.py; "" means a table on a terminal and tsv in a pipe."""

    caller: Caller | None = None
    """The shell's client for data commands; None if each command opens its own."""

    on_key: Callable[[bytes], None] | None = None
    """Called with the keys that data commands use or print, so that the shell can complete them."""

    _pd: Pd | None = field(default=None)

    certificates: dict[str, str] = field(default_factory=dict)
    """Paths of the certificates given as options, by parameter of a client's URL: ca, cert and key."""

    is_database: bool = False
    """The location is one of a database alone: --db was given, or a directory. FLAREDB_DATA does not apply to it."""

    may_create: bool = False
    """The command writes data, so it makes a database directory that is missing."""

    data: str = ""
    """The value of --data; "" if it was not given."""

    default_data: str = field(default_factory=lambda: os.environ.get(DATA_VARIABLE, ""))
    """The value of FLAREDB_DATA, or in a shell that of its --data; "" means the database."""

    @property
    def uses_database(self) -> bool:
        """Whether to use the database instead of raw data. Errors: ConfigError for an invalid FLAREDB_DATA."""
        if self.default_data not in ("", DATABASE, RAW):
            raise ConfigError(f'{DATA_VARIABLE} is "{self.default_data}": set it to {DATABASE} or {RAW}, or unset it')
        if self.data:
            return self.data == DATABASE
        return self.is_database or self.default_data != RAW

    @property
    def names_data(self) -> bool:
        """Whether something chooses between the database and raw data. Otherwise 0.11 used raw data."""
        return bool(self.is_database or self.data or self.default_data)

    def stored_key(self, key: bytes) -> bytes:
        """A key as the bounds of regions have it: those of the database are encoded. An open end stays empty."""
        from flaredb.model.keys import encode_memcomparable

        is_in_transaction = self.caller is not None and self.caller.txn is not None
        return encode_memcomparable(key) if (self.uses_database or is_in_transaction) and key else key

    @property
    def addresses(self) -> str:
        """PD's addresses in the form that ``flaredb.connect`` accepts. The servers of a directory are started."""
        if not is_directory(self.location):
            return self.location
        from flaredb.cli.directories import served

        return served(self.location, self.may_create).url

    @property
    def location(self) -> str:
        """The same, but the path of a directory. Errors: UsageError for certificates together with one."""
        urls = self.urls or DEFAULT_PD
        if self.certificates and is_directory(urls):
            raise click.UsageError(f"{urls} has certificates of its own: leave --cacert, --cert and --key out")
        if not self.certificates:
            return urls
        from urllib.parse import quote

        named = "&".join(f"{name}={quote(path)}" for name, path in self.certificates.items())
        return f"{urls}{'&' if '?' in urls else '?'}{named}"

    @property
    def pd(self) -> Pd:
        """PD's HTTP API at these addresses. Errors: ConfigError for an invalid address."""
        if self._pd is None:
            from flaredb.status.pd_http import Pd

            self._pd = Pd(self.addresses)
        return self._pd

    def met(self, key: bytes) -> None:
        """Report a key to ``on_key``."""
        if self.on_key is not None:
            self.on_key(key)

    def show(self, raw: Any, view: Table | Facts | str) -> None:
        """Print an answer in the chosen form."""
        show(self.form, raw, view)

    def say(self, answer: Any) -> None:
        """Print PD's message after a change; stock PD sends none after some changes."""
        sentence = answer if isinstance(answer, str) else "Done."
        self.show(answer if answer is not None else sentence, sentence)


pass_session = click.make_pass_decorator(Session, ensure=True)


def is_directory(location: str) -> bool:
    """True for a path. As client/directory/naming.py, which most commands need not load."""
    return location.startswith(("/", ".", "~"))


def _close_directories() -> None:
    if directories := sys.modules.get("flaredb.cli.directories"):
        directories.close_all()


def name_database(context: click.Context, value: str) -> None:
    """Use the database that a word names, as ``flaredb.open`` reads it. Errors: UsageError, ConfigError."""
    from flaredb.client.directory.naming import path_of

    is_path = path_of(value) is not None
    _name_location(context, f"./{value}" if is_path and not is_directory(value) else value, is_database=True)


def _name_location(context: click.Context, location: str, is_database: bool) -> None:
    """Errors: UsageError if the command line has named another one."""
    named = context.meta.setdefault("flaredb.locations", {})
    named[location] = is_database or named.get(location, False)
    if len(named) > 1:
        raise click.UsageError("the command names two locations with --db or --pd: leave one out")
    _set_location(context, location, named[location])


def _set_location(context: click.Context, location: str, is_database: bool) -> None:
    session = context.ensure_object(Session)
    session.urls, session.is_database = location, is_database
    if session.caller is None:  # a line of the shell leaves its directory open
        context.find_root().call_on_close(_close_directories)


def _set_database(context: click.Context, _option: click.Parameter, values: tuple[str, ...]) -> None:
    for value in values:
        name_database(context, value)


def _set_urls(context: click.Context, option: click.Parameter, values: tuple[str, ...]) -> None:
    is_from_environment = context.get_parameter_source(option.name or "") is ParameterSource.ENVIRONMENT
    for value in values:
        if not value:
            raise click.UsageError("--pd is empty: name an address, or leave --pd out")
        if not is_from_environment:
            _name_location(context, value, is_directory(value))
        elif not context.ensure_object(Session).urls:  # or it was given before the command: flaredb --pd X status
            _set_location(context, value, is_directory(value))


def _set_form(context: click.Context, _option: click.Parameter, value: str | None) -> None:
    if value:
        context.ensure_object(Session).form = value


def _set_certificate(context: click.Context, option: click.Parameter, value: str | None) -> None:
    if value:
        context.ensure_object(Session).certificates[(option.name or "").removeprefix("tls_")] = value


def _set_data(context: click.Context, _option: click.Parameter, value: str | None) -> None:
    if value:
        context.ensure_object(Session).data = value


data_option = click.option(
    "--data",
    type=click.Choice((DATABASE, RAW)),
    expose_value=False,
    callback=_set_data,
    help=f"raw: use the data of TiKV's raw clients; also {DATA_VARIABLE}  [default: database]",
)
"""For the commands that choose between the database and raw data."""

_CERTIFICATE_OPTIONS = {
    "ca": (["--cacert", "--ca"], "certificate of the cluster's CA, for TLS; also FLAREDB_CA"),
    "cert": (["--cert"], "this client's certificate; also FLAREDB_CERT"),
    "key": (["--key"], "its private key; also FLAREDB_KEY"),
}
"""Names and help by parameter of a client's URL."""

_OPTIONS_WITH_VALUE = ("-u", "--pd", "--url", "--db", "--data", "-o", "--output", "--cacert", "--ca", "--cert", "--key")


class _Unsplit(click.types.StringParamType):
    """Text that is one value in an environment variable, also if it has spaces."""

    envvar_list_splitter = "\0"


def _url_option(is_root: bool) -> click.Option:
    return click.Option(
        ["-u", "--pd", "--url"],
        type=_Unsplit(),
        multiple=True,  # or the last one would win
        metavar="URL",
        envvar=ENVIRONMENT if is_root else None,
        expose_value=False,
        callback=_set_urls,
        hidden=not is_root,
        help=f"PD's addresses, separated by commas  [default: {ENVIRONMENT[0]}, else {DEFAULT_PD}]",
    )


def _database_option(is_root: bool) -> click.Option:
    return click.Option(
        ["--db"],
        multiple=True,
        metavar="PATH|URL",
        expose_value=False,
        callback=_set_database,
        hidden=not is_root,
        help="the database to use: its directory, or the URL of its cluster",
    )


def _form_option(is_root: bool) -> click.Option:
    return click.Option(
        ["-o", "--output"],
        type=click.Choice(FORMS),
        expose_value=False,
        callback=_set_form,
        hidden=not is_root,
        help="output format  [default: table on a terminal, else tsv]",
    )


def _certificate_options(is_root: bool) -> list[click.Option]:
    return [
        click.Option(
            [*names, f"tls_{parameter}"],
            metavar="FILE",
            expose_value=False,
            callback=_set_certificate,
            hidden=not is_root,
            help=text,
        )
        for parameter, (names, text) in _CERTIFICATE_OPTIONS.items()
    ]


def common_options(is_root: bool) -> list[click.Option]:
    return [_url_option(is_root), _database_option(is_root), *_certificate_options(is_root), _form_option(is_root)]


def takes_common_option(command: click.Command, name: str) -> bool:
    """True if the command's option ``name`` is the common one, not its own option with the same name."""
    callbacks = {"--pd": _set_urls, "--output": _set_form}
    return any(param.callback is callbacks[name] for param in command.params)


class IdType(click.ParamType):  # type: ignore[type-arg]
    """The id of a store or region."""

    name = "id"

    def convert(self, value: Any, param: click.Parameter | None, context: click.Context | None) -> Any:
        """The number."""
        if isinstance(value, int):
            return value
        if not (value.isascii() and value.isdigit() and int(value)):
            self.fail(f'"{value}" is not an id: write a whole number, such as 4', param, context)
        return int(value)

    def shell_complete(self, context: click.Context, param: click.Parameter, incomplete: str) -> list[CompletionItem]:
        """Complete ids that PD knows, of stores or regions according to the parameter's name."""
        from flaredb.cli import completion

        complete = completion.regions if param.name == "region_id" else completion.stores
        return complete(context, param, incomplete)


ID = IdType()


class CommonCommand(click.Command):
    """A command of a group; it has the common options too."""

    is_root = False

    def __init__(self, *args: Any, **kwargs: Any) -> None:
        super().__init__(*args, **kwargs)
        self.params += common_options(self.is_root)

    def parse_args(self, context: click.Context, args: list[str]) -> list[str]:
        """Parse as click does. If there are too many arguments, the error names the option that one may need."""
        words = [word for before, word in pairwise(["", *args]) if before not in _OPTIONS_WITH_VALUE]
        try:
            return super().parse_args(context, args)
        except click.UsageError as error:
            if "extra argument" in error.message and (hint := location_hint(words)):
                context.fail(f"{error.message}: {hint}")
            raise

    def invoke(self, context: click.Context) -> Any:
        """Run the command. If it fails after an order that PD may have taken, the error says so."""
        session = context.ensure_object(Session)
        if session._pd is not None:
            session._pd.last_order = ""  # that of the shell's previous command
        try:
            return super().invoke(context)
        except FlareDBError as error:
            if session._pd is not None and session._pd.last_order:
                from flaredb.cli.ctl.outcomes import add_outcome

                add_outcome(error, session._pd.last_order)
            raise


class RootCommand(CommonCommand):
    """A command directly below ``flaredb`` with the common options."""

    is_root = True


class PrintingCommand(click.Command):
    """A command that needs no cluster and has only the common option -o."""

    def __init__(self, *args: Any, **kwargs: Any) -> None:
        super().__init__(*args, **kwargs)
        self.params.append(_form_option(is_root=True))


class CommonGroup(HintingGroup):
    """A group that has the common options too.

    If it has a command ``show``, the group's name alone or followed by a number runs that command.
    """

    is_root = False
    command_class: ClassVar[type[click.Command]] = CommonCommand  # type: ignore[misc]

    def __init__(self, *args: Any, **kwargs: Any) -> None:
        super().__init__(*args, **kwargs)
        self.params += common_options(self.is_root)

    def parse_args(self, context: click.Context, args: list[str]) -> list[str]:
        """Parse as click does. Without arguments, run the command ``show`` if there is one, or else print the help."""
        if not context.resilient_parsing and not _words(args) and not {"-h", "--help"} & set(args):
            args = [*args, "show" if "show" in self.list_commands(context) else "--help"]
        return super().parse_args(context, args)

    def resolve_command(
        self, context: click.Context, args: list[str]
    ) -> tuple[str | None, click.Command | None, list[str]]:
        """Resolve as HintingGroup does; a number is an argument of ``show``."""
        if args[0].isdigit() and "show" in self.list_commands(context):
            return "show", self.get_command(context, "show"), args
        return super().resolve_command(context, args)

    def shell_complete(self, context: click.Context, incomplete: str) -> list[CompletionItem]:
        """Complete the group's commands, and the ids that may stand in their place."""
        found = super().shell_complete(context, incomplete)
        show = None if incomplete.startswith("-") else self.get_command(context, "show")
        ids = [param for param in show.params if param.type is ID] if show is not None else []
        return found + [item for param in ids for item in ID.shell_complete(context, param, incomplete)]

    def _known(self, context: click.Context, known: list[str]) -> str:
        show = self.get_command(context, "show")
        takes_id = show is not None and any(param.type is ID for param in show.params)
        return super()._known(context, known) + (", or an id" if takes_id else "")


def _words(args: list[str]) -> list[str]:
    """The arguments of a group without the common options before the first word."""
    rest = list(args)
    while rest and rest[0].startswith("-"):
        option = rest.pop(0)
        if option in _OPTIONS_WITH_VALUE and rest:
            rest.pop(0)
    return rest


class LazyGroup(CommonGroup, LazyCommands):
    """A group directly below ``flaredb`` with the common options. Its commands are imported when they are called."""

    is_root = True
