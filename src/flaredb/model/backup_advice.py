"""What operators and programs are told to do about backups.

A remedy ends with a command that can be pasted. It sets ``backup-place`` to its present value, ``scheduled``.
"""

from shlex import quote


def failure_remedy(scheduled: str, db: str = "") -> str:
    """What to do while scheduled backups fail."""
    return f"remove the cause, then retry at once {_set_again(scheduled, db)}"


def fork_found(place: str) -> str:
    """What a fork in that location means."""
    return (
        f"The history in {place} has forked: it has backups of this database that PD does not know. The database was "
        "started from an old image or a copy, and may lack data, or PD was rebuilt. Those backups are kept, and new "
        'ones go to a new branch, which restores take once the fork is acknowledged; "flaredb backup list" shows both.'
    )


def fork_remedy(scheduled: str, db: str = "") -> str:
    """What to do about a fork. A restore in place would discard the writes since."""
    return (
        "if data is missing, restore the former branch into a new directory, and copy it back from there; then "
        f"acknowledge the fork {_set_again(scheduled, db)}"
    )


def fork_note(place: str, scheduled: str, db: str = "") -> str:
    """The fork in ``place`` and its remedy; "" without one."""
    return place and f"{fork_found(place)} Remedy: {fork_remedy(scheduled, db)}"


def _set_again(scheduled: str, db: str) -> str:
    command = f"flaredb ctl config set backup-place {quote(scheduled)}"
    return f"with: {command} --db {quote(db)}" if db else f"with this command, plus your --db or --pd: {command}"
