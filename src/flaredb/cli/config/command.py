"""``flaredb config``: the group of its commands. Each is imported only when it is called."""

import click

from flaredb.cli.lazy import LazyCommands

_HERE = "flaredb.cli.config"


@click.group(
    cls=LazyCommands,
    places={
        "check": (f"{_HERE}.check:check", "whether configuration files are right"),
        "show": (f"{_HERE}.show:show", "the settings in force, and where each comes from"),
    },
    context_settings={"help_option_names": ["-h", "--help"]},
)
def config() -> None:
    """Look at configuration files of stores and PD, without starting anything.

    To see and change the settings of a running PD, use `flaredb ctl config`.
    """
