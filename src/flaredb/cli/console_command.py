"""``flaredb console``."""

from contextlib import suppress
from typing import TYPE_CHECKING

import click

from flaredb.cli.grammar import RootCommand, Session, is_directory, name_database, pass_session
from flaredb.cli.signals import Interrupted, StopSignals
from flaredb.cli.terminal import echo

if TYPE_CHECKING:
    from flaredb.client.directory.use import Directory


@click.command(cls=RootCommand, short_help="browse data and see the cluster's health in a web browser")
@click.argument("database", metavar="[PATH|URL]", required=False)
@click.option("--port", type=click.IntRange(1, 65535), help="local port to listen on  [default: any free one]")
@pass_session
def console(session: Session, database: str | None, port: int | None) -> None:
    """Serve a read-only console for a database directory or a cluster, until Ctrl-C.

    It prints a link to open in a browser on this machine. The console shows the data that this command may read.
    Each link logs in one browser, so keep it to yourself.
    """
    import asyncio

    from flaredb.cli import directories

    if database is not None:
        name_database(click.get_current_context(), database)
    try:
        with StopSignals():
            directory = directories.served(session.location) if is_directory(session.location) else None
            session.pd.members()  # a wrong address or certificate is an error here, not in the browser
            asyncio.run(_serve(session, directory, port or 0))
    except Interrupted:
        pass
    finally:
        directories.close_all()


async def _serve(session: Session, directory: Directory | None, port: int) -> None:
    import asyncio

    from flaredb.client.core.limits import ClientOptions
    from flaredb.client.directory.use import wait_async
    from flaredb.client.raw.aio_client import Client
    from flaredb.rpc.heads import name_program
    from flaredb.server.observe.slow_calls import CONSOLE_AGENT
    from flaredb.server.pd.console.standalone import serving
    from flaredb.status.pd_http import Pd

    name_program(CONSOLE_AGENT)
    intro = "Open this link in a browser. It works once. Ctrl-C stops the console."

    async def find_pd() -> Pd:
        if directory is None:
            return session.pd
        await wait_async(directory.starting())  # its servers get new ports whenever they restart
        return Pd(directory.url)

    def announce(link: str) -> None:
        nonlocal intro
        with suppress(BrokenPipeError):  # a script may read only the first link
            echo(f"{intro}\n  {link}")
        intro = "A browser has logged in. For another one, use this link:"

    client = Client(options=directory.client_options(ClientOptions())) if directory else Client(session.location)
    async with client, serving(client, find_pd, port, announce):
        await asyncio.Event().wait()
