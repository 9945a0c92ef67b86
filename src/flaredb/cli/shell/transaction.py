"""The shell's commands ``begin``, ``commit`` and ``rollback``."""

from typing import Any

import click

from flaredb.cli.grammar import PrintingCommand, Session, pass_session
from flaredb.cli.shell.caller import caller_of


@click.command("begin", cls=PrintingCommand)
@click.option("--pessimistic", is_flag=True, help="lock each key when it is written")
@pass_session
def begin(session: Session, pessimistic: bool) -> None:
    """Begin a transaction: until commit or rollback, the data commands belong to it.

    It is serializable.
    """
    caller = caller_of(session)
    if caller.txn is not None:
        raise click.UsageError("a transaction has begun already: commit it or roll it back")
    if not session.uses_database:
        raise click.UsageError("raw data has no transactions: start the shell with --data database")

    async def open_one(db: Any) -> Any:
        from flaredb.client.database.aio_database import Database

        return Database(db).transaction(pessimistic=pessimistic)

    caller.txn, caller.has_failed = caller.run(open_one, False), False
    session.show({"begun": True}, "OK")


@click.command("commit", cls=PrintingCommand)
@pass_session
def commit(session: Session) -> None:
    """Apply the writes of the transaction together. If one of its lines has failed, it is rolled back instead."""
    caller = caller_of(session)
    if caller.txn is not None and caller.has_failed:
        from flaredb.errors import TransactionError

        _end(session, lambda txn: txn.rollback())
        raise TransactionError("nothing is committed: the transaction was rolled back, because a line in it failed")
    _end(session, lambda txn: txn.commit())
    session.show({"committed": True}, "OK")


@click.command("rollback", cls=PrintingCommand)
@pass_session
def rollback(session: Session) -> None:
    """Discard the writes of the transaction."""
    _end(session, lambda txn: txn.rollback())
    session.show({"rolled_back": True}, "OK")


def _end(session: Session, how: Any) -> None:
    caller = caller_of(session)
    if caller.txn is None:
        raise click.UsageError("no transaction has begun: write begin first")

    try:
        caller.run(lambda _db: how(caller.txn), False)
    finally:
        caller.txn = None
