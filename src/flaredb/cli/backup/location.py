"""Opens a backup location for writing, in the name of a cluster."""

from __future__ import annotations

import os

import msgspec

from flaredb.backup.ownership import OwnedStorage
from flaredb.backup.storage import Storage
from flaredb.cli.backup.gaps import ask_members
from flaredb.status.pd_http import Pd
from flaredb.wire.pd_states import BackupWriter


def owned(storage: Storage, place: str, pd: Pd, leader: str) -> tuple[Storage, BackupWriter]:
    """The storage with the check of its owner, unless PD is older than 0.5. Errors: PdUnreachable, PdRefused."""
    said = ask_members(pd, leader, lambda members: members.get("/backups")) or {}
    writer = msgspec.convert(said.get("writer", {}), BackupWriter)
    if not writer.cluster_id:
        return storage, writer
    if not said["place"] or os.path.realpath(said["place"]) != os.path.realpath(place):
        writer = BackupWriter(writer.cluster_id, writer.timeline)
    return OwnedStorage(storage, place, writer), writer
