"""``flaredb shell``: the command's options."""

from __future__ import annotations

import sys

import click

from flaredb.cli.grammar import DATABASE, RAW, RootCommand, Session, data_option, is_directory, pass_session


@click.command("shell", cls=RootCommand)
@click.option("-e", "--execute", metavar="LINE", multiple=True, help="run this line and exit; can be repeated")
@click.option("--stop-on-error", is_flag=True, help="without a terminal: stop at the first line that fails")
@data_option
@pass_session
def shell(session: Session, execute: tuple[str, ...], stop_on_error: bool) -> int:
    """Read and write a database interactively: flaredb shell --db ./shop

    Without --db, it uses the database that FLAREDB_URL names.

    It has the commands of `flaredb kv`, and begin, commit and rollback for transactions; `help` lists them all. Without
    a terminal, it reads lines from standard input, and the exit status is 0 only if none of them fails.
    """
    from flaredb.cli.shell.caller import ShellCaller
    from flaredb.cli.shell.lines import Lines, read_lines, run_all

    # The choice becomes the default of all lines, which may have a --data of their own.
    uses_database = session.uses_database
    if session.data:
        session.is_database, session.data = uses_database, ""
        session.default_data = DATABASE if uses_database else RAW
    if is_directory(session.location):
        from flaredb.cli.directories import served

        served(session.location, create=True)
    with ShellCaller(session.location) as caller:
        lines = Lines(session, caller)
        if execute:
            return run_all(lines, execute, stop_on_error)
        if not sys.stdin.isatty():
            return run_all(lines, read_lines(sys.stdin), stop_on_error)
        from flaredb.cli.shell.greeting import greet
        from flaredb.cli.shell.prompt import talk

        greet(caller, uses_database)
        return talk(lines, session.location)
