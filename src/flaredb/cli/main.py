"""The ``flaredb`` command.

Exit codes: 0 done, 1 failure, 2 wrong usage or configuration, 3 the answer is no, 65 state on disk is corrupt, 70 an
invariant is broken, 74 the storage engine failed, 128 + n ended by signal n. Errors are one line on standard error:
what is wrong and what to change.
"""

import contextlib
import os
import sys
from collections.abc import Sequence
from typing import Any, NoReturn

import click

from flaredb import __version__
from flaredb.cli.exits import EXIT_DONE, EXIT_NO, EXIT_USAGE
from flaredb.cli.grammar import Session, common_options, takes_common_option
from flaredb.cli.guard import guarded
from flaredb.cli.lazy import LazyCommands, Places
from flaredb.cli.startup import begin_process, end_process, redirect_backup_warning
from flaredb.cli.terminal import echo, warn

COMMANDS: Places = {
    "kv": ("flaredb.cli.kv.command:kv", "read and write data"),
    "table": ("flaredb.cli.table.command:table", "read, correct, export and import the rows of tables"),
    "shell": ("flaredb.cli.shell.command:shell", "read and write data interactively"),
    "grow": ("flaredb.cli.grow_command:grow", "grow a database directory into a cluster of three"),
    "node": ("flaredb.cli.grow_command:node", "start the nodes that grow has made"),
    "demo": ("flaredb.cli.demo_command:demo", "start a temporary cluster on this machine"),
    "pd": ("flaredb.cli.pd_command:pd", "run one member of the placement driver (PD)"),
    "server": ("flaredb.cli.server_command:server", "run one store"),
    "status": ("flaredb.cli.status.command:status", "show the cluster's health, and what failures it survives"),
    "top": ("flaredb.cli.top.command:top", "watch stores, regions, load and moves live"),
    "console": ("flaredb.cli.console_command:console", "browse data and see the cluster's health in a web browser"),
    "bench": ("flaredb.cli.bench.command:bench", "measure the speed of a cluster"),
    "doctor": ("flaredb.cli.doctor.command:doctor", "find what is wrong, and how to fix it"),
    "ctl": ("flaredb.cli.ctl.command:ctl", "inspect and manage a cluster in detail"),
    "backup": ("flaredb.cli.backup.command:backup", "back a cluster up while it serves, and restore it"),
    "disk": ("flaredb.cli.disk.command:disk", "read and repair the directory of a stopped store"),
    "cert": ("flaredb.cli.cert_command:cert", "make certificates for TLS"),
    "config": ("flaredb.cli.config.command:config", "check and explain configuration files"),
    "completion": ("flaredb.cli.completion_command:completion", "complete commands in your shell"),
    "sim": ("flaredb.cli.sim_command:sim", "test whole clusters under faults, in virtual time"),
}
"""All commands; each is imported when it is called."""

EXIT_BROKEN_PIPE = 141
"""128 + SIGPIPE: the reader of the output has ended."""


class Main(LazyCommands):
    """The root of all commands."""

    def __init__(self, *args: Any, **kwargs: Any) -> None:
        super().__init__(*args, **kwargs)
        self.params += common_options(is_root=False)

    def resolve_command(
        self, context: click.Context, args: list[str]
    ) -> tuple[str | None, click.Command | None, list[str]]:
        """Resolve as LazyCommands does. Errors: UsageError if the command does not have an option given before it."""
        name, command, rest = super().resolve_command(context, args)
        if command is not None and _runs_itself(command, rest):
            session = context.ensure_object(Session)
            for option, is_given in (("--pd", session.urls), ("--output", session.form)):
                if is_given and not takes_common_option(command, option):
                    context.fail(f"{name} takes no {option} before it: leave that out")
        return name, command, rest

    def invoke(self, context: click.Context) -> Any:
        """Run a command. If the reader of its output has ended, stop without a message."""
        try:
            return super().invoke(context)
        except BrokenPipeError:
            with contextlib.suppress(OSError):
                # What is still buffered must not fail once more while the interpreter ends.
                os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())
            return EXIT_BROKEN_PIPE


def _runs_itself(command: click.Command, rest: list[str]) -> bool:
    """False if one of the command's own commands is to run, and says which options it has."""
    if not isinstance(command, click.Group):
        return True
    return command.invoke_without_command and not any(word in command.commands for word in rest)


@click.group(
    cls=Main,
    places=COMMANDS,
    invoke_without_command=True,
    context_settings={"help_option_names": ["-h", "--help"]},
)
@click.version_option(__version__, prog_name="flaredb", message="%(prog)s %(version)s")
@click.pass_context
def cli(context: click.Context) -> None:
    """FlareDB: a transactional key-value database that starts as a directory and grows into a cluster.

    \b
      flaredb kv put hello world --db ./shop    create a database and write a key
      flaredb shell --db ./shop                 read and write it interactively
      flaredb grow ./shop                       turn it into three nodes
      flaredb status --db ./shop                check its health

    Programs open the same database with flaredb.open("./shop"). In place of the directory, both take the URL of a
    cluster, such as flaredb://127.0.0.1:2379. Without --db, both use the one that FLAREDB_URL names.
    """
    if context.invoked_subcommand is None:
        echo(context.get_help())
    reports_backups = context.invoked_subcommand in ("status", "doctor")
    redirect_backup_warning((lambda _text: None) if reports_backups else warn)


def main(arguments: Sequence[str] | None = None) -> NoReturn:
    """Run the command line and end the process with its exit code."""
    if arguments is None:
        begin_process()
    code = guarded(lambda: cli.main(args=arguments, prog_name="flaredb", standalone_mode=False))
    if code not in (EXIT_DONE, EXIT_NO, EXIT_USAGE) and (directories := sys.modules.get("flaredb.cli.directories")):
        for advice in directories.advice:
            echo(f"flaredb: {advice}", err=True)
    end_process()
    sys.exit(code)
