"""Tries whether backups can be kept at a place: ``python -m flaredb.backup.trial PLACE``.

PD runs this before it takes over a new place, in a process of its own, because a place may not answer for long.
"""

from __future__ import annotations

import sys

from flaredb.backup.manifest import backup_ids, new_id
from flaredb.backup.storage import open_storage
from flaredb.model.errors import FlareDBError
from flaredb.parent import end_with_parent


def try_place(place: str) -> None:
    """Do once what backups do there: list, write, read and delete. Errors: ConfigError, StorageError."""
    storage = open_storage(place)
    backup_ids(storage)
    name = f"trials/{new_id()}"
    storage.put(name, b"")
    storage.get(name)
    storage.delete(name)


if __name__ == "__main__":
    end_with_parent()
    try:
        try_place(sys.argv[1])
    except FlareDBError as error:
        sys.exit(str(error))
