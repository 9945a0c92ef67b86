"""What operators and programs are told to do about backups."""

from __future__ import annotations

REMEDY = 'remove the cause, and retry at once with "flaredb ctl config set backup-place PLACE"; "" turns backups off'


def fork_note(place: str) -> str:
    """What a fork in that location means, and what to do; "" without one."""
    return place and (
        f"The history in {place} has forked: it has backups of this database that PD does not know. The database was "
        "started from an old image or a copy, and may lack data, or PD was rebuilt. Those backups are kept, and new "
        'ones go to a new branch; "flaredb backup list" shows both. Restore what is missing, then set backup-place '
        'again (to "" if there is none) to acknowledge the fork.'
    )
