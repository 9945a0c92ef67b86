"""``flaredb config check``."""

from pathlib import Path

import click

from flaredb.cli.exits import EXIT_DONE, EXIT_USAGE
from flaredb.cli.terminal import echo


@click.command("check")
@click.argument("files", metavar="FILE...", type=click.Path(path_type=Path), nargs=-1, required=True)
@click.option(
    "--for",
    "kind",
    type=click.Choice(("store", "pd")),
    help="the process that the files are for  [default: by their keys]",
)
def check(files: tuple[Path, ...], kind: str | None) -> int:
    """Check files: every key must be known, every value allowed, and no two may contradict each other.

    Exit status 2 if one is not; an error names the first thing to change.
    """
    from flaredb.cli.config.kinds import NAMES, kinds_of, load
    from flaredb.model.errors import ConfigError

    status = EXIT_DONE
    for path in files:
        try:
            if kind is None:
                kinds = kinds_of(path)
            else:
                load(kind, path)
                kinds = [kind]
        except ConfigError as error:
            echo(f"flaredb: {error}", err=True)
            status = EXIT_USAGE
        else:
            echo(f"{path}: right for {' and for '.join(NAMES[name] for name in kinds)}")
    return status
