"""``flaredb backup abandon``."""

import click

from flaredb.cli.backup.gaps import note_restore
from flaredb.cli.backup.running import bounds_of
from flaredb.cli.grammar import CommonCommand, Session, pass_session
from flaredb.cli.kv.calls import Bounds, range_options
from flaredb.model.restores import Restore


@click.command("abandon", cls=CommonCommand)
@range_options
@pass_session
def abandon(session: Session, bounds: Bounds) -> None:
    """Give up unfinished restores: all, or those within a range.

    Use it if you will not repeat them. The rows that they wrote stay, and backups of their ranges are made again, which
    in time replace the earlier ones. It does not stop a running restore.
    """
    start, end = bounds_of(bounds)
    session.pd.backups()  # fails at once if the address is wrong
    ended = note_restore(session.pd, session.pd.addresses[0], Restore(start.hex(), end.hex()), True)
    lines = [f"abandoned the restore of {each.shown_range}; the rows that it wrote stay" for each in ended]
    session.show([each._asdict() for each in ended], "\n".join(lines) or "no such restore is unfinished")
