"""What there is to say about late garbage collection and a late continuous backup. Pure."""

import shlex
from collections.abc import Iterator, Sequence

from flaredb.model.holds import BACKUP, GC, Cause, Hold
from flaredb.status.clients import printable
from flaredb.status.words import NAMED_MAX, ago

_WORK = {GC: "garbage collection", BACKUP: "the continuous backup"}


def late_work(holds: Sequence[Hold]) -> Iterator[str]:
    """For each work that is late, a part of the verdict's sentence."""
    for work in _WORK:
        if late := [hold for hold in holds if hold.work == work and hold.is_late]:
            yield _lateness(max(late, key=lambda hold: hold.delay_s))


def is_named(hold: Hold) -> bool:
    """Whether it gets a note. A lock that stops the backup does before that is late."""
    return hold.is_late or hold.cause == Cause.LOCK


def hold_notes(holds: Sequence[Hold]) -> Iterator[str]:
    """The cause of each late work and what ends it."""
    for work in _WORK:
        named = [hold for hold in holds if hold.work == work and is_named(hold)]
        for hold in named[:NAMED_MAX]:
            lateness = _lateness(hold)
            yield f"{lateness[0].upper()}{lateness[1:]}: {cause_of(hold)}.{_remedy(hold)}"
        if len(named) > NAMED_MAX:
            yield f"{len(named):,} holds make {_WORK[work]} late: flaredb ctl hold show lists them."


def cause_of(hold: Hold) -> str:
    """The hold in words that are safe for a terminal."""
    holder, error = hold.holder, hold.error.rstrip(".")
    texts: dict[str, str] = {
        Cause.BARRIER: f"{holder or f'the barrier {hold.name}'} needs old versions",
        Cause.CLIENT: f"{holder or 'a client'} has taken it over from PD",
        Cause.LOCK: f"{error}; it seems to be {holder}" if holder else error,
        Cause.TRANSACTION: f"{holder or 'a client'} {hold.error}",
        Cause.BACKLOG: "it has a backlog of changes to copy, or its place is slow",
    }
    return printable(texts.get(hold.cause, error))


def _lateness(hold: Hold) -> str:
    return f"{_WORK[hold.work]} {f'is {ago(hold.delay_s)} behind' if hold.delay_s else 'has not begun'}"


def _remedy(hold: Hold) -> str:
    dashes = "-- " if hold.name.startswith("-") else ""
    return f" To end that, run: flaredb ctl hold end {dashes}{shlex.quote(printable(hold.name))}" if hold.name else ""
