"""``flaredb shell``: the command's options."""

import sys

import click

from flaredb.cli.grammar import DATABASE, RAW, RootCommand, Session, data_option, is_directory, pass_session
from flaredb.model.errors import FlareDBError


@click.command("shell", cls=RootCommand)
@click.option("-e", "--execute", metavar="LINE", multiple=True, help="run this line and exit; can be repeated")
@click.option("--keep-going", is_flag=True, help="let a script go on after a line that fails")
@data_option
@pass_session
def shell(session: Session, execute: tuple[str, ...], keep_going: bool) -> int:
    """Read and write a database interactively: flaredb shell --db ./shop

    Without --db, it uses the database that FLAREDB_URL names.

    It has the commands of `flaredb kv`, and begin, commit and rollback for transactions; `help` lists them all. Without
    a terminal, it reads a script from standard input. A script stops at the first line that fails, and
    fails if it leaves a transaction open.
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
        if execute or not sys.stdin.isatty():
            status = run_all(lines, execute or read_lines(sys.stdin), keep_going)
        else:
            from flaredb.cli.shell.greeting import greet
            from flaredb.cli.shell.prompt import talk

            greet(caller, uses_database)
            status = talk(lines, session.location)
        if caller.txn is not None and not status:
            raise FlareDBError("the open transaction is rolled back; end it with commit to keep its writes")
        return status
