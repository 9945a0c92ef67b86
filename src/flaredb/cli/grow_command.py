"""``flaredb grow`` and ``flaredb node``: from a database directory to a cluster."""

import os
import threading
from pathlib import Path

import click

from flaredb.cli.server_command import processes_option
from flaredb.cli.terminal import echo
from flaredb.model.errors import ConfigError

POLL_S = 0.5


def _checked_labels(_context: click.Context, _option: click.Parameter, text: str | None) -> str:
    from flaredb.cli.flags import labels

    return ",".join(f"{name}={value}" for name, value in (labels(text) or {}).items())


_labels_option = click.option(
    "--labels", metavar="K=V,K=V", callback=_checked_labels, help="location of this machine, such as zone=east"
)


@click.command(short_help="grow a database directory into a cluster of three")
@click.argument("path", metavar="DIR")
@click.argument("hosts", metavar="[HOST HOST HOST]", nargs=-1)
@_labels_option
@processes_option
@click.option("--add", metavar="HOST", help="prepare one more machine for the cluster that DIR has grown into")
@click.option("--with-pd", is_flag=True, help="with --add: it also becomes a member of PD")
def grow(
    path: str, hosts: tuple[str, ...], labels: str, processes: int | str | None, add: str | None, with_pd: bool
) -> int:
    """Turn the database in DIR into a cluster of three nodes, and run it until Ctrl-C. The data is kept.

    Close the database in all programs first. To start the cluster again later, run `flaredb node DIR`.

    Without hosts, all nodes run on this machine. With hosts, this machine is the first one: move DIR/node-2 and
    DIR/node-3 to the other two, and run `flaredb node` on them there. HOST:PORT uses five ports, starting
    at PORT, and runs one store. A host without a port runs a store for each core.

    With --add, the cluster keeps running. The command only makes the directory for the new machine.
    """
    from flaredb.cli import flags
    from flaredb.cli.startup import keep_files_private
    from flaredb.local import growing

    keep_files_private()
    if add is not None:
        if hosts:
            raise click.UsageError("--add takes one host: repeat the command for each machine")
        name = growing.add_node(path, add, flags.labels(labels) or {}, processes, with_pd)
        echo(f"move {os.path.join(path, name)} to {add}, and run there: flaredb node {name}")
        return 0
    if with_pd:
        raise click.UsageError("--with-pd needs --add: each of the first three nodes has a member of PD")
    growing.grow(path, hosts, processes)
    for name, host in zip(growing.NODES[1:], hosts[1:], strict=False):
        echo(f"move {os.path.join(path, name)} to {host}, and run there: flaredb node {name}")
    return _serve(path, labels)


@click.command(short_help="start the nodes that grow has made")
@click.argument("path", metavar="DIR")
@_labels_option
@processes_option
def node(path: str, labels: str, processes: int | str | None) -> int:
    """Run this machine's nodes of the cluster that `flaredb grow` has made, until Ctrl-C or SIGTERM.

    A node has stores, which hold data, and usually a member of the placement driver (PD), which tracks where the data
    is. Their settings are in store.toml and pd.toml. A process that exits is restarted.
    """
    return _serve(path, labels, processes)


def _serve(path: str, labels: str, processes: int | str | None = None) -> int:
    import asyncio

    from flaredb.cli import flags
    from flaredb.client.directory import layout
    from flaredb.client.directory.locks import SERVERS
    from flaredb.client.directory.use import Directory
    from flaredb.local.growing import commands_of
    from flaredb.local.node_members import follow_members
    from flaredb.local.supervisor import keep_running
    from flaredb.server.observe.logs import setup_logging
    from flaredb.support.parent import end_with_parent

    directory = Directory(path, create=False)
    if not directory.cluster:
        raise ConfigError(f"{path} starts its servers by itself when it is opened; flaredb grow makes it a cluster")
    end_with_parent()
    os.chdir(directory.path)
    with directory.locks.trying(SERVERS) as is_mine:
        if not is_mine:
            raise ConfigError(f"{path} is served already, by another process")
        setup_logging("warn", None, "text")
        commands = commands_of(layout.read_marker(directory.path).nodes, flags.labels(labels) or {}, processes)
        echo(f"url   {directory.url}\nlogs  {directory.path}/*.log")
        threading.Thread(target=_report_until_healthy, args=(directory.path,), daemon=True).start()
        threading.Thread(target=follow_members, args=(directory.path,), daemon=True).start()
        return asyncio.run(keep_running(commands))


def _report_until_healthy(root: Path) -> None:
    """Print the verdict of ``flaredb status`` whenever it changes, until the cluster is whole."""
    from flaredb.cli.grammar import Session
    from flaredb.cli.status.command import assess
    from flaredb.client.directory.use import Directory
    from flaredb.local.growing import NODES
    from flaredb.local.waiting import pause

    shown = ""
    while True:
        pause(POLL_S)
        facts, verdict = assess(Session(Directory(str(root), create=False).url))
        if facts is None:
            continue
        if not verdict.level and sum(not member.is_learner for member in facts.pd_members) >= len(NODES):
            echo(verdict.sentence)
            return
        if verdict.level and verdict.sentence != shown:
            echo(shown := verdict.sentence)
