"""Tries whether backups can be kept at a place: ``python -m flaredb.backup.trial PLACE [CLUSTER TIMELINE [used]]``.

PD runs this before it takes over a new place, in a process of its own, because a place may not answer for long.
"""

import sys

from flaredb.backup.manifest import backup_ids, new_id
from flaredb.backup.ownership import OwnedStorage
from flaredb.backup.storage import open_storage
from flaredb.model.errors import FlareDBError
from flaredb.support.parent import end_with_parent
from flaredb.wire.pd_states import BackupWriter


def try_place(place: str, cluster_id: int = 0, timeline: str = "", is_used: bool = False) -> bool:
    """Create and claim the location, and do once what backups do there: list, write, read and delete.

    One that ``is_used`` must exist. Returns True if it has no backups. Errors: ConfigError, StorageError.
    """
    location = open_storage(place)
    storage = OwnedStorage(location, place, BackupWriter(cluster_id, timeline, is_used)) if cluster_id else location
    is_empty = not backup_ids(storage)
    name = f"trials/{new_id()}"
    storage.put(name, b"")
    storage.get(name)
    storage.delete(name)
    return is_empty


if __name__ == "__main__":
    end_with_parent()
    try:
        place, cluster, timeline = [*sys.argv, "0", ""][1:4]
        sys.stdout.write("empty" if try_place(place, int(cluster), timeline, "used" in sys.argv[4:]) else "")
    except FlareDBError as error:
        sys.exit(str(error))
