"""``flaredb ctl hold``: what keeps garbage collection or the continuous backup behind."""

import click

from flaredb.cli.grammar import CommonGroup, Session, pass_session
from flaredb.cli.output import Column, Table
from flaredb.status.clients import printable
from flaredb.status.holds import cause_of
from flaredb.status.pd_answers import decode_holds
from flaredb.status.pd_http import key_path
from flaredb.status.words import ago


@click.group(cls=CommonGroup, short_help="what delays garbage collection or the backup: show, end")
def hold() -> None:
    """What delays garbage collection, the continuous backup or transactions, such as a client's snapshot or lock."""


@hold.command("show")
@pass_session
def show_holds(session: Session) -> None:
    """Show all holds, including those that delay nothing yet.

    A transaction is listed as txn-START_TS once another has waited for its lock, or it has held one for some seconds.
    """
    found = session.pd.get("/holds?locks")
    table = Table([Column("name"), Column("holds"), Column("delay", True), Column("late"), Column("cause")])
    for each in decode_holds(found):
        late = "yes" if each.is_late else "no"
        table.rows.append([printable(each.name), each.work, ago(each.delay_s), late, cause_of(each)])
    session.show(found, table)


@hold.command("end")
@click.argument("name")
@pass_session
def end_hold(session: Session, name: str) -> None:
    """End the hold NAME for good.

    A barrier no longer protects its client's snapshots, transactions and watches that are older than gc-life-time; they
    fail once garbage collection has passed them. txn-START_TS rolls that transaction back, unless it is committed.
    gc_worker takes garbage collection back from a client, until that client runs it again.
    """
    if not name:
        raise click.BadParameter("it is empty; `flaredb ctl hold show` lists the names", param_hint="NAME")
    answer = session.pd.delete(f"/holds/{key_path(name.encode(errors='replace'))}")
    session.show(answer, answer)
