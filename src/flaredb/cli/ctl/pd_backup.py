"""``flaredb ctl pd``: a copy of what only PD knows."""

import json
from pathlib import Path

import click

from flaredb.cli.grammar import CommonGroup, Session, pass_session
from flaredb.security.files import replacing


@click.group(cls=CommonGroup, short_help="back up what only PD knows")
def pd() -> None:
    """What only PD knows: the cluster's id, its stores, settings and safe points."""


@pd.command("backup")
@click.argument("file", type=click.Path(path_type=Path, dir_okay=False))
@pass_session
def backup(session: Session, file: Path) -> None:
    """Write PD's state to FILE, less than a megabyte. `flaredb pd recover --from-backup FILE` restores it."""
    answer = session.pd.get("/backup")
    with replacing(file) as target:
        target.write(json.dumps(answer) + "\n")
    session.say(f"cluster {answer['cluster_id']}: {len(answer['rows'])} records written to {file}")
