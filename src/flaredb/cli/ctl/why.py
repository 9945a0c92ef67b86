"""``flaredb ctl why``: a sentence or two on why something is or is not happening. Not in stock PD."""

import click

from flaredb.cli.grammar import ID, CommonGroup, Session, data_option, pass_session
from flaredb.cli.notation import KEY
from flaredb.cli.output import Prose
from flaredb.status.pd_http import key_path
from flaredb.status.why import explain


@click.group(cls=CommonGroup, short_help="why something is or is not happening")
def why() -> None:
    """Why something is or is not happening to a region, a store or a key, in one or two sentences."""


@why.command("region")
@click.argument("region_id", metavar="ID", type=ID)
@pass_session
def why_region(session: Session, region_id: int) -> None:
    """Explain the state of a region, and what it is waiting for."""
    _show(session, f"/why/region/{region_id}")


@why.command("store")
@click.argument("store_id", metavar="ID", type=ID)
@pass_session
def why_store(session: Session, store_id: int) -> None:
    """Explain the state of a store, and what it is waiting for."""
    _show(session, f"/why/store/{store_id}")


@why.command("key")
@click.argument("key", type=KEY)
@data_option
@pass_session
def why_key(session: Session, key: bytes) -> None:
    """Explain the state of the region that holds a key."""
    _show(session, f"/why/key/{key_path(session.stored_key(key))}")


def _show(session: Session, path: str) -> None:
    answer, text = explain(session.pd, path)
    session.show(answer, Prose(text))
