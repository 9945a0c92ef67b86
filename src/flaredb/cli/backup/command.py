"""``flaredb backup``: the group of its commands. Each is imported only when it is called."""

import click

from flaredb.cli.grammar import LazyGroup, Session

_HERE = "flaredb.cli.backup"


@click.group(
    cls=LazyGroup,
    short_help="back a cluster up, and restore it",
    context_settings={"help_option_names": ["-h", "--help"]},
    places={
        "create": (f"{_HERE}.create:create", "back up all data, as of one moment"),
        "list": (f"{_HERE}.inspecting:list_backups", "list the backups in a location"),
        "show": (f"{_HERE}.inspecting:show", "show the time, range and size of a backup"),
        "verify": (f"{_HERE}.inspecting:verify", "read a backup and verify its checksums"),
        "restore": (f"{_HERE}.restore:restore", "write a backup into a cluster"),
        "abandon": (f"{_HERE}.abandon:abandon", "give up a restore that was interrupted"),
    },
)
@click.pass_context
def backup(context: click.Context) -> None:
    """Back a cluster up while it serves, and restore it into any cluster.

    PLACE is the backup location: a directory, or s3://BUCKET/PREFIX (pip install boto3). It can hold any number of
    backups. They are incremental, so each stores only what has changed, but any of them restores all of its data.
    """
    context.ensure_object(Session).may_create = context.invoked_subcommand == "restore"
