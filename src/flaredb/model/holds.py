"""A hold: something that keeps garbage collection, the continuous backup or other transactions behind."""

import re
from enum import StrEnum
from typing import NamedTuple

GC = "gc"
BACKUP = "backup"
LOCKS = "locks"


class Cause(StrEnum):
    """The kinds of holds."""

    BARRIER = "barrier"
    CLIENT = "client"
    """A client runs garbage collection in place of PD."""

    LOCK = "lock"
    BACKLOG = "backlog"
    ERROR = "error"
    TRANSACTION = "transaction"


CAUSES = {GC: (Cause.BARRIER, Cause.CLIENT, Cause.ERROR), BACKUP: (Cause.LOCK, Cause.BACKLOG, Cause.ERROR)}


class Hold(NamedTuple):
    """One hold, as PD's page /holds shows it."""

    work: str
    """GC, BACKUP or LOCKS."""

    cause: str
    delay_s: float
    """How far it keeps that work behind."""

    is_late: bool
    name: str = ""
    """By which an operator ends it; "": no command does."""

    holder: str = ""
    """Whose it is, as far as known. It is partly the client's own text."""

    error: str = ""


def name_of_txn(start_ts: int) -> str:
    """The name of the hold that the locks of a transaction are."""
    return f"txn-{start_ts}"


def txn_named(name: str) -> int:
    """The start_ts in such a name; 0 for any other name."""
    found = re.fullmatch("txn-([0-9]{1,19})", name)
    return int(found[1]) if found else 0
